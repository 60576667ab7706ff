//! Counts the work that one set of files causes among many.

use super::*;
use crate::consequences::new_warnings;
use crate::desired_state::planning_cache::WHOLE_PASSES;
use crate::pattern::{MATCHES_TRIED, PATTERNS_COMPILED};

const POLICIES_PER_SET: usize = 5;

/// Returns a set in which each queue has a policy of its own.
fn team(number: usize, limit: u32) -> DesiredState {
    let names = Vec::from_iter((0..POLICIES_PER_SET).map(|nth| format!("t{number}-{nth}")));
    let queue = |name: &String| json!({"name": format!("{name}.q")});
    let policy = |name: &String| {
        let form = json!({"name": name, "pattern": format!("^{name}[.]"), "definition": {"max-length": limit}});
        json!({"vhost": "v", "scope": "user", "policy": form})
    };
    let queues = Vec::from_iter(names.iter().map(queue));
    let mut state = files(json!({"queues": queues}), &[]);
    state.policies = serde_json::from_value(names.iter().map(policy).collect()).unwrap();
    state.objects.name = Some(SetName::try_from(format!("t{number}")).unwrap());
    state
}

/// Plans and applies a set, and returns the number of patterns that this has compiled.
fn compiled_by(metadata: &mut Metadata, state: &DesiredState) -> usize {
    PATTERNS_COMPILED.set(0);
    if let Some(change) = plan(metadata, state).change {
        metadata.apply(&change).unwrap();
    }
    PATTERNS_COMPILED.get()
}

fn with_teams(count: usize) -> Metadata {
    let mut metadata = broker();
    for number in 0..count {
        compiled_by(&mut metadata, &team(number, 1));
    }
    metadata
}

#[test]
fn a_set_compiles_only_its_new_patterns() {
    let [few, many] = [3, 30].map(|count| {
        let mut metadata = with_teams(count);
        assert_eq!(compiled_by(&mut metadata, &team(0, 1)), 0);
        let version = metadata.version();
        assert_eq!(compiled_by(&mut metadata, &team(0, 2)), 0);
        assert!(metadata.version() > version);
        compiled_by(&mut metadata, &team(count, 1))
    });
    assert!(few >= POLICIES_PER_SET);
    assert_eq!(few, many);
}

#[test]
fn warnings_compare_a_queue_only_with_the_policies_that_may_match_it() {
    let mut metadata = with_teams(30);
    let mut rival = team(0, 2);
    rival.policies.truncate(1);
    rival.policies[0].policy.name = "u".into();
    rival.objects.definitions.queues = None;
    rival.objects.name = Some(SetName::try_from("u".to_owned()).unwrap());
    let before = metadata.clone();
    compiled_by(&mut metadata, &rival);

    MATCHES_TRIED.set(0);
    let found = new_warnings(&before, &metadata, |_| false);
    let tried = MATCHES_TRIED.get();
    assert!((1..=POLICIES_PER_SET).contains(&tried), "{tried}");
    let texts = Vec::from_iter(found.iter().map(|warning| warning.sentence()));
    let is_tie = |text: &String| text.contains("has the same priority as 't0-0'");
    assert!(texts.iter().any(is_tie), "{texts:?}");
}

/// Plans a set as a reload does.
fn plan_with(metadata: &Metadata, state: &DesiredState, cache: &mut PlanningCache) -> FilePlan {
    let before = cache.copy_of(metadata);
    state
        .plan_among_sets(&before, FileOwner::Broker, hash, cache)
        .unwrap()
}

#[test]
fn unchanged_sets_share_the_work_on_the_whole_metadata() {
    for count in [3, 30] {
        let (metadata, mut cache) = (with_teams(count), PlanningCache::default());
        WHOLE_PASSES.set(0);
        MATCHES_TRIED.set(0);
        for number in 0..count {
            let state = team(number, 1);
            assert_eq!(plan_with(&metadata, &state, &mut cache).change, None);
            state.fingerprint(&metadata, &mut cache);
        }
        // These are two copies, and one pass over the queues.
        assert_eq!(WHOLE_PASSES.get(), 3);
        assert_eq!(MATCHES_TRIED.get(), 0);
    }
}

#[test]
fn shared_work_hides_no_change_and_no_displaced_policy() {
    let (mut metadata, mut cache) = (with_teams(3), PlanningCache::default());
    let (first, second, edited) = (team(0, 1), team(1, 1), team(1, 2));
    assert!(plan_with(&metadata, &first, &mut cache).kept.is_empty());
    let change = plan_with(&metadata, &edited, &mut cache).change;
    assert!(change.is_some());
    assert_eq!(change, plan(&metadata, &edited).change);
    assert_eq!(plan_with(&metadata, &second, &mut cache).change, None);
    let before = [&first, &second].map(|state| state.fingerprint(&metadata, &mut cache));

    let form = json!({"name": "rival", "pattern": "^t0-1", "priority": 9, "definition": {"max-length": 7}});
    let rival = MetadataChange::SetPolicy {
        vhost: "v".into(),
        scope: crate::policy::PolicyScope::User,
        policy: serde_json::from_value(form).unwrap(),
    };
    metadata.apply(&rival).unwrap();
    assert_ne!(first.fingerprint(&metadata, &mut cache), before[0]);
    assert_eq!(second.fingerprint(&metadata, &mut cache), before[1]);
    assert!(plan_with(&metadata, &second, &mut cache).kept.is_empty());
    let kept = plan_with(&metadata, &first, &mut cache).kept;
    assert_eq!(kept.len(), 1);
    let expected = "queue 't0-1.q' instead of the files' policy 't0-1'";
    assert!(kept[0].reason.contains(expected), "{}", kept[0]);
}
