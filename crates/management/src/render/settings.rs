//! Explains the settings of a queue.

use broker_core::metadata::QueueRecord;
use broker_core::policy::{
    IgnoredValue, IgnoredValueReason, PassedOver, PassedOverReason, PolicyScope, SettingSource,
};
use broker_core::settings::{QueueKind, SettingOrigin};
use management_api::{ExplainedSettings, IgnoredSetting, OtherPolicy, QueueSetting, QueueSettings};

use crate::state::Api;

/// Returns each setting of a queue with its origin, and the values and policies that lost.
pub(crate) fn explained_settings(api: &Api, record: &QueueRecord) -> ExplainedSettings {
    let effective = QueueSettings {
        settings: api
            .broker()
            .explain_queue(record)
            .iter()
            .map(setting)
            .collect(),
        policy: record.policy.as_deref().map(str::to_owned),
        operator_policy: record.operator_policy.as_deref().map(str::to_owned),
    };
    let metadata = api.broker().metadata();
    let passed_over = metadata.passed_over_policies(record).into_iter();
    ExplainedSettings::new(
        effective,
        metadata
            .ignored_values(record)
            .iter()
            .map(ignored)
            .collect(),
        passed_over
            .map(|policy| other_policy(&policy, record.kind))
            .collect(),
    )
}

fn setting(source: &SettingSource) -> QueueSetting {
    QueueSetting {
        key: source.key.to_owned(),
        value: super::policy_value(&source.value),
        origin: origin(&source.origin),
    }
}

fn origin(origin: &SettingOrigin) -> String {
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
        IgnoredValueReason::Unused => {
            "it has no effect with this queue's type and other settings".to_owned()
        }
    };
    IgnoredSetting::new(setting(&value.source), reason)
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
    OtherPolicy::new(kind.to_owned(), policy.name.to_string(), reason)
}
