//! Counts the work that one set of files causes among many.

use super::*;
use crate::consequences::new_warnings;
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
