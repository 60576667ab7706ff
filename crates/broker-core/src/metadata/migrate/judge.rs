//! Changes that an earlier release refused and this release accepts.
//!
//! Refused changes are in the log too. Accepting one in a replay would shift the ids of all later
//! queues, and so misplace their messages. A declaration with such arguments therefore creates a
//! queue only if it was logged with `"revision": 2`.
//!
//! Likewise, a policy with `max-consumers` or the vhost limit `max-disk` must not take effect in a
//! replay after its author was told that it is invalid. It applies only if it was logged with
//! `"revision": 3`, and so does an exchange of type `x-federation-upstream`. A declaration of a
//! stream needs `"revision": 4`. Later additions need their [`Feature`] instead.

use amqp::Table;

use crate::arguments::{DEAD_LETTER_ROUTING_KEY, QUEUE_MASTER_LOCATOR, QUEUE_TYPE};
use crate::exchange::ExchangeKind;
use crate::flow::DiskLimit;
use crate::metadata::{Feature, Metadata, MetadataChange};
use crate::policy::PolicyForm;
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::setting_table::{self, Section};
use crate::settings::QueueKind;

const REVISION: u32 = 2;
const REVISION_WITH_NEW_KEYS: u32 = 3;
const REVISION_WITH_STREAMS: u32 = 4;

/// Returns the argument, if any, because of which release 0.1.0 refused a new queue that is valid
/// now. A replay of that release's log must refuse the queue again.
fn refused_by_first_release(arguments: &Table) -> Option<&'static str> {
    let key = arguments.get(DEAD_LETTER_ROUTING_KEY);
    if key.is_some_and(|key| key.as_str().is_none()) {
        return Some(DEAD_LETTER_ROUTING_KEY);
    }
    arguments
        .contains_key(QUEUE_MASTER_LOCATOR)
        .then_some(QUEUE_MASTER_LOCATOR)
}

/// Returns a description of the policy key or limit of revision 3 that a change sets, if any.
fn new_key(change: &MetadataChange) -> Option<&'static str> {
    if sets_policy_key(change, "max-consumers") {
        return Some("the policy key 'max-consumers'");
    }
    if declares_federation_exchange(change) {
        return Some("the exchange type 'x-federation-upstream'");
    }
    sets_disk_limit(change).then_some("the limit 'max-disk'")
}

/// Returns whether a change declares an exchange of type `x-federation-upstream`.
fn declares_federation_exchange(change: &MetadataChange) -> bool {
    matches!(change, MetadataChange::DeclareExchange { exchange_type, .. }
        if **exchange_type == *ExchangeKind::FederationUpstream.name())
}

/// Returns whether a change is a declaration that names the queue type `stream`. No earlier release
/// has logged a change that makes it the default type.
fn declares_stream(change: &MetadataChange) -> bool {
    let MetadataChange::DeclareQueue(wanted) = change else {
        return false;
    };
    let named = wanted.arguments.get(QUEUE_TYPE);
    named.and_then(|kind| kind.as_str()) == Some(QueueKind::Stream.name())
}

fn sets_policy_key(change: &MetadataChange, key: &str) -> bool {
    sets_policy_value(change, key, |_| true)
}

fn sets_policy_value(
    change: &MetadataChange,
    key: &str,
    is_wanted: fn(&PolicyValue) -> bool,
) -> bool {
    let has_key = |definition: &PolicyValue| definition.get(key).is_some_and(is_wanted);
    let in_policy = |policy: &PolicyForm| policy.definition.as_ref().is_some_and(has_key);
    match change {
        MetadataChange::SetPolicy { policy, .. } => in_policy(policy),
        MetadataChange::SetVhostDefaults { definition, .. } => has_key(definition),
        MetadataChange::ReplaceFilePolicies { policies, defaults } => {
            policies.iter().any(|file| in_policy(&file.policy))
                || defaults.iter().any(|file| has_key(&file.definition))
        }
        _ => false,
    }
}

