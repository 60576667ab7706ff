//! Parses AMQP arguments, headers and properties from the command line, as JSON or `name=value`.

use std::str::FromStr;

use amqp::{PropertiesBuilder, SHORT_STRING_BYTES_MAX, Table, Value};
use serde_json::Value as Json;

/// An invalid table or property on the command line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ArgumentError {
    #[error("not a JSON object such as {{\"x-max-length\":10}}: {0}")]
    NotAnObject(String),
    #[error("key {0:?} is longer than {SHORT_STRING_BYTES_MAX} bytes")]
    KeyTooLong(String),
    #[error("{0} is too large for an argument")]
    Number(String),
    #[error("invalid property {0:?}: expected name=value, for example priority=5")]
    NotAProperty(String),
    #[error("unknown property {0:?}; supported properties: {PROPERTY_NAMES}")]
    UnknownProperty(String),
    #[error("invalid value {value:?} for property {name}")]
    PropertyValue { name: String, value: String },
}

/// A JSON object converted to an AMQP table. Integers become signed 64-bit numbers, which brokers
/// accept for every numeric argument.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct JsonTable {
    pub(crate) table: Table,
    text: String,
}

impl FromStr for JsonTable {
    type Err = ArgumentError;

    fn from_str(text: &str) -> Result<Self, ArgumentError> {
        let object: serde_json::Map<String, Json> = serde_json::from_str(text)
            .map_err(|error| ArgumentError::NotAnObject(error.to_string()))?;
        Ok(Self {
            table: table(&object)?,
            text: text.to_owned(),
        })
    }
}

/// Prints the original JSON text.
impl std::fmt::Display for JsonTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

fn table(object: &serde_json::Map<String, Json>) -> Result<Table, ArgumentError> {
    let mut table = Table::new();
    for (key, json) in object {
        if key.len() > SHORT_STRING_BYTES_MAX {
            return Err(ArgumentError::KeyTooLong(key.clone()));
        }
        table.insert(key.as_str(), value(json)?);
    }
    Ok(table)
}

fn value(json: &Json) -> Result<Value, ArgumentError> {
    Ok(match json {
        Json::Null => Value::Void,
        Json::Bool(truth) => Value::Bool(*truth),
        Json::Number(number) => match (number.as_i64(), number.is_f64()) {
            (Some(integer), _) => Value::I64(integer),
            (None, true) => Value::F64(number.as_f64().unwrap_or_default()),
            (None, false) => return Err(ArgumentError::Number(number.to_string())),
        },
        Json::String(text) => Value::from(text.as_str()),
        Json::Array(items) => Value::Array(items.iter().map(value).collect::<Result<_, _>>()?),
        Json::Object(object) => Value::Table(table(object)?),
    })
}

const PROPERTY_NAMES: &str = "content-type, content-encoding, priority, correlation-id, \
    reply-to, expiration, message-id, timestamp, type, user-id, app-id";

/// A property that is set on every message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Property {
    name: String,
    value: String,
}

impl FromStr for Property {
    type Err = ArgumentError;

    fn from_str(text: &str) -> Result<Self, ArgumentError> {
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| ArgumentError::NotAProperty(text.to_owned()))?;
        let property = Self {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        // Validate now, instead of failing when the first message is built.
        property.set(PropertiesBuilder::new())?;
        Ok(property)
    }
}

impl Property {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    fn set<'a>(&self, to: PropertiesBuilder<'a>) -> Result<PropertiesBuilder<'a>, ArgumentError> {
        let bad_value = || ArgumentError::PropertyValue {
            name: self.name.clone(),
            value: self.value.clone(),
        };
        if self.value.len() > SHORT_STRING_BYTES_MAX {
            return Err(bad_value());
        }
        let text = self.value.as_str();
        Ok(match self.name.as_str() {
            "content-type" => to.content_type(text),
            "content-encoding" => to.content_encoding(text),
            "priority" => to.priority(text.parse().map_err(|_| bad_value())?),
            "correlation-id" => to.correlation_id(text),
            "reply-to" => to.reply_to(text),
            "expiration" => to.expiration(text),
            "message-id" => to.message_id(text),
            "timestamp" => to.timestamp(text.parse().map_err(|_| bad_value())?),
            "type" => to.type_(text),
            "user-id" => to.user_id(text),
            "app-id" => to.app_id(text),
            _ => return Err(ArgumentError::UnknownProperty(self.name.clone())),
        })
    }
}

/// Encodes the properties that every message carries.
pub(crate) fn property_block(
    persistent: bool,
    properties: &[Property],
    headers: Option<&JsonTable>,
) -> Result<Vec<u8>, ArgumentError> {
    let mut builder = PropertiesBuilder::new();
    if persistent {
        builder = builder.delivery_mode(2);
    }
    for property in properties {
        builder = property.set(builder)?;
    }
    if let Some(headers) = headers {
        builder = builder.headers(&headers.table);
    }
    Ok(builder.build())
}

#[cfg(test)]
mod tests {
    use amqp::Properties;

    use super::*;

    #[test]
    fn json_types_become_the_types_brokers_take() {
        let json: JsonTable = r#"{"n":5,"s":"x","b":true,"f":1.5,"v":null,"a":[1],"t":{"k":"v"}}"#
            .parse()
            .unwrap();
        let get = |key: &str| json.table.get(key).unwrap().clone();
        assert_eq!(get("n"), Value::I64(5));
        assert_eq!(get("s"), Value::from("x"));
        assert_eq!(get("b"), Value::Bool(true));
        assert_eq!(get("f"), Value::F64(1.5));
        assert_eq!(get("v"), Value::Void);
        assert_eq!(get("a"), Value::Array(vec![Value::I64(1)]));
        assert_eq!(get("t").as_table().unwrap().len(), 1);
    }

    #[test]
    fn json_that_is_not_an_object_is_refused_with_an_example() {
        let error = "[1]".parse::<JsonTable>().unwrap_err();
        assert!(error.to_string().contains("x-max-length"), "{error}");
        let error = r#"{"n":18446744073709551615}"#.parse::<JsonTable>();
        let number = "18446744073709551615".to_owned();
        assert_eq!(error.unwrap_err(), ArgumentError::Number(number));
    }

    #[test]
    fn properties_and_headers_end_up_in_the_block() {
        let properties: Vec<Property> = ["priority=5", "expiration=100", "type=a=b"]
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let headers: JsonTable = r#"{"h":1}"#.parse().unwrap();
        let block = property_block(true, &properties, Some(&headers)).unwrap();
        let parsed = Properties::parse(&block).unwrap();
        assert_eq!(parsed.delivery_mode(), Some(2));
        assert_eq!(parsed.priority(), Some(5));
        assert_eq!(parsed.expiration(), Some(&b"100"[..]));
        assert_eq!(parsed.type_(), Some(&b"a=b"[..]));
        assert_eq!(parsed.header("h"), Some(Value::I64(1)));
    }

    #[test]
    fn unknown_and_impossible_properties_are_named() {
        let error = |text: &str| text.parse::<Property>().unwrap_err().to_string();
        assert!(error("priority").contains("name=value"));
        assert!(error("colour=red").contains("\"colour\""));
        assert!(error("priority=300").contains("\"300\""));
    }
}
