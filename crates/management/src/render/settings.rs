//! Explains the settings of a queue.

use broker_core::metadata::QueueRecord;
use broker_core::policy::{
    IgnoredValue, IgnoredValueReason, PassedOver, PassedOverReason, Policy, PolicyScope,
    SettingSource,
};
use broker_core::settings::{QueueKind, SettingOrigin};
use management_api::{
    AdditivePolicy, IgnoredSetting, OtherPolicy, Queue, QueueSetting, QueueSettings,
};

use crate::state::Api;

/// Returns each setting of a queue with its origin, and the values and policies that lost.
pub(crate) fn explained_settings(api: &Api, record: &QueueRecord) -> QueueSettings {
    let settings = api.broker().explain_queue(record);
    let metadata = api.broker().metadata();
    let passed_over = metadata.passed_over_policies(record).into_iter();
    let mut explained = QueueSettings {
        settings: settings.iter().map(setting).collect(),
        policy: record.policy.as_deref().map(str::to_owned),
        operator_policy: record.operator_policy.as_deref().map(str::to_owned),
        ignored: metadata
            .ignored_values(record)
            .iter()
            .map(ignored)
            .collect(),
        other_policies: passed_over
            .map(|policy| other_policy(&policy, record.kind))
            .collect(),
        additive_policies: Vec::new(),
    };
    if let Ok(vhost) = metadata.vhost(&record.vhost) {
        let applied = vhost.queue_policies(record);
        let additive = applied.iter().filter(|own| own.is_additive);
        explained.additive_policies = additive.map(additive_policy).collect();
    }
    explained
}

fn additive_policy(policy: &Policy) -> AdditivePolicy {
    let key = policy
        .definition
        .keys()
        .next()
        .filter(|_| policy.is_override());
    AdditivePolicy {
        name: policy.name.to_string(),
        overrides: key.map(ToString::to_string),
        until_ms: policy.until_ms,
        yaml: policy.yaml_entry(),
    }
}

/// Adds the fields that only a single queue has.
pub(crate) fn queue_details(api: &Api, record: &QueueRecord, mut details: Queue) -> Queue {
    let earlier = record.earlier_arguments.iter();
    details.earlier_arguments = earlier.map(|own| super::table(own)).collect();
    details.conversion = (api.broker().metadata().conversion_of(record.id))
        .map(|conversion| conversion.phase.name().to_owned());
    if !record.additive_policies.is_empty() {
        let merged = api.broker().metadata().queue_policy_definition(record);
        let sources = merged
            .into_iter()
            .map(|(key, (_, own))| (key.into(), origin(&own)));
        details.effective_policy_sources = sources.collect();
    }
    details
}

fn setting(source: &SettingSource) -> QueueSetting {
    QueueSetting {
        key: source.key.to_owned(),
        value: super::policy_value(&source.value),
        origin: origin(&source.origin),
    }
}

pub(crate) fn origin(origin: &SettingOrigin) -> String {
    match origin {
        SettingOrigin::Argument => "argument".to_owned(),
        SettingOrigin::Default => "default".to_owned(),
        SettingOrigin::VhostDefault => "vhost default".to_owned(),
        SettingOrigin::Policy(name) => format!("policy {name}"),
        SettingOrigin::OperatorPolicy(name) => format!("operator policy {name}"),
    }
}

fn ignored(value: &IgnoredValue) -> IgnoredSetting {
    let reason = match &value.reason {
        IgnoredValueReason::Invalid(expected) => format!("it is invalid: expected {expected}"),
        IgnoredValueReason::Overridden(winner) => format!("the {} wins", origin(winner)),
        IgnoredValueReason::Unset(policy) => format!("the policy {policy} unsets it"),
        IgnoredValueReason::Unsupported => {
            "it is left out, because the queue's type does not support it".to_owned()
        }
        IgnoredValueReason::Unused => {
            "it has no effect with this queue's type and other settings".to_owned()
        }
    };
    IgnoredSetting {
        setting: setting(&value.source),
        reason,
    }
}

fn other_policy(policy: &PassedOver, kind: QueueKind) -> OtherPolicy {
    let reason = match &policy.reason {
        PassedOverReason::OtherType(apply_to) => format!("it applies only to {}", apply_to.name()),
        PassedOverReason::UnsupportedKey(key) => {
            format!(
                "it is skipped, because the queue type {} does not support {key}",
                kind.name()
            )
        }
        PassedOverReason::LowerPriority(winner) => format!("{winner} has a higher priority"),
        PassedOverReason::LaterName(winner) => {
            format!("{winner} has the same priority, and comes first by name")
        }
    };
    let kind = match policy.scope {
        PolicyScope::User => "policy",
        PolicyScope::Operator => "operator policy",
    };
    OtherPolicy {
        kind: kind.to_owned(),
        name: policy.name.to_string(),
        reason,
    }
}
