//! A logged change has the outcome that it had in the release that logged it.

use amqp::{Table, Value};
use broker_core::arguments::QUEUE_TYPE;
use broker_core::metadata::{Metadata, MetadataChange, QueueDeclaration, VhostRecord};
use broker_core::policy_value::PolicyValue;
use broker_core::{QueueName, VhostName, value_checks};

use super::json::{read_change, write_change};
use crate::migrate::revision::check;

/// Encodes a change as the releases 0.2.0 to 0.6.0 did if it needed a revision.
fn with_revision(change: &MetadataChange, revision: u32) -> Vec<u8> {
    let mut json = serde_json::to_vec(change).unwrap();
    json.pop();
    json.extend(format!(r#","revision":{revision}}}"#).bytes());
    json
}

/// Returns the changes that lead to the rules of release 0.5.0.
fn migrations_to_0_5_0() -> Vec<MetadataChange> {
    let mut changes = Metadata::default().due_migrations();
    changes.pop();
    changes
}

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
        let old = write_change(&change, None).unwrap();
        assert_eq!(old, serde_json::to_vec(&change).unwrap());
        assert_eq!(check(&metadata, &change, &old).is_err(), was_refused);
        let new = with_revision(&change, 2);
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
    let new = with_revision(&policy, 3);
    assert_eq!(read_change(&new).unwrap(), policy);
    assert!(check(&metadata, &policy, &new).is_ok());

    let all_limits = MetadataChange::SetVhostLimits {
        vhost: VhostName::new("/"),
        limits: PolicyValue::Map(vec![("max-disk".into(), PolicyValue::Integer(5))]),
    };
    for limit in [vhost_limit("max-disk"), all_limits] {
        let old = serde_json::to_vec(&limit).unwrap();
        assert!(check(&metadata, &limit, &old).is_err());
        let new = with_revision(&limit, 3);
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
    let new = with_revision(&exchange, 3);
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
    for upgrade in migrations_to_0_5_0() {
        metadata.apply(&upgrade).unwrap();
    }
    assert!(check(&metadata, &policy, json).is_ok());
}

#[test]
fn a_prefetch_in_a_policy_is_refused_in_a_log_from_before_0_5_0() {
    let json = br#"{"change": "set_policy", "vhost": "/", "scope": "user", "policy":
            {"name": "p", "pattern": "", "definition": {"max-prefetch": 5}}}"#;
    let (policy, mut metadata) = (read_change(json).unwrap(), Metadata::default());
    for upgrade in migrations_to_0_5_0() {
        assert!(check(&metadata, &policy, json).is_err());
        metadata.apply(&upgrade).unwrap();
    }
    assert!(check(&metadata, &policy, json).is_ok());
}

#[test]
fn a_stream_that_an_earlier_release_refused_is_not_created_in_a_replay() {
    let metadata = Metadata::default();
    let stream = declaration(QUEUE_TYPE, "stream".into());
    for revision in [0, 2, 3] {
        let old = with_revision(&stream, revision);
        assert!(check(&metadata, &stream, &old).is_err(), "{revision:?}");
    }
    let new = with_revision(&stream, 4);
    assert_eq!(read_change(&new).unwrap(), stream);
    assert!(check(&metadata, &stream, &new).is_ok());
}

#[test]
fn a_change_needs_no_revision_from_the_rules_of_0_5_0_on() {
    let stream = declaration(QUEUE_TYPE, "stream".into());
    let json = write_change(&stream, None).unwrap();
    let mut metadata = Metadata::default();
    for migration in migrations_to_0_5_0() {
        assert!(check(&metadata, &stream, &json).is_err());
        metadata.apply(&migration).unwrap();
    }
    assert!(check(&metadata, &stream, &json).is_ok());
}
