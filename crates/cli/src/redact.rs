//! Applies the broker's rules for secrets to JSON values before they are printed.

use serde_json::Value;
use settings::secrets;

/// Removes the secrets from a parameter that defines a link.
pub(crate) fn link(json: &mut Value) {
    *json = serde_json::from_value(json.take())
        .and_then(|value| serde_json::to_value(secrets::link_value(&value)))
        .unwrap_or_default();
}

/// Replaces the secrets in the value of a field with markers.
pub(crate) fn field(name: &str, json: &mut Value) {
    *json = serde_json::from_value(json.take())
        .and_then(|value| serde_json::to_value(secrets::masked(name, &value)))
        .unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn uri_passwords_and_password_hashes_are_redacted() {
        let mut upstream = json!({"value": {"uri": ["amqp://u:p@a", "amqp://b"], "max-hops": 1}});
        link(&mut upstream);
        assert_eq!(
            upstream,
            json!({"value": {"uri": ["amqp://a", "amqp://b"], "max-hops": 1}})
        );
        let mut hash = json!("c2VjcmV0");
        field("password_hash", &mut hash);
        assert_eq!(hash, "(hidden)");
    }
}
