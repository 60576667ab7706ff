//! The steps and the plan of a conversion from a classic queue to a quorum queue.

use amqp::{Table, Value};
use serde_json::json;

use super::additive_policies::{queue, with_queue};
use super::queue_arguments::declaration;
use crate::consequences::{ConversionPlan, Proposal, QueueContents};
use crate::metadata::{
    ConversionPhase, ConversionStep, Destination, Metadata, MetadataChange, MetadataOutcome,
    QueueDeleteReason, QueueId,
};
use crate::names::{QueueName, VhostName};
use crate::refusal::Refusal;
use crate::router::{RouteRequest, RouteResult};
use crate::settings::QueueKind;

fn apply_json(metadata: &mut Metadata, change: &serde_json::Value) {
    let change: MetadataChange = serde_json::from_str(&change.to_string()).unwrap();
    metadata.apply(&change).unwrap();
}

/// Takes a step as it is read from the log.
fn take(metadata: &mut Metadata, step: ConversionStep) -> MetadataOutcome {
    let stored = serde_json::to_string(&MetadataChange::ConvertQueues { step }).unwrap();
    let change: MetadataChange = serde_json::from_str(&stored).unwrap();
    metadata.apply(&change).unwrap()
}

fn restored(metadata: &Metadata) -> Metadata {
    let stored = serde_json::to_string(metadata).unwrap();
    Metadata::restore(serde_json::from_str(&stored).unwrap()).unwrap()
}

fn plan(metadata: &Metadata) -> ConversionPlan {
    ConversionPlan::new(metadata, &VhostName::new("/"), &[QueueName::new("q")])
}

/// Takes the queue `q` up to its seal. Returns its id and that of its copy.
fn seal(metadata: &mut Metadata) -> (QueueId, QueueId) {
    let source = queue(metadata).id;
    let request = plan(metadata).change().unwrap();
    metadata.apply(&request).unwrap();
    take(metadata, ConversionStep::Begin { source, group: 0 });
    let copy = metadata.conversion_of(source).unwrap().copy_id().unwrap();
    let phase = ConversionPhase::Sealed;
    take(
        metadata,
        ConversionStep::Enter {
            source,
            copy,
            phase,
        },
    );
    (source, copy)
}

#[test]
fn the_switch_keeps_the_name_and_accepts_the_earlier_declaration() {
    let arguments = Table::from_iter([("x-max-priority", 5_i64), ("x-message-ttl", 7)]);
    let mut metadata = with_queue("classic", arguments.clone());
    let (source, copy) = seal(&mut metadata);
    let mut metadata = restored(&metadata);
    assert!(queue(&metadata).settings.paused && metadata.queue_count() == 1);
    let hidden = metadata.queue_or_copy(copy).unwrap();
    assert_eq!(hidden.settings.message_ttl_ms, None);

    take(&mut metadata, ConversionStep::Switch { source, copy });
    let metadata = restored(&metadata);
    let record = queue(&metadata);
    assert_eq!((record.id, record.kind), (copy, QueueKind::Quorum));
    assert_eq!(record.settings.message_ttl_ms, Some(7));
    assert!(!record.settings.paused && !record.arguments.contains_key("x-max-priority"));
    assert_eq!(metadata.converted_id(source), Some(copy));
    assert_eq!(metadata.conversions().count(), 0);
    metadata.check(&declaration("classic", arguments)).unwrap();
    assert!(
        metadata
            .check(&declaration("classic", Table::new()))
            .is_err()
    );
}

#[test]
fn a_switch_is_void_after_its_attempt_has_ended() {
    let mut metadata = with_queue("classic", Table::new());
    let (source, copy) = seal(&mut metadata);
    let undo = ConversionStep::Undo {
        source,
        copy: Some(copy),
        failure: None,
    };
    take(&mut metadata, undo);
    assert!(!queue(&metadata).settings.paused);
    assert!(take(&mut metadata, ConversionStep::Switch { source, copy }).is_empty());
    let (_, next) = seal(&mut metadata);
    assert_ne!(next, copy);
    assert!(take(&mut metadata, ConversionStep::Switch { source, copy }).is_empty());
    assert_eq!(queue(&metadata).kind, QueueKind::Classic);

    let (queue, why) = (source, QueueDeleteReason::Deleted);
    let removal = MetadataChange::RemoveQueue { queue, why };
    metadata.apply(&removal).unwrap();
    assert_eq!(metadata.conversion_copies().count(), 0);
    assert_eq!(metadata.conversions().count(), 0);
}

