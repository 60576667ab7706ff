//! Parses the JSON of requests within the nesting limit.

use std::fmt;

use broker_core::value_checks;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::error::{ApiError, Result};

/// The maximum depth of a request: a value at the nesting limit, plus the levels that a request
/// wraps around it. The values themselves are checked against the exact limit later.
const DOCUMENT_DEPTH_MAX: usize = amqp::TABLE_DEPTH_MAX + 8;

/// Parses a request body. `not_json` is the reason reported for a syntax error.
pub(crate) fn parse(bytes: &[u8], not_json: &str) -> Result<Value> {
    let mut parser = serde_json::Deserializer::from_slice(bytes);
    let limited = DepthLimited {
        levels: DOCUMENT_DEPTH_MAX,
    };
    let parsed = limited.deserialize(&mut parser);
    match parsed.and_then(|value| parser.end().map(|()| value)) {
        Ok(value) => Ok(value),
        // `DepthLimited` accepts every type, so its limit is the only cause of a data error.
        Err(error) if error.is_data() => Err(value_checks::too_deep("the request body").into()),
        Err(_) => Err(ApiError::bad_request(not_json)),
    }
}

/// Returns the fields of a JSON object in their order, with repeated ones. Only the values that
/// `is_wanted` selects by name are parsed, and the others are `null`. An empty body and `null` have
/// no fields, and for anything else the result is `None`.
pub(crate) fn top_level_fields(
    bytes: &[u8],
    is_wanted: &dyn Fn(&str) -> bool,
) -> Option<Vec<(String, Value)>> {
    if matches!(bytes.trim_ascii(), b"" | b"null") {
        return Some(Vec::new());
    }
    let mut parser = serde_json::Deserializer::from_slice(bytes);
    let fields = parser.deserialize_map(TopLevel { is_wanted }).ok()?;
    parser.end().ok()?;
    Some(fields)
}

/// Reads an object for [`top_level_fields`].
struct TopLevel<'a> {
    is_wanted: &'a dyn Fn(&str) -> bool,
}

impl<'de> Visitor<'de> for TopLevel<'_> {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut source: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some(key) = source.next_key::<String>()? {
            let value = if (self.is_wanted)(&key) {
                let levels = DOCUMENT_DEPTH_MAX;
                source.next_value_seed(DepthLimited { levels })?
            } else {
                source.next_value::<IgnoredAny>()?;
                Value::Null
            };
            fields.push((key, value));
        }
        Ok(fields)
    }
}

/// Estimates the memory that a parsed document needs in addition to its strings, without parsing
/// it.
pub(crate) fn structure_bytes(json: &[u8]) -> usize {
    /// The size of the first node of a non-empty map.
    const OBJECT_BYTES: usize = 640;
    /// The size of one value with its allocation, in a list or map that may be half empty.
    const VALUE_BYTES: usize = 96;
    let (mut bytes, mut is_in_string, mut is_escaped) = (0, false, false);
    for byte in json {
        match (is_in_string, byte) {
            (true, _) if is_escaped => is_escaped = false,
            (true, b'\\') => is_escaped = true,
            (_, b'"') => is_in_string = !is_in_string,
            (false, b'{') => bytes += OBJECT_BYTES,
            (false, b'[' | b',') => bytes += VALUE_BYTES,
            _ => {}
        }
    }
    bytes
}

/// Reads a value with at most this many levels of objects and arrays.
#[derive(Clone, Copy)]
struct DepthLimited {
    levels: usize,
}

impl DepthLimited {
    /// The reader for the values inside an object or an array.
    fn inner<E: Error>(self) -> Result<Self, E> {
        match self.levels.checked_sub(1) {
            Some(levels) => Ok(Self { levels }),
            None => Err(E::custom("nested too deep")),
        }
    }
}

impl<'de> DeserializeSeed<'de> for DepthLimited {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Value, D::Error> {
        source.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for DepthLimited {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(Value::from(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::from(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut source: A) -> Result<Value, A::Error> {
        let inner = self.inner::<A::Error>()?;
        let mut elements = Vec::new();
        while let Some(element) = source.next_element_seed(inner)? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut source: A) -> Result<Value, A::Error> {
        let inner = self.inner::<A::Error>()?;
        let mut fields = Map::new();
        while let Some(key) = source.next_key::<String>()? {
            fields.insert(key, source.next_value_seed(inner)?);
        }
        Ok(Value::Object(fields))
    }
}
