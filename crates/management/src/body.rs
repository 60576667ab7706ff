//! Request bodies: JSON objects whose fields are read one by one, with RabbitMQ's errors.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::storable;
use broker_core::term::Term;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::error::{ApiError, Result};
use crate::request_body::{LARGE_BYTES_MAX, RequestBody, USUAL_BYTES_MAX};
use crate::state::Api;

/// The octets that a text in base64 stands for.
// rabbitmq: white space in it means nothing
pub(crate) fn decoded(text: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(text)
        .or_else(|_| BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>()))
        .map_err(|_| ApiError::bad_request(json!(["not_base64", text])))
}

/// A JSON object, whatever the content type says; an empty body counts as `{}`.
#[derive(Debug, Default)]
pub(crate) struct Body(pub(crate) Map<String, Value>);

/// Reads the body, so it must be a handler's last argument, behind the caller.
impl FromRequestParts<Api> for Body {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let body = RequestBody::from_request_parts(parts, api).await?;
        Self::parse(&body.read(USUAL_BYTES_MAX).await?)
    }
}

/// A [`Body`] with the large limit, for requests that grow with the installation, such as lists of
/// names. Only for routes that need the tag `policymaker` or `administrator`.
pub(crate) struct LargeBody(pub(crate) Body);

impl FromRequestParts<Api> for LargeBody {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let body = RequestBody::from_request_parts(parts, api).await?;
        Body::parse(&body.read(LARGE_BYTES_MAX).await?).map(Self)
    }
}

impl Body {
    // rabbitmq: management, decoding of a body
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let value = crate::json::parse(bytes, "not_json")?;
        if holds_raw_value_key(&value) {
            return Err(ApiError::bad_request(format!(
                "the field name {RAW_VALUE_KEY} is reserved; use another name"
            )));
        }
        match value {
            Value::Object(fields) => Ok(Self(fields)),
            Value::Null => Ok(Self::default()),
            Value::String(_) => Err(ApiError::bad_request(
                "invalid payload: the request body JSON-decoded to a string. \
                 Is the input doubly-JSON-encoded?",
            )),
            _ => Err(ApiError::bad_request("not_json")),
        }
    }

    /// The value of a field; `null` is none.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.0.get(key).filter(|value| !value.is_null())
    }

    /// Refuses a body that lacks one of these, naming all that it lacks.
    pub(crate) fn require(&self, keys: &[&str]) -> Result<()> {
        let missing: Vec<_> = keys
            .iter()
            .copied()
            .filter(|key| !self.0.contains_key(*key))
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(ApiError::missing(&missing))
        }
    }

    /// A truth value, also as a word; false when it is missing.
    // rabbitmq: management accepts "true" and "false"
    pub(crate) fn flag(&self, key: &str) -> Result<bool> {
        match self.0.get(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(Value::String(word)) if word == "true" => Ok(true),
            Some(Value::String(word)) if word == "false" => Ok(false),
            Some(other) => Err(ApiError::bad_request(Value::from(vec![
                "not_boolean".into(),
                other.clone(),
            ]))),
        }
    }

    /// A string.
    pub(crate) fn text(&self, key: &str) -> Result<Option<&str>> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(other) => Err(not_text(other)),
        }
    }

    /// A string that [`Body::require`] has seen; a number is taken by its digits.
    pub(crate) fn required_text(&self, key: &str) -> Result<String> {
        match self.0.get(key) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(Value::Number(number)) => Ok(number.to_string()),
            Some(other) => Err(not_text(other)),
            None => Err(ApiError::missing(&[key])),
        }
    }

    /// A value for the rules; `None` when it is missing.
    pub(crate) fn term(&self, key: &str) -> Result<Option<Term>> {
        self.0.get(key).map(to_term).transpose()
    }

    /// Arguments of a declaration; an empty list counts as an empty object, as some languages write it.
    pub(crate) fn arguments(&self) -> Result<amqp::Table> {
        match self.get("arguments") {
            None => Ok(amqp::Table::default()),
            Some(Value::Array(items)) if items.is_empty() => Ok(amqp::Table::default()),
            Some(object) if holds_null(object) => Err(ApiError::bad_request("null_not_allowed")),
            Some(object @ Value::Object(_)) => {
                Ok(storable::table_of(&to_term(object)?, "the argument table")?)
            }
            Some(other) => Err(ApiError::bad_request(Value::from(vec![
                "not_object".into(),
                other.clone(),
            ]))),
        }
    }
}

/// When `serde_json` converts a body to a request type, it parses the string under this key as a
/// further JSON document. That document would not count towards the nesting limit.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

fn holds_raw_value_key(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(holds_raw_value_key),
        Value::Object(fields) => {
            fields.contains_key(RAW_VALUE_KEY) || fields.values().any(holds_raw_value_key)
        }
        _ => false,
    }
}

/// Whether a value is nothing, or something in it is.
// rabbitmq: arguments may not hold null
fn holds_null(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(elements) => elements.iter().any(holds_null),
        Value::Object(fields) => fields.values().any(holds_null),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn not_text(value: &Value) -> ApiError {
    ApiError::bad_request(Value::from(vec!["not_string".into(), value.clone()]))
}

/// A JSON value as the rules take it.
pub(crate) fn to_term(value: &Value) -> Result<Term> {
    Term::deserialize(value).map_err(|error| ApiError::bad_request(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_body_is_an_empty_object() {
        for bytes in [&b""[..], b"null"] {
            assert!(Body::parse(bytes).is_ok_and(|body| body.0.is_empty()));
        }
    }

    #[test]
    fn anything_but_an_object_is_not_json() {
        for bytes in [&b"[]"[..], b"{\"durable\": tru", b"5", b"\xff", b" \n"] {
            assert_eq!(
                Body::parse(bytes).map(|_| ()),
                Err(ApiError::bad_request("not_json"))
            );
        }
    }

    #[test]
    fn every_missing_field_is_named() {
        let body = Body::parse(br#"{"configure":"x"}"#).expect("an object");
        let refused = body.require(&["configure", "write", "read"]);
        let reason = "[{key_missing,write},{key_missing,read}]";
        assert_eq!(refused, Err(ApiError::bad_request(reason)));
    }

    #[test]
    fn words_count_as_truth_values_and_others_do_not() {
        let body = Body::parse(br#"{"a":"true","b":false,"c":"yes","e":null}"#).expect("an object");
        assert_eq!(
            (body.flag("a"), body.flag("b"), body.flag("d")),
            (Ok(true), Ok(false), Ok(false))
        );
        assert!(body.flag("c").is_err() && body.flag("e").is_err());
    }

    #[test]
    fn arguments_hold_no_null_at_any_depth() {
        let body = Body::parse(br#"{"arguments":{"a":{"b":[1,null]}}}"#).expect("an object");
        let refused = body.arguments().map(|_| ());
        assert_eq!(refused, Err(ApiError::bad_request("null_not_allowed")));
    }
}
