//! Tests of entries that have the type `quorum` for an existing classic queue.

use serde_json::{Value, json};

use super::{apply, broker, files, hash, plan};
use crate::desired_state::DesiredState;
use crate::desired_state::PlanningCache;
use crate::metadata::{FileObject, FileOwner, Metadata};
use crate::names::{QueueName, VhostName};

fn with_queue(arguments: Value) -> DesiredState {
    files(
        json!({"queues": [{"name": "q", "arguments": arguments}]}),
        &[],
    )
}

fn existing(kind: &str) -> Metadata {
    let mut metadata = broker();
    apply(&mut metadata, &with_queue(json!({"x-queue-type": kind})));
    metadata
}

fn the_queue() -> Vec<FileObject> {
    vec![FileObject::Queue(VhostName::new("v"), QueueName::new("q"))]
}

#[test]
fn an_entry_that_does_not_ask_is_told_the_key() {
    let metadata = existing("classic");
    let mut state = with_queue(json!({"x-queue-type": "quorum"}));
    let found = plan(&metadata, &state);
    assert_eq!(found.change, None);
    assert!(found.kept[0].reason.contains("`change_type: true`"));
    state.objects.changeable_queues = the_queue();
    let error = state.plan(&metadata, FileOwner::Broker, hash).err();
    assert!(error.unwrap().to_string().contains("`change_type: true`"));
}

#[test]
fn a_conversion_is_requested_once_and_is_a_difference_while_it_lasts() {
    let mut metadata = existing("classic");
    let mut state = with_queue(json!({"x-queue-type": "quorum"}));
    state.objects.convertible_queues = the_queue();
    let (found, fingerprint) = (
        plan(&metadata, &state),
        state.fingerprint(&metadata, &mut PlanningCache::default()),
    );
    assert_eq!((found.objects.len(), found.kept.len()), (1, 0));
    assert_eq!(&*found.objects[0].fields[0].0, "x-queue-type");
    apply(&mut metadata, &state);
    assert_eq!(metadata.conversions().count(), 1);
    assert_ne!(
        state.fingerprint(&metadata, &mut PlanningCache::default()),
        fingerprint
    );
    let kept = plan(&metadata, &state).kept;
    assert!(kept[0].reason.contains("being converted"));
}

#[test]
fn other_arguments_change_first_or_are_reported() {
    let metadata = existing("classic");
    let mut state = with_queue(json!({"x-queue-type": "quorum", "x-max-length": 5}));
    state.objects.convertible_queues = the_queue();
    let kept = plan(&metadata, &state).kept;
    assert!(kept[0].reason.contains("`change_arguments: true`"));
    state.objects.changeable_queues = the_queue();
    let found = plan(&metadata, &state);
    assert_eq!((found.objects.len(), found.kept.len()), (1, 0));
    let fields = found.objects[0].fields.iter().map(|(name, ..)| &**name);
    assert_eq!(Vec::from_iter(fields), ["x-max-length", "x-queue-type"]);
}

#[test]
fn a_queue_that_cannot_be_converted_refuses_the_files() {
    let mut state = with_queue(json!({"x-queue-type": "quorum"}));
    state.objects.convertible_queues = the_queue();
    let planned = state.plan(&existing("stream"), FileOwner::Broker, hash);
    assert!(planned.is_err());
    assert_eq!(plan(&existing("quorum"), &state).change, None);
}
