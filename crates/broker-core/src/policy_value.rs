//! `PolicyValue`: a JSON-like value that operators write in policies, parameters and definitions.
//!
//! It serializes as the natural value of the format, so a number is written as a number. `Display`
//! uses Erlang notation, because RabbitMQ's error texts show values that way.

use std::collections::BTreeMap;
use std::fmt;

use amqp::{Table, Value};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A JSON-like value. Unlike an AMQP value, its numbers have no declared width.
#[derive(Clone, Debug, PartialEq)]
pub enum PolicyValue {
    /// No value.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Integer(i64),
    /// Any other number, including integers that do not fit into an `i64`.
    Float(f64),
    /// A string.
    Text(Box<str>),
    /// A list.
    List(Vec<PolicyValue>),
    /// A map that preserves the order of its keys.
    Map(Vec<(Box<str>, PolicyValue)>),
}

impl PolicyValue {
    /// Creates a string value.
    pub fn text(text: impl AsRef<str>) -> Self {
        Self::Text(text.as_ref().into())
    }

    /// Creates an integer value, which saturates.
    pub fn unsigned(number: u64) -> Self {
        Self::Integer(i64::try_from(number).unwrap_or(i64::MAX))
    }

    /// Returns the integer, if this is one. A float does not count, even if it is a whole number.
    pub fn as_integer(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the string, if this is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the boolean, if this is one.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(truth) => Some(*truth),
            _ => None,
        }
    }

    /// Returns the value of a key, if this is a map that has it.
    pub fn get(&self, key: &str) -> Option<&PolicyValue> {
        match self {
            Self::Map(entries) => entries
                .iter()
                .find(|(name, _)| &**name == key)
                .map(|(_, v)| v),
            _ => None,
        }
    }

    /// Returns what [`PolicyValue::get`] returns for each key, to look up many of them.
    pub(crate) fn by_key(&self) -> BTreeMap<&str, &PolicyValue> {
        let mut values = BTreeMap::new();
        if let Self::Map(entries) = self {
            for (key, value) in entries {
                values.entry(&**key).or_insert(value);
            }
        }
        values
    }

    /// Returns whether two values are equal except for the order of keys.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Map(own), Self::Map(theirs)) => {
                let values = other.by_key();
                own.len() == theirs.len()
                    && own.iter().all(|(key, value)| {
                        values
                            .get(&**key)
                            .is_some_and(|its| value.is_equivalent(its))
                    })
            }
            (Self::List(own), Self::List(theirs)) => {
                own.len() == theirs.len() && own.iter().zip(theirs).all(|(a, b)| a.is_equivalent(b))
            }
            _ => self == other,
        }
    }

    /// Returns the number of nested levels of maps and lists, or 0 for any other value.
    pub fn depth(&self) -> usize {
        let below = match self {
            Self::List(elements) => elements.iter().map(PolicyValue::depth).max(),
            Self::Map(entries) => entries.iter().map(|(_, value)| value.depth()).max(),
            _ => return 0,
        };
        1 + below.unwrap_or(0)
    }

    /// Formats entries as `[{<<"key">>,value},…]`, which is how error texts list settings.
    pub(crate) fn render_pairs(entries: &[(Box<str>, PolicyValue)]) -> String {
        let shown: Vec<String> = entries
            .iter()
            .map(|(key, value)| format!("{{{},{value}}}", ErlangBinary(key)))
            .collect();
        format!("[{}]", shown.join(","))
    }

    /// Converts a map to an argument table. Integers become `long` and other numbers `double`.
    /// Entries whose key is too long for a short string are omitted, whereas `value_checks::table_of`
    /// refuses them.
    // rabbitmq: arguments of the HTTP API
    pub fn to_table(&self) -> Table {
        let Self::Map(entries) = self else {
            return Table::new();
        };
        let mut table = Table::new();
        let fitting = entries
            .iter()
            .filter(|(key, _)| key.len() <= amqp::SHORT_STRING_BYTES_MAX);
        table.insert_all(fitting.map(|(key, value)| (&**key, value.to_value())));
        table
    }

    /// Converts to the AMQP value that is used in arguments.
    pub fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Void,
            Self::Bool(truth) => Value::Bool(*truth),
            Self::Integer(number) => Value::I64(*number),
            Self::Float(number) => Value::F64(*number),
            Self::Text(text) => Value::from(&**text),
            Self::List(elements) => {
                Value::Array(elements.iter().map(PolicyValue::to_value).collect())
            }
            Self::Map(_) => Value::Table(self.to_table()),
        }
    }
}

