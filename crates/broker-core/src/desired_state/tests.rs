//! Tests of planning, pruning and consequences, on files that are given as JSON.

use serde_json::{Value, json};

use super::*;
use crate::consequences::{self, Effect, Limit};
use crate::metadata::{FileOwner, Metadata, MetadataChange, MetadataEvent, UserRecord};
use crate::queue::QueueCounts;

fn hash(_: Option<&UserRecord>, password: &str) -> (Box<str>, Box<str>) {
    (format!("hash of {password}").into(), "plain".into())
}

fn broker() -> Metadata {
    let mut metadata = Metadata::default();
    for change in metadata.due_upgrades() {
        metadata.apply(&change).unwrap();
    }
    metadata
}

/// Returns files with the vhost `v`, these definitions and these policies for all queues.
fn files(mut definitions: Value, policies: &[(i64, Value)]) -> DesiredState {
    for list in definitions.as_object_mut().unwrap().values_mut() {
        list.as_array_mut()
            .unwrap()
            .iter_mut()
            .for_each(|entry| entry["vhost"] = json!("v"));
    }
    definitions["vhosts"] = json!([{"name": "v"}]);
    let policies = policies.iter().map(|(priority, definition)| {
        let form = json!({"name": format!("p{priority}"), "pattern": "^q", "priority": priority, "definition": definition});
        json!({"vhost": "v", "scope": "user", "policy": form})
    });
    let state = json!({"policies": Vec::from_iter(policies), "objects": {"definitions": definitions, "prune": true}});
    serde_json::from_value(state).unwrap()
}

fn topology() -> Value {
    json!({
        "exchanges": [{"name": "x", "type": "fanout"}],
        "queues": [{"name": "q"}, {"name": "r"}],
        "bindings": [{"source": "x", "destination": "q", "destination_type": "queue", "arguments": {"b": 1, "a": 2}}],
    })
}

fn plan(metadata: &Metadata, state: &DesiredState) -> FilePlan {
    state.plan(metadata, FileOwner::Broker, hash).unwrap()
}

/// Applies the files through the log's format, and continues from a checkpoint.
fn apply_as(metadata: &mut Metadata, state: &DesiredState, owner: FileOwner) -> Vec<MetadataEvent> {
    let change = state.plan(metadata, owner, hash).unwrap().change.unwrap();
    let logged: MetadataChange =
        serde_json::from_str(&serde_json::to_string(&change).unwrap()).unwrap();
    let events = metadata.apply(&logged).unwrap().events;
    *metadata = serde_json::from_str(&serde_json::to_string(metadata).unwrap()).unwrap();
    assert_eq!(state.plan(metadata, owner, hash).unwrap().change, None);
    events
}

fn apply(metadata: &mut Metadata, state: &DesiredState) {
    apply_as(metadata, state, FileOwner::Broker);
}

fn by_client(metadata: &mut Metadata, definitions: Value) {
    let state = files(definitions, &[]);
    for change in state
        .objects
        .unwrap()
        .definitions
        .changes(metadata)
        .unwrap()
    {
        metadata.apply(&change).unwrap();
    }
}

fn queues(metadata: &Metadata) -> Vec<&str> {
    let mut names = Vec::from_iter(metadata.queues().map(|own| own.name.as_str()));
    names.sort_unstable();
    names
}

#[test]
fn only_objects_that_the_files_created_are_pruned() {
    let mut metadata = broker();
    by_client(
        &mut metadata,
        json!({"queues": [{"name": "r"}, {"name": "other"}]}),
    );
    apply(&mut metadata, &files(topology(), &[]));
    apply(&mut metadata, &files(json!({}), &[]));
    assert_eq!(queues(&metadata), ["other", "r"]);
    assert_eq!(
        (
            metadata.binding_count(),
            metadata.file_objects(FileOwner::Broker).count()
        ),
        (0, 0)
    );
}

#[test]
fn a_queue_that_a_client_declared_again_is_the_clients() {
    let mut metadata = broker();
    apply(
        &mut metadata,
        &files(json!({"queues": [{"name": "q"}]}), &[]),
    );
    let delete = json!({"change": "delete_queue", "vhost": "v", "queue": "q"});
    metadata
        .apply(&serde_json::from_value(delete).unwrap())
        .unwrap();
    by_client(&mut metadata, json!({"queues": [{"name": "q"}]}));
    assert_eq!(plan(&metadata, &files(json!({}), &[])).change, None);
}

