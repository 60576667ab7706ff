//! Tests of several sets of files in one broker.

use std::sync::Arc;

use super::*;

const OWNERS: [FileOwner; 2] = [FileOwner::Broker, FileOwner::Client];

fn name(text: &str) -> SetName {
    SetName::try_from(text.to_owned()).unwrap()
}

fn with_queues(queues: &[&str], policies: &[(i64, Value)]) -> DesiredState {
    let queues = Vec::from_iter(queues.iter().map(|name| json!({"name": name})));
    files(json!({"queues": queues}), policies)
}

fn named(text: &str, state: DesiredState) -> DesiredState {
    with(state, |objects| objects.name = Some(name(text)))
}

fn in_file(file: &str, state: DesiredState) -> DesiredState {
    with(state, |objects| {
        objects.surroundings.file_names = [file.into()].into()
    })
}

fn policies(metadata: &Metadata) -> Vec<&str> {
    let vhost = metadata.vhost(&"v".into()).unwrap();
    let all = vhost.policies(crate::policy::PolicyScope::User).iter();
    let mut names = Vec::from_iter(all.map(|policy| &*policy.name));
    names.sort_unstable();
    names
}

fn limit(priority: i64) -> (i64, Value) {
    (priority, json!({"max-length": 9}))
}

#[test]
fn a_set_prunes_only_its_own_objects_in_a_shared_vhost() {
    for owner in OWNERS {
        let mut metadata = broker();
        apply_as(
            &mut metadata,
            &named("a", with_queues(&["a"], &[limit(1)])),
            owner,
        );
        apply_as(
            &mut metadata,
            &named("b", with_queues(&["b"], &[limit(2)])),
            owner,
        );
        apply_as(&mut metadata, &with_queues(&["c"], &[limit(3)]), owner);
        assert_eq!(policies(&metadata), ["p1", "p2", "p3"]);
        apply_as(&mut metadata, &with_queues(&[], &[]), owner);
        let nothing = with(with_queues(&[], &[]), |objects| {
            objects.definitions.vhosts = None
        });
        apply_as(&mut metadata, &named("a", nothing), owner);
        assert_eq!(
            (queues(&metadata), policies(&metadata)),
            (vec!["b"], vec!["p2"])
        );
    }
}

#[test]
fn a_second_definition_is_an_error_until_the_object_is_moved_and_then_only_its_new_set_prunes_it() {
    for owner in OWNERS {
        let mut metadata = broker();
        let [first, mut second] = ["a", "b"].map(|set| named(set, with_queues(&["q"], &[])));
        apply_as(&mut metadata, &first, owner);
        let error = second.conflict(&metadata, owner).unwrap();
        assert!(
            error.contains("queue \"q\"") && error.contains("set 'a'"),
            "{error}"
        );
        second.objects.adopt_from.insert(name("a"));
        assert_eq!(second.conflict(&metadata, owner), None);
        apply_as(&mut metadata, &second, owner);
        assert!(
            first
                .conflict(&metadata, owner)
                .unwrap()
                .contains("set 'b'")
        );
        let emptied = named("a", with_queues(&[], &[]));
        assert_eq!(emptied.plan(&metadata, owner, hash).unwrap().change, None);
        apply_as(&mut metadata, &named("b", with_queues(&[], &[])), owner);
        assert!(queues(&metadata).is_empty());
    }
}

#[test]
fn what_a_set_beside_it_wants_or_may_want_is_not_pruned() {
    let full = |set| named(set, with_queues(&["q"], &[limit(1)]));
    let valid = Surroundings {
        wanted: Arc::new(full("b").named_objects()),
        ..Surroundings::default()
    };
    let words = words_of("vhosts: {v: {queus: [{name: q}], policies: [{name: 'p1'");
    let faulty = Surroundings {
        faulty_words: Arc::new(words.map(Box::from).collect()),
        ..Surroundings::default()
    };
    for surroundings in [valid, faulty] {
        let mut metadata = broker();
        apply(
            &mut metadata,
            &named("a", with_queues(&["q", "r"], &[limit(1)])),
        );
        let emptied = with(with_queues(&[], &[]), |objects| {
            objects.surroundings = surroundings
        });
        apply(&mut metadata, &named("a", emptied));
        assert_eq!(
            (queues(&metadata), policies(&metadata)),
            (vec!["q"], vec!["p1"])
        );
        assert_eq!(full("b").conflict(&metadata, FileOwner::Broker), None);
        assert_eq!(plan(&metadata, &full("b")).adopted, 2);
    }
}

