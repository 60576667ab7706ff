//! Handles the parts of definitions that RabbitMQ 4 has retired or that SluiceMQ does not support.

use crate::metadata::{Metadata, MetadataChange};
use crate::names::{QueueName, VhostName};
use crate::policy::PolicyForm;
use crate::policy_value::PolicyValue;

/// The global parameter that lists the streams which imports have skipped, for `sluicectl doctor`.
pub const SKIPPED_STREAMS_PARAMETER: &str = "skipped_streams";

/// The maximum number of streams in the parameter. The report and the log name all of them.
const SKIPPED_STREAMS_MAX: usize = 100;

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

/// Returns the warning for a policy that depends on federation or streams.
pub(super) fn inactive_policy_warning(policy: &PolicyForm) -> Option<&'static str> {
    if policy.apply_to.as_ref().and_then(PolicyValue::as_text) == Some("streams") {
        return Some("it is stored but applies to nothing: streams are not supported");
    }
    let Some(PolicyValue::Map(entries)) = &policy.definition else {
        return None;
    };
    let federates = entries
        .iter()
        .any(|(key, _)| key.starts_with("federation-"));
    federates
        .then_some("its federation keys are stored but do not run: federation is not supported")
}

/// Returns the change that adds streams to [`SKIPPED_STREAMS_PARAMETER`], or `None` if there is
/// nothing to add.
pub fn record_skipped_streams(
    metadata: &Metadata,
    streams: &[(VhostName, QueueName)],
) -> Option<MetadataChange> {
    let stored = metadata
        .global_parameters()
        .find(|(name, _)| *name == SKIPPED_STREAMS_PARAMETER);
    let mut listed = match stored {
        Some((_, PolicyValue::List(listed))) => listed.clone(),
        _ => Vec::new(),
    };
    let known = listed.len();
    for (vhost, queue) in streams {
        if listed.len() >= SKIPPED_STREAMS_MAX {
            break;
        }
        let entry = PolicyValue::Map(vec![
            ("name".into(), PolicyValue::text(queue.as_str())),
            ("vhost".into(), PolicyValue::text(vhost.as_str())),
        ]);
        if !listed.contains(&entry) {
            listed.push(entry);
        }
    }
    (listed.len() > known).then(|| MetadataChange::SetGlobalParameter {
        name: SKIPPED_STREAMS_PARAMETER.into(),
        value: PolicyValue::List(listed),
    })
}
