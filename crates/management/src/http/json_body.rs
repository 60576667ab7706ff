//! JSON request bodies. Handlers read the fields one by one, and get RabbitMQ's errors for missing
//! or invalid ones.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::policy_value::PolicyValue;
use broker_core::value_checks;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::error::{ApiError, Result};
use crate::http::raw_body::{DEFAULT_BYTES_MAX, LARGE_BYTES_MAX, RequestBody};
use crate::state::Api;

/// Decodes base64 text.
// rabbitmq: whitespace is ignored
pub(crate) fn decode_base64(text: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(text)
        .or_else(|_| BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>()))
        .map_err(|_| ApiError::bad_request(json!(["not_base64", text])))
}

/// A request body parsed as a JSON object, regardless of the content type. An empty body is `{}`.
#[derive(Debug, Default)]
pub(crate) struct Body(pub(crate) Map<String, Value>);

/// Reads the body, so it must be a handler's last argument, after the caller is authenticated.
impl FromRequestParts<Api> for Body {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let body = RequestBody::from_request_parts(parts, api).await?;
        Self::parse(&body.read(DEFAULT_BYTES_MAX).await?)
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
        let value = crate::http::json::parse(bytes, "not_json")?;
        if contains_raw_value_key(&value) {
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

    /// Returns the value of a field; `None` if it is missing or `null`.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.0.get(key).filter(|value| !value.is_null())
    }

    /// Fails if any of these fields is missing. The error lists all missing fields.
    pub(crate) fn require(&self, keys: &[&str]) -> Result<()> {
        let missing: Vec<_> = keys
            .iter()
            .copied()
            .filter(|key| !self.0.contains_key(*key))
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(ApiError::missing_keys(&missing))
        }
    }

    /// Returns a boolean field, which may also be written as a string. A missing field is false.
    // rabbitmq: management accepts "true" and "false"
    pub(crate) fn flag(&self, key: &str) -> Result<bool> {
        match self.0.get(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(Value::String(text)) if text == "true" => Ok(true),
            Some(Value::String(text)) if text == "false" => Ok(false),
            Some(other) => Err(ApiError::bad_request(Value::from(vec![
                "not_boolean".into(),
                other.clone(),
            ]))),
        }
    }

    /// Returns an optional string field.
    pub(crate) fn text(&self, key: &str) -> Result<Option<&str>> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(other) => Err(not_string_error(other)),
        }
    }

    /// Returns a mandatory string field. A number is converted to its digits.
    pub(crate) fn required_text(&self, key: &str) -> Result<String> {
        match self.0.get(key) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(Value::Number(number)) => Ok(number.to_string()),
            Some(other) => Err(not_string_error(other)),
            None => Err(ApiError::missing_keys(&[key])),
        }
    }

    /// Returns a field as a `broker-core` value; `None` if it is missing.
    pub(crate) fn policy_value(&self, key: &str) -> Result<Option<PolicyValue>> {
        self.0.get(key).map(to_policy_value).transpose()
    }

    /// Returns the `arguments` of a declaration. An empty array counts as an empty object, because
    /// some languages encode it that way.
    pub(crate) fn arguments(&self) -> Result<amqp::Table> {
        match self.get("arguments") {
            None => Ok(amqp::Table::default()),
            Some(Value::Array(items)) if items.is_empty() => Ok(amqp::Table::default()),
            Some(object) if contains_null(object) => Err(ApiError::bad_request("null_not_allowed")),
            Some(object @ Value::Object(_)) => Ok(value_checks::table_of(
                &to_policy_value(object)?,
                "the argument table",
            )?),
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

fn contains_raw_value_key(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(contains_raw_value_key),
        Value::Object(fields) => {
            fields.contains_key(RAW_VALUE_KEY) || fields.values().any(contains_raw_value_key)
        }
        _ => false,
    }
}

/// Returns whether the value is `null` or contains `null` at any depth.
// rabbitmq: arguments may not contain null
fn contains_null(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(elements) => elements.iter().any(contains_null),
        Value::Object(fields) => fields.values().any(contains_null),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn not_string_error(value: &Value) -> ApiError {
    ApiError::bad_request(Value::from(vec!["not_string".into(), value.clone()]))
}

/// Converts a JSON value to the value type of `broker-core`.
pub(crate) fn to_policy_value(value: &Value) -> Result<PolicyValue> {
    PolicyValue::deserialize(value).map_err(|error| ApiError::bad_request(error.to_string()))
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
    fn booleans_may_be_strings_and_other_values_are_refused() {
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
