//! The stored form of a field table.
//!
//! One level of a table takes three levels of JSON, and JSON parsers stop at 128. So only the
//! outer [`PLAIN_LEVELS`] levels are serialized as they are. At the last of them, each table, array
//! and byte array is *packed*: replaced by a byte array that holds its wire encoding.
//!
//! The tables that release 0.1.0 stored are never mistaken for packed ones: it accepted 32 levels over
//! AMQP, and JSON has no byte arrays.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::value::{Table, Value, entries};

/// The level whose values are packed. It is part of the stored format and must not change.
const PLAIN_LEVELS: usize = 33;

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.depth() < PLAIN_LEVELS {
            return entries::serialize(self, serializer);
        }
        entries::serialize(&map_level(self.clone(), PLAIN_LEVELS, pack), serializer)
    }
}

impl<'de> Deserialize<'de> for Table {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let table = entries::deserialize(deserializer)?;
        if table.depth() < PLAIN_LEVELS {
            return Ok(table);
        }
        Ok(map_level(table, PLAIN_LEVELS, unpack))
    }
}

/// Converts each value that a table or an array at `level` holds. `table` itself is level 1.
fn map_level(table: Table, level: usize, convert: fn(Value) -> Value) -> Table {
    table
        .into_iter()
        .map(|(key, value)| (key, map_value(value, level - 1, convert)))
        .collect()
}

/// Converts the values that are `levels` levels inside `value`, or `value` itself for 0.
fn map_value(value: Value, levels: usize, convert: fn(Value) -> Value) -> Value {
    match value {
        value if levels == 0 => convert(value),
        Value::Table(table) => Value::Table(map_level(table, levels, convert)),
        Value::Array(elements) => {
            let map = |element| map_value(element, levels - 1, convert);
            Value::Array(elements.into_iter().map(map).collect())
        }
        scalar => scalar,
    }
}

/// Encodes a value as the only entry of a table, under the empty key.
fn pack(value: Value) -> Value {
    if !matches!(
        value,
        Value::Table(_) | Value::Array(_) | Value::ByteArray(_)
    ) {
        return value;
    }
    let mut wrapper = Table::new();
    wrapper.push("", value);
    let mut bytes = Vec::new();
    wrapper.encode(&mut bytes);
    Value::ByteArray(bytes.into())
}

/// Reverses [`pack`]. A value that is not packed stays as it is.
fn unpack(value: Value) -> Value {
    let unpacked = match &value {
        Value::ByteArray(bytes) => Table::find(bytes.as_bytes(), "").ok().flatten(),
        _ => None,
    };
    unpacked.unwrap_or(value)
}
