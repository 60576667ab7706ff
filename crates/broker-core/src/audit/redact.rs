//! Copies a free-form value for the audit trail, without its secrets and within a size limit.

use crate::policy_value::PolicyValue;
use crate::secrets::{REDACTED, is_secret_key, is_uri_key, uri_without_secrets, without_secrets};
use crate::shortening::{ELLIPSIS, shortened};

/// The approximate size limit of one field. It keeps the headers of an event within a small frame.
pub(super) const FIELD_BYTES_MAX: usize = 2_048;
/// What each value counts towards that limit, apart from its text.
const VALUE_BYTES: usize = 16;
const DEPTH_MAX: usize = 8;

pub(super) fn redacted(value: &PolicyValue) -> PolicyValue {
    let mut copier = Copier {
        bytes_left: FIELD_BYTES_MAX,
    };
    copier.copy(value, 0, false)
}

struct Copier {
    bytes_left: usize,
}

impl Copier {
    /// `is_uri` says that the value's key names a URI or a list of URIs.
    fn copy(&mut self, value: &PolicyValue, depth: usize, is_uri: bool) -> PolicyValue {
        self.bytes_left = self.bytes_left.saturating_sub(VALUE_BYTES);
        match value {
            PolicyValue::Text(text) if is_uri => {
                PolicyValue::Text(self.text(&uri_without_secrets(text)))
            }
            PolicyValue::Text(text) => PolicyValue::Text(self.text(&without_secrets(text))),
            PolicyValue::List(_) | PolicyValue::Map(_) if depth == DEPTH_MAX => {
                PolicyValue::text(ELLIPSIS)
            }
            PolicyValue::List(items) => PolicyValue::List(self.list(items, depth + 1, is_uri)),
            PolicyValue::Map(entries) => PolicyValue::Map(self.map(entries, depth + 1)),
            scalar => scalar.clone(),
        }
    }

    fn text(&mut self, text: &str) -> Box<str> {
        let text = shortened(text, self.bytes_left);
        self.bytes_left = self.bytes_left.saturating_sub(text.len());
        text.into()
    }

    fn list(&mut self, items: &[PolicyValue], depth: usize, is_uri: bool) -> Vec<PolicyValue> {
        let mut copies = Vec::new();
        for item in items {
            if self.bytes_left == 0 {
                copies.push(PolicyValue::text(ELLIPSIS));
                break;
            }
            copies.push(self.copy(item, depth, is_uri));
        }
        copies
    }

    fn map(
        &mut self,
        entries: &[(Box<str>, PolicyValue)],
        depth: usize,
    ) -> Vec<(Box<str>, PolicyValue)> {
        let hidden = PolicyValue::text(REDACTED);
        let mut copies = Vec::new();
        for (key, value) in entries {
            if self.bytes_left == 0 {
                copies.push((ELLIPSIS.into(), PolicyValue::Null));
                break;
            }
            let value = if is_secret_key(key) { &hidden } else { value };
            let is_uri = is_uri_key(key);
            copies.push((self.text(key), self.copy(value, depth, is_uri)));
        }
        copies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_at_every_level() {
        let value = |uri: &str, password: &str| {
            let inner = vec![("Key-Password".into(), PolicyValue::text(password))];
            let items = vec![PolicyValue::text(uri), PolicyValue::Map(inner)];
            PolicyValue::Map(vec![("src-uri".into(), PolicyValue::List(items))])
        };
        assert_eq!(
            redacted(&value("amqp://ann:pw@host", "pw")),
            value("amqp://[redacted]@host", "[redacted]")
        );
        assert_eq!(
            redacted(&value("amqp:/ann:pw@host", "pw")),
            value("[redacted]@host", "[redacted]")
        );
    }

    #[test]
    fn a_large_or_deep_value_is_cut_off() {
        let long = PolicyValue::text("é".repeat(10_000));
        let wide = PolicyValue::List(vec![PolicyValue::Null; 10_000]);
        for value in [long, wide] {
            assert!(format!("{:?}", redacted(&value)).len() < 2 * FIELD_BYTES_MAX);
        }
        let deep = (0..50).fold(PolicyValue::Null, |inner, _| PolicyValue::List(vec![inner]));
        assert_eq!(redacted(&deep).depth(), DEPTH_MAX);
    }
}