/// The conversion is lossy, like any JSON form of arguments: widths are dropped and invalid UTF-8
/// is replaced.
impl From<&Value> for PolicyValue {
    fn from(value: &Value) -> Self {
        match value {
            Value::Bool(truth) => Self::Bool(*truth),
            Value::F32(number) => Self::Float(f64::from(*number)),
            Value::F64(number) => Self::Float(*number),
            Value::Decimal { scale, value } => {
                Self::Float(f64::from(*value) / 10f64.powi(i32::from(*scale)))
            }
            Value::Timestamp(seconds) => {
                i64::try_from(*seconds).map_or(Self::Float(*seconds as f64), Self::Integer)
            }
            Value::Array(elements) => Self::List(elements.iter().map(PolicyValue::from).collect()),
            Value::Table(table) => Self::from(table),
            Value::Void => Self::Null,
            other => match (other.as_i64(), other.as_bytes()) {
                (Some(number), _) => Self::Integer(number),
                (None, Some(bytes)) => Self::text(String::from_utf8_lossy(bytes)),
                (None, None) => Self::Null,
            },
        }
    }
}

impl From<&Table> for PolicyValue {
    fn from(table: &Table) -> Self {
        Self::Map(
            table
                .iter()
                .map(|(key, value)| {
                    // Replacement characters can make a key too long to be imported again.
                    let mut key = String::from_utf8_lossy(key.as_bytes()).into_owned();
                    key.truncate(key.floor_char_boundary(amqp::SHORT_STRING_BYTES_MAX));
                    (key.into_boxed_str(), PolicyValue::from(value))
                })
                .collect(),
        )
    }
}

impl From<i64> for PolicyValue {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}

impl From<&str> for PolicyValue {
    fn from(text: &str) -> Self {
        Self::text(text)
    }
}

impl From<bool> for PolicyValue {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl fmt::Display for PolicyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Integer(number) => number.fmt(f),
            Self::Float(number) => write!(f, "{number:?}"),
            Self::Text(text) => ErlangBinary(text).fmt(f),
            Self::List(elements) => {
                f.write_str("[")?;
                for (at, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", if at == 0 { "" } else { "," })?;
                }
                f.write_str("]")
            }
            Self::Map(entries) => {
                f.write_str("#{")?;
                for (at, (key, value)) in entries.iter().enumerate() {
                    write!(
                        f,
                        "{}{} => {value}",
                        if at == 0 { "" } else { "," },
                        ErlangBinary(key)
                    )?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Displays text as an Erlang binary, `<<"abc">>`, with the suffix `/utf8` if it is not ASCII.
pub(crate) struct ErlangBinary<'a>(pub(crate) &'a str);

impl fmt::Display for ErlangBinary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("<<>>");
        }
        let escaped = self.0.replace('\\', "\\\\").replace('"', "\\\"");
        let mark = if self.0.is_ascii() { "" } else { "/utf8" };
        write!(f, "<<\"{escaped}\"{mark}>>")
    }
}

impl Serialize for PolicyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(truth) => serializer.serialize_bool(*truth),
            Self::Integer(number) => serializer.serialize_i64(*number),
            Self::Float(number) => serializer.serialize_f64(*number),
            Self::Text(text) => serializer.serialize_str(text),
            Self::List(elements) => serializer.collect_seq(elements),
            Self::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, value) in entries {
                    map.serialize_entry(key, value)?;
                }
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for PolicyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PolicyValueVisitor)
    }
}

