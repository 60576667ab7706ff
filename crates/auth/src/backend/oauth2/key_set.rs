//! The keys that a provider has published, and why some of them cannot be used.

use std::sync::Arc;

use serde_json::Value;

use super::key::SigningKey;
use super::token::quoted;

/// The most unusable keys that one message lists.
const LISTED_KEYS_MAX: usize = 3;

/// A JSON Web Key Set.
#[derive(Default)]
pub(super) struct KeySet {
    pub(super) usable: Vec<Arc<SigningKey>>,
    unusable: Vec<UnusableKey>,
}

struct UnusableKey {
    id: String,
    why: String,
}

impl KeySet {
    /// A set without a usable key is no error, because it still withdraws the earlier keys.
    // rfc 7517, section 5: keys that are not understood are ignored
    pub(super) fn parse(document: &Value) -> Result<Self, String> {
        let entries = document["keys"].as_array();
        let entries = entries.ok_or("the response is not a JSON Web Key Set")?;
        let mut set = Self::default();
        for entry in entries.iter().filter(|entry| entry.is_object()) {
            match SigningKey::from_published(entry) {
                Ok(key) => set.usable.push(Arc::new(key)),
                Err(why) => {
                    let id = entry["kid"].as_str().unwrap_or_default().to_owned();
                    set.unusable.push(UnusableKey { id, why });
                }
            }
        }
        Ok(set)
    }

    /// Returns why the published key with this id cannot be used, if there is such a key.
    pub(super) fn why_unusable(&self, id: &str) -> Option<&str> {
        let key = self.unusable.iter().find(|key| key.id == id)?;
        Some(key.why.as_str())
    }

    /// Returns why the set has no usable key, if it has none.
    pub(super) fn why_none_usable(&self) -> Option<String> {
        if !self.usable.is_empty() {
            return None;
        }
        if self.unusable.is_empty() {
            return Some("the set is empty".to_owned());
        }
        let listed = self.unusable.iter().take(LISTED_KEYS_MAX);
        let reasons = listed.map(|key| format!("{}: {}", quoted(&key.id), key.why));
        Some(reasons.collect::<Vec<_>>().join("; "))
    }
}