#[test]
fn the_brokers_files_win_against_a_clients() {
    let mut metadata = broker();
    let of_client = named("a", with_queues(&["q"], &[]));
    apply_as(&mut metadata, &of_client, FileOwner::Client);
    let of_broker = with_queues(&["q"], &[]);
    assert_eq!(of_broker.conflict(&metadata, FileOwner::Broker), None);
    apply(&mut metadata, &of_broker);
    assert!(of_client.conflict(&metadata, FileOwner::Client).is_some());
    assert_eq!(of_broker.conflict(&metadata, FileOwner::Client), None);
}

#[test]
fn files_without_a_name_need_consent_to_prune_a_user_or_what_another_file_has_defined() {
    let mut metadata = broker();
    let state = files(
        json!({"users": [{"name": "u", "tags": []}], "queues": [{"name": "q"}]}),
        &[],
    );
    apply_as(&mut metadata, &in_file("a.yaml", state), FileOwner::Client);
    for (file, expected) in [("a.yaml", &["u"][..]), ("b.yaml", &["q", "u"][..])] {
        let state = in_file(file, files(json!({"users": []}), &[]));
        let found = state.plan(&metadata, FileOwner::Client, hash).unwrap();
        let names = Vec::from_iter(found.doubtful.iter().map(|note| &*note.object.name));
        assert_eq!(names, expected);
    }
}

#[test]
fn a_file_that_gets_a_name_keeps_its_objects() {
    let mut metadata = broker();
    let state = || with_queues(&["q"], &[]);
    apply_as(
        &mut metadata,
        &in_file("a.yaml", state()),
        FileOwner::Client,
    );
    let conflict = |file| named("a", in_file(file, state())).conflict(&metadata, FileOwner::Client);
    assert!(conflict("b.yaml").unwrap().contains("`adopt: true`"));
    assert_eq!(conflict("a.yaml"), None);
    apply_as(
        &mut metadata,
        &named("a", in_file("a.yaml", state())),
        FileOwner::Client,
    );
    let unnamed = in_file("a.yaml", with_queues(&[], &[]));
    assert_eq!(
        unnamed
            .plan(&metadata, FileOwner::Client, hash)
            .unwrap()
            .change,
        None
    );
    apply_as(
        &mut metadata,
        &named("a", with_queues(&[], &[])),
        FileOwner::Client,
    );
    assert!(queues(&metadata).is_empty());
}

#[test]
fn a_removed_entry_is_reported_until_its_object_is_gone_or_external() {
    for owner in OWNERS {
        let mut metadata = broker();
        by_client(&mut metadata, json!({"queues": [{"name": "q"}]}));
        apply_as(&mut metadata, &with_queues(&["q"], &[]), owner);
        let mut emptied = with_queues(&[], &[]);
        apply_as(&mut metadata, &emptied, owner);
        let kept = emptied.plan(&metadata, owner, hash).unwrap().kept;
        assert!(
            kept.len() == 1 && kept[0].reason.contains("existed before"),
            "{kept:?}"
        );
        emptied.objects.external = vec![FileObject::Queue("v".into(), "q".into())];
        apply_as(&mut metadata, &emptied, owner);
        assert_eq!(
            with_queues(&[], &[])
                .plan(&metadata, owner, hash)
                .unwrap()
                .kept,
            []
        );
    }
}

#[test]
fn a_renamed_vhost_is_reported_to_its_own_file_only() {
    let mut metadata = broker();
    apply_as(
        &mut metadata,
        &in_file("a.yaml", with_queues(&["q"], &[])),
        FileOwner::Client,
    );
    for (file, expected) in [("a.yaml", 2), ("b.yaml", 0)] {
        let state = json!({"objects": {"prune": true, "definitions": {"vhosts": [{"name": "w"}]}}});
        let state = in_file(file, serde_json::from_value(state).unwrap());
        let found = state.plan(&metadata, FileOwner::Client, hash).unwrap();
        assert_eq!(found.kept.len(), expected);
        assert_eq!(queues(&found.after), ["q"]);
    }
}
