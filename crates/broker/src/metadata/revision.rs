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

use broker_core::Refusal;
use broker_core::arguments::{QUEUE_TYPE, refused_by_first_release};
use broker_core::exchange::ExchangeKind;
use broker_core::flow::DiskLimit;
use broker_core::metadata::{Feature, Metadata, MetadataChange};
use broker_core::policy::PolicyForm;
use broker_core::policy_value::PolicyValue;
use broker_core::setting_table::{self, Section};
use broker_core::settings::QueueKind;
use serde::Deserialize;

const REVISION: u32 = 2;
const REVISION_WITH_NEW_KEYS: u32 = 3;
const REVISION_WITH_STREAMS: u32 = 4;

#[derive(Deserialize)]
struct LoggedRevision {
    revision: u32,
}

fn has_revision(json: &[u8], revision: u32) -> bool {
    serde_json::from_slice::<LoggedRevision>(json).is_ok_and(|logged| logged.revision >= revision)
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

/// Returns the work queue setting of release 0.4.0 that a change has, as an argument or a policy key.
fn revised_work_setting(change: &MetadataChange) -> Option<&'static str> {
    let has = |key: &str, is_new: fn(&PolicyValue) -> bool| match change {
        MetadataChange::DeclareQueue(wanted) => {
            let value = wanted.arguments.get(format!("x-{key}"));
            value.is_some_and(|value| is_new(&PolicyValue::from(value)))
        }
        _ => sets_policy_value(change, key, is_new),
    };
    if has("deduplication-keep", |keep: &PolicyValue| {
        keep.as_text() == Some("update")
    }) {
        return Some("the value 'update' of 'deduplication-keep'");
    }
    has("group-max-length", |_: &PolicyValue| true).then_some("the setting 'group-max-length'")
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

/// Returns the revision to log with a change, if it needs one.
pub(super) fn for_change(change: &MetadataChange) -> Option<u32> {
    if new_key(change).is_some() {
        return Some(REVISION_WITH_NEW_KEYS);
    }
    if declares_stream(change) {
        return Some(REVISION_WITH_STREAMS);
    }
    let MetadataChange::DeclareQueue(wanted) = change else {
        return None;
    };
    refused_by_first_release(&wanted.arguments).map(|_| REVISION)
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

/// Refuses a change, logged as `json`, that the release which logged it has refused.
pub(super) fn check(
    metadata: &Metadata,
    change: &MetadataChange,
    json: &[u8],
) -> Result<(), Refusal> {
    if let Some(key) = new_key(change)
        && !has_revision(json, REVISION_WITH_NEW_KEYS)
    {
        return Err(Refusal::UpgradeUnfinished { what: key.into() });
    }
    let work_keys = setting_table::in_section(Section::Work).map(|setting| setting.key);
    let keys = work_keys.chain(["default-dead-letter-queue"]);
    check_policy_keys(metadata, change, Feature::MessageAccounting, keys)?;
    if !metadata.has_revised_work_queues()
        && !matches!(change, MetadataChange::DeclareQueue(_))
        && let Some(what) = revised_work_setting(change)
    {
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
    if declares_stream(change) && !has_revision(json, REVISION_WITH_STREAMS) {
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
    if has_revision(json, REVISION) || vhost.queue(wanted.queue.as_str()).is_some() {
        return Ok(());
    }
    metadata.check(change)?;
    Err(Refusal::UpgradeUnfinished {
        what: format!("this value of '{argument}' for queue '{}'", wanted.queue).into(),
    })
}

#[cfg(test)]
mod tests {
    use amqp::{Table, Value};
    use broker_core::metadata::{QueueDeclaration, VhostRecord};
    use broker_core::{QueueName, VhostName, value_checks};

    use super::*;
    use crate::metadata::json::{read_change, write_change};

    fn declaration(argument: &str, value: Value) -> MetadataChange {
        let mut arguments = Table::new();
        arguments.insert("x-dead-letter-exchange", "");
        arguments.insert(argument, value);
        MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: VhostName::new("/"),
            queue: QueueName::new("q"),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
            connection: None,
            user: None,
            node: Default::default(),
            groups: 1,
            group: None,
        })
    }

    fn vhost_limit(name: &str) -> MetadataChange {
        MetadataChange::SetVhostLimit {
            vhost: VhostName::new("/"),
            name: name.into(),
            value: PolicyValue::Integer(5),
        }
    }

    #[test]
    fn a_change_that_the_first_release_refused_stays_refused_in_a_replay() {
        let mut metadata = Metadata::default();
        let put_vhost = MetadataChange::PutVhost {
            vhost: VhostName::new("/"),
            record: VhostRecord::default(),
        };
        metadata.apply(&put_vhost).unwrap();
        let binary = Value::LongString(b"\xff"[..].into());
        for (change, was_refused) in [
            (vhost_limit("max-queues"), false),
            (declaration("x-queue-master-locator", "random".into()), true),
            (declaration("x-dead-letter-routing-key", binary), true),
            (declaration("x-dead-letter-routing-key", "k".into()), false),
        ] {
            let old = write_change(&change, None, None).unwrap();
            assert_eq!(old, serde_json::to_vec(&change).unwrap());
            assert_eq!(check(&metadata, &change, &old).is_err(), was_refused);
            let new = write_change(&change, None, for_change(&change)).unwrap();
            assert_eq!(read_change(&new).unwrap(), change);
            assert!(check(&metadata, &change, &new).is_ok());
        }
    }

    #[test]
    fn a_new_key_in_the_log_of_an_earlier_release_has_the_outcome_that_it_had() {
        let mut metadata = Metadata::default();
        let put_vhost = MetadataChange::PutVhost {
            vhost: VhostName::new("/"),
            record: VhostRecord::default(),
        };
        metadata.apply(&put_vhost).unwrap();

        let refused = br#"{"change": "set_policy", "vhost": "/", "scope": "user", "policy":
            {"name": "p", "pattern": "", "definition": {"max-consumers": 1}}}"#;
        let policy = read_change(refused).unwrap();
        assert!(check(&metadata, &policy, refused).is_err());
        let new = write_change(&policy, None, for_change(&policy)).unwrap();
        assert_eq!(read_change(&new).unwrap(), policy);
        assert!(check(&metadata, &policy, &new).is_ok());

        let all_limits = MetadataChange::SetVhostLimits {
            vhost: VhostName::new("/"),
            limits: PolicyValue::Map(vec![("max-disk".into(), PolicyValue::Integer(5))]),
        };
        for limit in [vhost_limit("max-disk"), all_limits] {
            let old = serde_json::to_vec(&limit).unwrap();
            assert!(check(&metadata, &limit, &old).is_err());
            let new = write_change(&limit, None, for_change(&limit)).unwrap();
            assert!(check(&metadata, &limit, &new).is_ok());
        }

        let exchange = MetadataChange::DeclareExchange {
            vhost: VhostName::new("/"),
            exchange: broker_core::ExchangeName::new("x"),
            exchange_type: "x-federation-upstream".into(),
            durable: true,
            auto_delete: true,
            internal: true,
            arguments: [("x-max-hops", 1_i64)].into_iter().collect(),
        };
        let old = serde_json::to_vec(&exchange).unwrap();
        assert!(check(&metadata, &exchange, &old).is_err());
        let new = write_change(&exchange, None, for_change(&exchange)).unwrap();
        assert!(check(&metadata, &exchange, &new).is_ok());

        let accepted = declaration("x-max-consumers", Value::I32(-1));
        assert!(value_checks::check_change(&accepted).is_err());
        let old = serde_json::to_vec(&accepted).unwrap();
        assert!(check(&metadata, &accepted, &old).is_ok());
        let outcome = metadata.apply(&accepted).unwrap();
        assert_eq!(
            outcome.declared_queue().unwrap().settings.max_consumers,
            None
        );
    }

    #[test]
    fn a_placement_tag_in_a_policy_is_refused_until_all_nodes_know_it() {
        let json = br#"{"change": "set_policy", "vhost": "/", "scope": "user", "policy":
            {"name": "p", "pattern": "", "definition": {"member-placement-tag": "az"}}}"#;
        let (policy, mut metadata) = (read_change(json).unwrap(), Metadata::default());
        assert!(check(&metadata, &policy, json).is_err());
        for upgrade in metadata.due_migrations() {
            metadata.apply(&upgrade).unwrap();
        }
        assert!(check(&metadata, &policy, json).is_ok());
    }

    #[test]
    fn a_prefetch_in_a_policy_is_refused_in_a_log_from_before_the_floor() {
        let json = br#"{"change": "set_policy", "vhost": "/", "scope": "user", "policy":
            {"name": "p", "pattern": "", "definition": {"max-prefetch": 5}}}"#;
        let (policy, mut metadata) = (read_change(json).unwrap(), Metadata::default());
        for upgrade in metadata.due_migrations() {
            assert!(check(&metadata, &policy, json).is_err());
            metadata.apply(&upgrade).unwrap();
        }
        assert!(check(&metadata, &policy, json).is_ok());
    }

    #[test]
    fn a_stream_that_an_earlier_release_refused_is_not_created_in_a_replay() {
        let metadata = Metadata::default();
        let stream = declaration(QUEUE_TYPE, "stream".into());
        for revision in [None, Some(REVISION), Some(REVISION_WITH_NEW_KEYS)] {
            let old = write_change(&stream, None, revision).unwrap();
            assert!(check(&metadata, &stream, &old).is_err(), "{revision:?}");
        }
        let new = write_change(&stream, None, for_change(&stream)).unwrap();
        assert_eq!(read_change(&new).unwrap(), stream);
        assert!(check(&metadata, &stream, &new).is_ok());
    }
}
