//! Finds the source's policy or operator policy that applies to a queue.

use broker_core::pattern::translate_pcre;
use broker_core::setting_table::is_supported_by;
use broker_core::settings::QueueKind;
use fancy_regex::Regex;
use serde_json::Value;

use crate::untyped::{items, string};

use super::queues::QueueId;

/// The policies of one kind in a definitions document.
pub(super) struct Policies<'a> {
    entries: Vec<Entry<'a>>,
}

struct Entry<'a> {
    vhost: &'a str,
    name: &'a str,
    /// `None` if it cannot be compiled here.
    pattern: Option<Regex>,
    /// The object with `apply-to`, `priority` and `definition`.
    body: &'a Value,
}

impl<'a> Entry<'a> {
    fn new(object: &'a Value, body: &'a Value) -> Self {
        Self {
            vhost: string(object, "vhost"),
            name: string(object, "name"),
            pattern: Regex::new(&translate_pcre(string(body, "pattern"))).ok(),
            body,
        }
    }

    fn priority(&self) -> f64 {
        self.body["priority"].as_f64().unwrap_or_default()
    }

    fn applies_to(&self, (vhost, queue): &QueueId, kind: &str) -> bool {
        let has_type = match string(self.body, "apply-to") {
            "" | "all" | "queues" => true,
            other => other.strip_suffix("_queues") == Some(kind),
        };
        let queue_kind = match kind {
            "quorum" => QueueKind::Quorum,
            "stream" => QueueKind::Stream,
            _ => QueueKind::Classic,
        };
        let mut keys = self.body["definition"].as_object().into_iter().flatten();
        let is_skipped = keys.any(|(key, _)| !is_supported_by(key, queue_kind));
        let matches = |pattern: &Regex| pattern.is_match(queue.as_str()).unwrap_or(false);
        self.vhost == vhost.as_str()
            && has_type
            && !is_skipped
            && self.pattern.as_ref().is_some_and(matches)
    }
}

impl<'a> Policies<'a> {
    pub(super) fn ordinary(definitions: &'a Value) -> Self {
        let policies = items(definitions, "policies").iter();
        Self {
            entries: policies.map(|policy| Entry::new(policy, policy)).collect(),
        }
    }

    pub(super) fn of_operator(definitions: &'a Value) -> Self {
        let parameters = items(definitions, "parameters").iter();
        let entries = parameters
            .filter(|parameter| parameter["component"] == "operator_policy")
            .map(|parameter| Entry::new(parameter, &parameter["value"]));
        Self {
            entries: entries.collect(),
        }
    }

    /// Returns the keys of the policy with this name, or null.
    pub(super) fn named(&self, vhost: &str, name: Option<&str>) -> &'a Value {
        let mut entries = self.entries.iter();
        keys_of(entries.find(|entry| entry.vhost == vhost && Some(entry.name) == name))
    }

    /// Returns the keys of the policy that applies to a queue of this type, or null.
    pub(super) fn matching(&self, queue: &QueueId, kind: &str) -> &'a Value {
        let entries = self.entries.iter();
        let matching = entries.filter(|entry| entry.applies_to(queue, kind));
        keys_of(matching.max_by(|one, other| one.priority().total_cmp(&other.priority())))
    }
}

fn keys_of<'a>(entry: Option<&Entry<'a>>) -> &'a Value {
    static NO_KEYS: Value = Value::Null;
    let body: &'a Value = entry.map_or(&NO_KEYS, |entry| entry.body);
    &body["definition"]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_operator_policy_with_the_highest_priority_for_the_type_applies() {
        let policy = |apply_to: &str, priority: u8, definition: Value| {
            json!({"vhost": "/", "component": "operator_policy", "name": apply_to, "value": {
                "pattern": "^a", "apply-to": apply_to, "priority": priority,
                "definition": definition}})
        };
        let definitions = json!({"parameters": [
            policy("classic_queues", 1, json!({"ha-mode": "all"})),
            policy("queues", 0, json!({"expires": 5})),
            // Only streams support this key.
            policy("all", 9, json!({"max-age": "1D"})),
        ]});
        let policies = Policies::of_operator(&definitions);
        let keys = |vhost: &str, name: &str, kind: &str| {
            let id = (vhost.to_owned(), name.to_owned());
            policies.matching(&id, kind).clone()
        };
        assert_eq!(keys("/", "a", "classic"), json!({"ha-mode": "all"}));
        assert_eq!(keys("/", "a", "quorum"), json!({"expires": 5}));
        assert!(keys("/", "b", "classic").is_null() && keys("x", "a", "classic").is_null());
    }
}