#[test]
fn what_a_client_has_bound_is_kept_and_reported() {
    let mut metadata = broker();
    apply(&mut metadata, &files(topology(), &[]));
    by_client(
        &mut metadata,
        json!({"bindings": [{"source": "x", "destination": "r", "destination_type": "queue"}]}),
    );
    let mut nothing = files(json!({}), &[]);
    nothing.objects.as_mut().unwrap().definitions.vhosts = None;
    let kept = Vec::from_iter(
        plan(&metadata, &nothing)
            .kept
            .into_iter()
            .map(|note| note.object.name),
    );
    assert_eq!(kept, ["r", "x", "v"]);
    apply(&mut metadata, &nothing);
    assert_eq!(
        (queues(&metadata), metadata.binding_count()),
        (vec!["r"], 1)
    );
}

#[test]
fn without_pruning_and_with_other_arguments_a_queue_is_only_reported() {
    let mut metadata = broker();
    apply(
        &mut metadata,
        &files(json!({"queues": [{"name": "q"}, {"name": "r"}]}), &[]),
    );
    let mut state = files(
        json!({"queues": [{"name": "q", "arguments": {"x-queue-type": "quorum"}}]}),
        &[],
    );
    state.objects.as_mut().unwrap().prune = false;
    let found = plan(&metadata, &state);
    assert_eq!(found.change, None);
    assert_eq!(
        Vec::from_iter(found.kept.into_iter().map(|note| note.object.name)),
        ["r", "q"]
    );
}

#[test]
fn a_change_applies_whole_or_not_at_all_and_only_once() {
    let mut metadata = broker();
    let change = plan(
        &metadata,
        &files(topology(), &[(0, json!({"max-length": 1}))]),
    )
    .change
    .unwrap();
    let mut conflicting = metadata.clone();
    by_client(
        &mut conflicting,
        json!({"queues": [{"name": "r", "arguments": {"x-max-length": 5}}]}),
    );
    let before = conflicting.snapshot();
    assert!(conflicting.apply(&change).is_err());
    assert_eq!(conflicting.snapshot(), before);

    metadata.apply(&change).unwrap();
    apply(&mut metadata, &files(json!({}), &[]));
    assert!(metadata.apply(&change).unwrap().is_empty());
    assert!(Metadata::default().apply(&change).is_err());
}

#[test]
fn a_queue_never_gets_the_limit_of_a_policy_that_the_same_change_outranks() {
    let mut metadata = broker();
    by_client(&mut metadata, json!({"queues": [{"name": "q"}]}));
    let state = files(
        json!({}),
        &[
            (0, json!({"max-length": 1})),
            (9, json!({"max-length": 900})),
        ],
    );
    let limits = apply_as(&mut metadata, &state, FileOwner::Client)
        .into_iter()
        .filter_map(|event| match event {
            MetadataEvent::QueueReconfigured { record } => record.settings.max_length,
            _ => None,
        });
    assert_eq!(Vec::from_iter(limits), [900]);
}

#[test]
fn a_changed_password_is_listed_without_its_value_and_a_missing_one_is_kept() {
    let mut metadata = broker();
    let with_password = |password: Option<&str>| {
        let mut state = files(json!({"users": [{"name": "u", "tags": []}]}), &[]);
        let passwords = password.map(|own| (UserName::new("u"), Password(own.to_owned())));
        state.objects.as_mut().unwrap().passwords.extend(passwords);
        state
    };
    apply(&mut metadata, &with_password(Some("first")));
    assert_eq!(plan(&metadata, &with_password(None)).change, None);
    let listed = format!(
        "{:?}",
        plan(&metadata, &with_password(Some("second"))).objects
    );
    assert!(
        listed.contains("password") && !listed.contains("hash of"),
        "{listed}"
    );
}

/// Returns the effects on `q`, which has 10 messages of 100 bytes, and whether each is a loss.
fn effects(from: Value, to: Value, consumers: Option<u64>) -> Vec<(Effect, bool)> {
    let mut metadata = broker();
    apply(&mut metadata, &files(topology(), &[(0, from)]));
    let after = plan(&metadata, &files(topology(), &[(0, to)])).after;
    let counts = consumers.map(|consumers| QueueCounts {
        ready: 10,
        ready_bytes: 1_000,
        consumers,
        ..QueueCounts::default()
    });
    let found = consequences::between(&metadata, &after, |_| counts);
    Vec::from_iter(
        found
            .into_iter()
            .map(|own| (own.effect.clone(), own.loss().is_some())),
    )
}

