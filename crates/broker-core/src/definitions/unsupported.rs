//! Handles the parts of definitions that RabbitMQ 4 has retired, or that only other brokers have.

use crate::foreign_settings::{self, DEDUPLICATION};
use crate::policy::{PolicyForm, PolicyScope};
use crate::policy_value::PolicyValue;

/// Removes the retired keys from a policy's definition, and returns them.
// rabbitmq: 4.0 removed mirrored queues; 4.3 refuses queue-master-locator
pub(super) fn drop_retired_policy_keys(policy: &mut PolicyForm) -> Vec<Box<str>> {
    let Some(definition) = &mut policy.definition else {
        return Vec::new();
    };
    drop_keys(definition, |key| {
        key.starts_with("ha-") || key == "queue-master-locator"
    })
}

/// Renames the key with which other brokers turn deduplication on, and removes their other keys for it.
/// Returns a note on each.
pub(super) fn convert_foreign_policy_keys(
    policy: &mut PolicyForm,
    scope: PolicyScope,
) -> Vec<String> {
    const OWN_KEY: &str = "message-deduplication";
    let mut notes = Vec::new();
    let Some(definition) = &mut policy.definition else {
        return notes;
    };
    // Without its header, the policy would compare other keys than it did there.
    let is_equivalent = scope == PolicyScope::User
        && definition.get(OWN_KEY).is_none()
        && definition.get("x-deduplication-header").is_none()
        && policy.apply_to.as_ref().and_then(PolicyValue::as_text) != Some("exchanges");
    if is_equivalent
        && let PolicyValue::Map(entries) = &mut *definition
        && let Some((key, PolicyValue::Bool(_))) =
            entries.iter_mut().find(|entry| &*entry.0 == DEDUPLICATION)
    {
        *key = OWN_KEY.into();
        notes.push(format!(
            "renamed {DEDUPLICATION} to {OWN_KEY}, which also applies to quorum queues"
        ));
    }
    for key in drop_keys(definition, |key| {
        foreign_settings::replacement(key).is_some()
    }) {
        notes.push(format!(
            "dropped a key{}",
            foreign_settings::advice([&*key])
        ));
    }
    notes
}

/// Removes the retired arguments of a queue, and returns them.
pub(super) fn drop_retired_arguments(arguments: &mut PolicyValue) -> Vec<Box<str>> {
    drop_keys(arguments, |key| key == "x-queue-master-locator")
}

fn drop_keys(map: &mut PolicyValue, is_retired: impl Fn(&str) -> bool) -> Vec<Box<str>> {
    let PolicyValue::Map(entries) = map else {
        return Vec::new();
    };
    let dropped = entries.extract_if(.., |entry| is_retired(&entry.0));
    dropped.map(|(key, _)| key).collect()
}