struct PolicyValueVisitor;

impl<'de> Visitor<'de> for PolicyValueVisitor {
    type Value = PolicyValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Null)
    }

    fn visit_none<E>(self) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<PolicyValue, D::Error> {
        deserializer.deserialize_any(PolicyValueVisitor)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Bool(truth))
    }

    fn visit_i64<E>(self, number: i64) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Integer(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<PolicyValue, E> {
        Ok(i64::try_from(number).map_or(PolicyValue::Float(number as f64), PolicyValue::Integer))
    }

    fn visit_f64<E>(self, number: f64) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<PolicyValue, E> {
        Ok(PolicyValue::text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<PolicyValue, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element()? {
            list.push(element);
        }
        Ok(PolicyValue::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<PolicyValue, A::Error> {
        let mut map = Vec::new();
        while let Some((key, value)) = entries.next_entry::<String, PolicyValue>()? {
            map.push((key.into_boxed_str(), value));
        }
        Ok(PolicyValue::Map(map))
    }
}

#[cfg(test)]
mod tests {
    use amqp::Value;

    use super::*;

    fn read(json: &str) -> PolicyValue {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn values_are_shown_in_rabbitmqs_notation() {
        assert_eq!(read("\"x\"").to_string(), "<<\"x\">>");
        assert_eq!(read("\"ä\\\"\"").to_string(), "<<\"ä\\\"\"/utf8>>");
        assert_eq!(read("[1,2.5,true,null]").to_string(), "[1,2.5,true,null]");
        assert_eq!(
            read("{\"a\":1,\"b\":{}}").to_string(),
            "#{<<\"a\">> => 1,<<\"b\">> => #{}}"
        );
        assert_eq!(
            PolicyValue::render_pairs(&[("bogus".into(), PolicyValue::Integer(11))]),
            "[{<<\"bogus\">>,11}]"
        );
    }

    #[test]
    fn json_comes_back_as_it_was() {
        let json = r#"{"z":[1,-2,1.5,"s",null,true],"a":{"deep":{"er":9007199254740993}}}"#;
        assert_eq!(serde_json::to_string(&read(json)).unwrap(), json);
        assert_eq!(
            read("18446744073709551615"),
            PolicyValue::Float(18_446_744_073_709_551_615.0)
        );
    }

    #[test]
    fn arguments_become_wide_and_come_back_plain() {
        let term = read(r#"{"i":5,"s":"x","b":true,"f":1.5,"a":[1],"t":{"n":null}}"#);
        let table = term.to_table();
        assert_eq!(table.get("i"), Some(&Value::I64(5)));
        assert_eq!(table.get("f"), Some(&Value::F64(1.5)));
        assert_eq!(table.get("a"), Some(&Value::Array(vec![Value::I64(1)])));
        assert_eq!(PolicyValue::from(&table), term);
        assert_eq!(PolicyValue::from(&Value::U8(5)), PolicyValue::Integer(5));
        assert_eq!(
            PolicyValue::from(&Value::Decimal {
                scale: 2,
                value: 150
            }),
            PolicyValue::Float(1.5)
        );
        assert_eq!(
            PolicyValue::from(&Value::Timestamp(5)),
            PolicyValue::Integer(5)
        );
    }

    #[test]
    fn large_maps_are_converted_and_compared_without_quadratic_time() {
        // With a search for each key, this would take many minutes.
        const COUNT: i64 = 300_000;
        let entry = |number: i64| {
            (
                format!("k{number}").into_boxed_str(),
                PolicyValue::from(number),
            )
        };
        let map = PolicyValue::Map((0..COUNT).map(entry).collect());
        let reversed = PolicyValue::Map((0..COUNT).rev().map(entry).collect());
        assert!(map.is_equivalent(&reversed));
        assert_eq!(PolicyValue::from(&map.to_table()), map);
    }
}