/// Returns the work queue setting of release 0.4.0 that a change has as a policy key.
fn revised_work_key(change: &MetadataChange) -> Option<&'static str> {
    if sets_policy_value(change, "deduplication-keep", |keep| {
        keep.as_text() == Some("update")
    }) {
        return Some("the value 'update' of 'deduplication-keep'");
    }
    sets_policy_key(change, "group-max-length").then_some("the setting 'group-max-length'")
}

fn sets_disk_limit(change: &MetadataChange) -> bool {
    let wanted = DiskLimit::Vhost.name();
    match change {
        MetadataChange::SetVhostLimit { name, .. } => &**name == wanted,
        MetadataChange::SetVhostLimits {
            limits: PolicyValue::Map(limits),
            ..
        } => limits.iter().any(|(name, _)| &**name == wanted),
        _ => false,
    }
}

impl Metadata {
    /// Refuses a logged change that the release which logged it has refused. `revision` returns the
    /// one that it was logged with, or 0. From the rules of 0.5.0 on, every change passes.
    ///
    /// # Errors
    /// `UpgradeUnfinished`, or what `apply` would refuse anyway.
    pub fn judge_logged(
        &self,
        change: &MetadataChange,
        revision: impl Fn() -> u32,
    ) -> Result<(), Refusal> {
        if self.has_rules_of_0_5_0() {
            return Ok(());
        }
        judge(self, change, &revision)
    }
}

/// Refuses a change that sets one of the policy `keys` before `feature` is enabled.
fn check_policy_keys(
    metadata: &Metadata,
    change: &MetadataChange,
    feature: Feature,
    keys: impl IntoIterator<Item = &'static str>,
) -> Result<(), Refusal> {
    if !metadata.has_feature(feature)
        && let Some(key) = keys.into_iter().find(|key| sets_policy_key(change, key))
    {
        let what = format!("the policy key '{key}'").into();
        return Err(Refusal::UpgradeUnfinished { what });
    }
    Ok(())
}

fn judge(
    metadata: &Metadata,
    change: &MetadataChange,
    revision: &dyn Fn() -> u32,
) -> Result<(), Refusal> {
    let has_revised_work_queues = metadata.has_feature(Feature::CompatibleDeclarations);
    if matches!(change, MetadataChange::ApplyFiles(_))
        && !(has_revised_work_queues && metadata.has_feature(Feature::MessageAccounting))
    {
        let what = "a policy file with `version: 2`".into();
        return Err(Refusal::UpgradeUnfinished { what });
    }
    if let Some(key) = new_key(change)
        && revision() < REVISION_WITH_NEW_KEYS
    {
        return Err(Refusal::UpgradeUnfinished { what: key.into() });
    }
    let work_keys = setting_table::in_section(Section::Work).map(|setting| setting.key);
    let keys = work_keys.chain(["default-dead-letter-queue"]);
    check_policy_keys(metadata, change, Feature::MessageAccounting, keys)?;
    if !has_revised_work_queues && let Some(what) = revised_work_key(change) {
        return Err(Refusal::UpgradeUnfinished { what: what.into() });
    }
    let keys = ["member-placement-tag", "record-acks"];
    check_policy_keys(metadata, change, Feature::CompatibleDeclarations, keys)?;
    let keys = [
        "default-prefetch",
        "max-prefetch",
        "isolate-poison-messages",
    ];
    check_policy_keys(metadata, change, Feature::DeliveryControls, keys)?;
    if declares_stream(change) && revision() < REVISION_WITH_STREAMS {
        let what = "the queue type 'stream'".into();
        return Err(Refusal::UpgradeUnfinished { what });
    }
    let MetadataChange::DeclareQueue(wanted) = change else {
        return Ok(());
    };
    let Some(argument) = refused_by_first_release(&wanted.arguments) else {
        return Ok(());
    };
    let vhost = metadata.vhost(&wanted.vhost)?;
    if revision() >= REVISION || vhost.queue(wanted.queue.as_str()).is_some() {
        return Ok(());
    }
    metadata.check(change)?;
    Err(Refusal::UpgradeUnfinished {
        what: format!("this value of '{argument}' for queue '{}'", wanted.queue).into(),
    })
}
