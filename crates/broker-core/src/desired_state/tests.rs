//! Tests of planning, pruning and consent, on files that are given as JSON.

mod set_cost;
mod sets;
mod type_changes;

use serde_json::{Value, json};

use super::*;
use crate::metadata::{FileOwner, Metadata, MetadataChange, MetadataEvent, UserRecord};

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
    for change in state.objects.definitions.changes(metadata).unwrap() {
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
    nothing.objects.definitions.vhosts = None;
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
    state.objects.prune = false;
    let found = plan(&metadata, &state);
    assert!(found.changes_only_records());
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
    assert!(Metadata::default().judge_logged(&change, || 0).is_err());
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
        state.objects.passwords.extend(passwords);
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

fn with(mut state: DesiredState, change: impl FnOnce(&mut DesiredObjects)) -> DesiredState {
    change(&mut state.objects);
    state
}

#[test]
fn adopted_objects_are_pruned_like_created_ones() {
    let mut metadata = broker();
    by_client(&mut metadata, topology());
    by_client(&mut metadata, json!({"queues": [{"name": "other"}]}));
    let adopting = with(files(topology(), &[]), |own| own.adopt = true);
    let found = plan(&metadata, &adopting);
    assert_eq!((found.adopted, found.objects.len()), (5, 0));
    apply(&mut metadata, &adopting);
    apply(&mut metadata, &files(json!({}), &[]));
    assert_eq!(
        (queues(&metadata), metadata.binding_count()),
        (vec!["other"], 0)
    );
}

#[test]
fn a_binding_waits_for_its_external_exchange_which_is_never_pruned() {
    let mut definitions = topology();
    let exchanges = definitions.as_object_mut().unwrap().remove("exchanges");
    let state = with(files(definitions, &[]), |own| {
        own.external = vec![FileObject::Exchange("v".into(), "x".into())];
        own.adopt = true;
    });
    assert_eq!(state.check(|_| true), []);
    let mut metadata = broker();
    apply(&mut metadata, &state);
    assert_eq!(plan(&metadata, &state).waiting.len(), 1);
    by_client(&mut metadata, json!({"exchanges": exchanges}));
    apply(&mut metadata, &state);
    assert_eq!(
        (plan(&metadata, &state).kept.len(), metadata.binding_count()),
        (0, 1)
    );
    apply(&mut metadata, &files(json!({}), &[]));
    assert!(metadata.vhost(&"v".into()).unwrap().exchange("x").is_some());
}

#[test]
fn a_consent_is_spent_by_its_change_until_the_files_no_longer_have_it() {
    let consent = json!([{"vhost": "v", "kind": "queue", "name": "q", "cause": null}]);
    let state = |queues: Value, has_consent: bool| {
        with(files(json!({"queues": queues}), &[]), |own| {
            if has_consent {
                own.accepted_losses = serde_json::from_value(consent.clone()).unwrap();
            }
        })
    };
    let is_valid = |metadata: &Metadata| {
        let (valid, warnings) = state(json!([]), true).valid_consents(metadata, FileOwner::Broker);
        assert_eq!(valid.len() + warnings.len(), 1);
        warnings.is_empty()
    };
    let (mut metadata, q) = (broker(), || json!([{"name": "q"}]));
    apply(&mut metadata, &state(q(), true));
    assert!(is_valid(&metadata), "it may be given in advance");
    apply(&mut metadata, &state(json!([]), true));
    apply(&mut metadata, &state(q(), true));
    assert!(!is_valid(&metadata));
    assert_eq!(spent_consents(&metadata).len(), 1);
    apply(&mut metadata, &state(q(), false));
    assert!(is_valid(&metadata));
}

#[test]
fn files_without_the_keys_of_this_release_have_the_json_of_the_previous_one() {
    let consents = json!([
        {"vhost": "v", "kind": "queue", "name": "q", "cause": null},
        {"vhost": "v", "kind": "queue", "name": "q", "cause": {"key": "expires", "value": 5}},
    ]);
    let objects: DesiredObjects =
        serde_json::from_value(json!({"accepted_losses": consents})).unwrap();
    let written = json!(objects);
    assert_eq!(written["accepted_losses"], consents);
    assert_eq!(written.as_object().unwrap().len(), 4);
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