#[test]
fn every_key_of_a_consistent_hash_exchange_keeps_its_queue() {
    let (mut metadata, vhost) = (with_queue("classic", Table::new()), VhostName::new("/"));
    let MetadataChange::DeclareQueue(mut other) = declaration("classic", Table::new()) else {
        unreachable!("it is a declaration");
    };
    other.queue = QueueName::new("r");
    let exchange = MetadataChange::DeclareExchange {
        vhost: vhost.clone(),
        exchange: "hash".into(),
        exchange_type: "x-consistent-hash".into(),
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::new(),
    };
    let bind = |name: &str| MetadataChange::Bind {
        vhost: vhost.clone(),
        source: "hash".into(),
        destination: Destination::Queue(QueueName::new(name)),
        key: "1".into(),
        arguments: Table::new(),
        connection: None,
    };
    for change in [
        MetadataChange::DeclareQueue(other),
        exchange,
        bind("q"),
        bind("r"),
    ] {
        metadata.apply(&change).unwrap();
    }
    let names = |metadata: &Metadata| {
        Vec::from_iter((0..50_u8).map(|key| {
            let (key, headers, mut routed) = ([key], Table::new(), RouteResult::default());
            let request = RouteRequest::publish("hash", &key, &headers);
            let found = metadata.vhost(&vhost).unwrap();
            found.route(&request, &mut routed).unwrap();
            metadata.queue_by_id(routed.queues[0]).unwrap().name.clone()
        }))
    };
    let before = names(&metadata);
    assert!(before.contains(&QueueName::new("q")) && before.contains(&QueueName::new("r")));
    let (source, copy) = seal(&mut metadata);
    take(&mut metadata, ConversionStep::Switch { source, copy });
    assert_eq!(names(&metadata), before);
    assert_eq!(names(&restored(&metadata)), before);
}

#[test]
fn the_plan_names_the_differences_and_the_losses() {
    let mut metadata = with_queue("classic", Table::from_iter([("x-max-priority", 5_i64)]));
    let policy = json!({"name": "short", "pattern": "", "apply-to": "quorum_queues", "definition": {"max-length": 1}});
    let change = json!({"change": "set_policy", "vhost": "/", "scope": "user", "policy": policy});
    apply_json(&mut metadata, &change);
    let plan = plan(&metadata);
    let differences = plan.planned()[0].outcome.as_ref().unwrap();
    for expected in [
        "The policy 'short' begins to apply.",
        "Its delivery-limit changes from none to 20.",
        "Its max-length changes from none to 1.",
        "The argument x-max-priority is removed. Clients may still declare it.",
    ] {
        let is_listed = differences.iter().any(|found| found.text == expected);
        assert!(is_listed, "{expected} is not in {differences:?}");
    }
    assert_eq!(plan.queues(), [queue(&metadata).id]);
    let consequences = plan.consequences(&QueueContents::new());
    assert!(consequences[0].loss().is_some(), "{consequences:?}");
}

#[test]
fn what_cannot_be_converted_is_refused_with_the_reason() {
    let reason = |metadata: &Metadata| {
        let plan = plan(metadata);
        assert_eq!(plan.change(), None);
        plan.planned()[0].outcome.clone().unwrap_err()
    };
    let quorum = reason(&with_queue("quorum", Table::new())).to_string();
    assert!(quorum.contains("its type is quorum"), "{quorum}");
    let grouped = Table::from_iter([("x-group-header", Value::from("group"))]);
    let grouped = reason(&with_queue("classic", grouped)).to_string();
    assert!(grouped.contains("message groups"), "{grouped}");

    let vhost = json!({"change": "put_vhost", "vhost": "/", "record": {}});
    let (mut earlier, mut current) = (Metadata::default(), Metadata::with_all_features());
    let MetadataChange::DeclareQueue(mut wanted) = declaration("classic", Table::new()) else {
        unreachable!("it is a declaration");
    };
    wanted.auto_delete = true;
    for metadata in [&mut earlier, &mut current] {
        apply_json(metadata, &vhost);
        let change = MetadataChange::DeclareQueue(wanted.clone());
        metadata.apply(&change).unwrap();
    }
    assert!(reason(&current).to_string().contains("it is auto-delete"));
    assert!(matches!(
        reason(&earlier),
        Refusal::UpgradeUnfinished { .. }
    ));
}
