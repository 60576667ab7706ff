//! Recognises the keys whose values are secrets, and masks nested values.

use super::{
    HIDDEN, SCHEME_END, UriSecret, uri_address, uri_secret, uri_without_secrets, without_secrets,
};
use crate::policy_value::PolicyValue;

/// The value of a key that a user has chosen is a secret if the key contains one of these words.
const SECRET_WORDS: [&str; 11] = [
    "api-key",
    "api_key",
    "apikey",
    "authorization",
    "cookie",
    "credential",
    "passphrase",
    "passw",
    "private",
    "secret",
    "token",
];

/// The same for the keys of the configuration. Nodes compare the masked values of their shared
/// settings, so a new word must not match one of those.
const SECRET_SETTING_WORDS: [&str; 3] = ["passphrase", "password", "secret"];

/// Replaces a secret in the definition of a link.
pub(super) const LINK_SECRET: &str = "********";

/// Returns whether a key of unknown meaning may name a secret.
pub(crate) fn is_secret_key(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    SECRET_WORDS.iter().any(|word| key.contains(word))
}

/// Returns whether a key of the configuration or of `rabbitmq.conf` names a secret. These keys are
/// known, so an error can still show a value such as the path in `tls.private_key`.
pub fn is_secret_setting(key: &str) -> bool {
    key.ends_with("_pass") || SECRET_SETTING_WORDS.iter().any(|word| key.contains(word))
}

/// Returns whether the texts under a key are meant as URIs, even if they have no scheme.
pub(crate) fn is_uri_key(key: &str) -> bool {
    key.ends_with("uri")
}

/// Copies the value of `key`, with a marker in place of each secret. The key may be empty.
pub fn masked(key: &str, value: &PolicyValue) -> PolicyValue {
    match value {
        _ if is_secret_key(key) => PolicyValue::text(HIDDEN),
        PolicyValue::Text(text) if is_uri_key(key) => PolicyValue::text(uri_without_secrets(text)),
        PolicyValue::Text(text) => PolicyValue::text(without_secrets(text)),
        PolicyValue::List(items) => {
            PolicyValue::List(items.iter().map(|item| masked(key, item)).collect())
        }
        PolicyValue::Map(entries) => map_entries(entries, masked),
        scalar => scalar.clone(),
    }
}

/// Copies the definition of a shovel or an upstream without its secrets. Its URIs get no markers,
/// because tools parse them.
pub fn link_value(value: &PolicyValue) -> PolicyValue {
    match value {
        PolicyValue::Text(text) if text.contains(":/") || text.contains('@') => {
            PolicyValue::text(uri_address(text))
        }
        PolicyValue::List(items) => PolicyValue::List(items.iter().map(link_value).collect()),
        PolicyValue::Map(entries) => map_entries(entries, link_entry),
        other => other.clone(),
    }
}

/// Like [`link_value`], for the value of one key.
pub fn link_entry(key: &str, value: &PolicyValue) -> PolicyValue {
    match value {
        _ if is_secret_key(key) && !is_reference(key) => PolicyValue::text(LINK_SECRET),
        PolicyValue::Text(text) if !text.contains(SCHEME_END) && !is_uri_key(key) => value.clone(),
        _ => link_value(value),
    }
}

/// Returns whether a key of a link names the file or the variable that holds a password.
fn is_reference(key: &str) -> bool {
    key.ends_with("password-file") || key.ends_with("password-env")
}

/// Returns whether the value of a link's key must not be written to a file.
pub fn is_secret_link_entry(key: &str, value: &PolicyValue) -> bool {
    match value {
        _ if is_reference(key) => false,
        PolicyValue::Text(uri) if is_uri_key(key) => uri_secret(uri) != UriSecret::None,
        PolicyValue::List(items) => items.iter().any(|own| is_secret_link_entry(key, own)),
        _ => masked(key, value) != *value,
    }
}

fn map_entries(
    entries: &[(Box<str>, PolicyValue)],
    copy: fn(&str, &PolicyValue) -> PolicyValue,
) -> PolicyValue {
    let copies = entries
        .iter()
        .map(|(key, value)| (key.clone(), copy(key, value)));
    PolicyValue::Map(copies.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn value(json: Value) -> PolicyValue {
        serde_json::from_value(json).unwrap()
    }

    fn shovel(uris: [&str; 2], secret: &str) -> PolicyValue {
        value(json!({
            "src-uri": uris,
            "src-queue": "ann@example.com",
            "src-queue-args": {"x-Api-Key": secret, "x-max-length": 5},
        }))
    }

    #[test]
    fn both_forms_remove_the_same_secrets() {
        let stored = shovel(["amqp://u:pw@h/v?password=pw", "u:pw@h"], "pw");
        let marked = ["amqp://[redacted]@h/v?[redacted]", "[redacted]@h"];
        assert_eq!(masked("value", &stored), shovel(marked, HIDDEN));
        assert_eq!(
            link_value(&stored),
            shovel(["amqp://h/v", "h"], LINK_SECRET)
        );
    }

    #[test]
    fn a_link_shows_where_its_password_is() {
        let stored = value(json!({"src-password-file": "/run/secrets/mover"}));
        assert_eq!(link_value(&stored), stored);
    }

    #[test]
    fn a_setting_with_the_path_of_a_key_is_no_secret() {
        let keys = ["default_pass", "tls.key_password", "tls.private_key"];
        assert_eq!(keys.map(is_secret_setting), [true, true, false]);
    }
}