fn limit(key: &str, value: u64) -> Limit {
    Limit {
        key: key.into(),
        value,
    }
}

#[test]
fn a_lower_limit_is_a_loss_unless_its_messages_reach_another_queue() {
    let over = |key, value, removed, is_dead_lettered: bool| {
        vec![(
            Effect::OverLimit {
                limit: limit(key, value),
                removed,
                is_dead_lettered,
            },
            !is_dead_lettered,
        )]
    };
    let of = |to| effects(json!({"max-length": 50}), to, Some(0));
    assert_eq!(
        of(json!({"max-length": 4})),
        over("max-length", 4, Some(6), false)
    );
    assert_eq!(
        of(json!({"max-length-bytes": 250})),
        over("max-length-bytes", 250, Some(8), false)
    );
    assert_eq!(of(json!({"max-length": 10})), []);
    assert_eq!(
        of(json!({"max-length": 4, "overflow": "reject-publish"})),
        []
    );
    for (exchange, key, is_kept) in [
        ("", "r", true),
        ("", "q", false),
        ("", "typo", false),
        ("x", "r", false),
    ] {
        let to = json!({"max-length": 4, "dead-letter-exchange": exchange, "dead-letter-routing-key": key});
        assert_eq!(
            of(to),
            over("max-length", 4, Some(6), is_kept),
            "{exchange} {key}"
        );
    }
    let rejecting = json!({"max-length": 4, "overflow": "reject-publish"});
    assert_eq!(
        effects(rejecting.clone(), json!({"max-length": 4}), Some(0)),
        over("max-length", 4, Some(6), false)
    );
    assert_eq!(
        effects(rejecting, json!({"max-length": 99}), None),
        over("max-length", 99, None, false)
    );
}

#[test]
fn an_expiry_is_a_loss_only_without_consumers() {
    let from = json!({"dead-letter-exchange": "x"});
    for (consumers, is_in_use) in [(0, false), (1, true)] {
        let expires = Effect::Expires {
            limit: limit("expires", 7),
            is_in_use,
        };
        let found = effects(from.clone(), json!({"expires": 7}), Some(consumers));
        assert_eq!(
            found,
            [
                (expires, !is_in_use),
                (Effect::LosesDeadLetterExchange, false)
            ]
        );
    }
}

#[test]
fn a_limit_below_the_unacknowledged_messages_is_a_loss() {
    let mut metadata = broker();
    apply(&mut metadata, &files(topology(), &[]));
    let counts = QueueCounts {
        unacked: 100,
        unacked_bytes: 100,
        consumers: 1,
        ..QueueCounts::default()
    };
    for key in ["max-length", "max-length-bytes"] {
        let after = plan(&metadata, &files(topology(), &[(0, json!({key: 10}))])).after;
        let found = consequences::between(&metadata, &after, |_| Some(counts));
        let expected = Effect::OverLimit {
            limit: limit(key, 10),
            removed: Some(90),
            is_dead_lettered: false,
        };
        assert_eq!(found[0].effect, expected);
        assert!(found[0].loss().is_some());
    }
}

#[test]
fn a_change_that_prunes_empty_queues_is_void_as_a_whole_after_its_round() {
    let mut metadata = broker();
    apply(
        &mut metadata,
        &files(json!({"queues": [{"name": "q"}]}), &[]),
    );
    let renamed = files(json!({"queues": [{"name": "r"}]}), &[]);
    let Some(MetadataChange::ApplyFiles(mut changes)) = plan(&metadata, &renamed).change else {
        panic!("the files change queues");
    };
    let ended = metadata.deletion_round();
    let step = crate::metadata::EpochChange::NextDeletionRound;
    metadata
        .apply(&MetadataChange::ChangeEpochs { step })
        .unwrap();
    for (round, queue) in [(ended, "q"), (ended + 1, "r")] {
        changes.deletion_round = Some(round);
        metadata
            .apply(&MetadataChange::ApplyFiles(changes.clone()))
            .unwrap();
        assert_eq!(queues(&metadata), [queue]);
    }
}
