//! Handles the parts of definitions that RabbitMQ 4 has retired or that SluiceMQ does not support.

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

/// Returns the warning for a parameter of this component, if it is stored but nothing runs it.
pub fn inactive_parameter_warning(component: &str) -> Option<&'static str> {
    match component {
        "federation-upstream" | "federation-upstream-set" => {
            Some("it is stored but does not run: federation is not supported")
        }
        _ => None,
    }
}

/// Returns the warning for a policy that depends on federation.
pub(super) fn inactive_policy_warning(policy: &PolicyForm) -> Option<&'static str> {
    let Some(PolicyValue::Map(entries)) = &policy.definition else {
        return None;
    };
    let federates = entries
        .iter()
        .any(|(key, _)| key.starts_with("federation-"));
    federates
        .then_some("its federation keys are stored but do not run: federation is not supported")
}
