//! Handles the parts of definitions that RabbitMQ 4 has retired.

use crate::policy::PolicyForm;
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
