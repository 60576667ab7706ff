//! Seeded runs of a cluster under faults; a failure names its seed, which `cargo run -p sluicemq-simulator`
//! takes.

use std::time::Duration;

use simulator::{Faults, run, run_churn, run_early_leader_crash, run_transfer};

/// Members that hear from a leader elect nobody else for so long, unless it lets them.
const LEASE: Duration = Duration::from_millis(800);

fn play(seeds: impl Iterator<Item = u64>, faults: Faults) {
    let (mut confirmed, mut crashes, mut cuts) = (0, 0, 0);
    for seed in seeds {
        match run(seed, faults) {
            Ok(outcome) => {
                confirmed += outcome.confirmed;
                crashes += outcome.crashes;
                cuts += outcome.cuts;
            }
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    // A model in which nothing happens would prove nothing.
    assert!(
        confirmed > 0 && crashes > 0 && cuts > 0,
        "{confirmed} confirmed, {crashes} crashes, {cuts} cuts"
    );
}

#[test]
fn three_members_keep_one_history_and_lose_nothing_confirmed() {
    play(1..121, Faults::default());
}

fn five_members() -> Faults {
    Faults {
        nodes: 5,
        steps: 100,
        ..Faults::default()
    }
}

#[test]
fn five_members_keep_one_history_and_lose_nothing_confirmed() {
    play(1000..1060, five_members());
}

/// A seed decides the faults, not the members' patience: it comes to this once in some dozens of runs.
#[test]
fn two_members_with_new_disks_that_voted_in_vain_follow_the_leader_of_the_others() {
    play(std::iter::repeat_n(1012, 100), five_members());
}

#[test]
fn members_may_be_further_apart_than_a_heartbeat() {
    play(
        1..31,
        Faults {
            distance_ms: 130,
            ..Faults::default()
        },
    );
}

#[test]
fn a_new_group_goes_on_when_its_first_leader_dies_at_once() {
    for seed in 1..61 {
        if let Err(violation) = run_early_leader_crash(seed) {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn a_leader_that_hands_over_is_not_waited_for() {
    for seed in 1..61 {
        match run_transfer(seed) {
            Ok(pause) => assert!(pause < LEASE / 2, "seed {seed}: {pause:?}"),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
}

#[test]
fn what_was_given_up_never_comes_behind_what_was_proposed_later() {
    let broken: Vec<_> = (1..101)
        .filter_map(|seed| Some((seed, run_churn(seed).err()?)))
        .collect();
    assert_eq!(broken, [], "seeds, and the rules that they break");
}

/// In these a stalled link brings entries and a snapshot at once.
#[test]
fn a_member_that_is_sent_a_state_while_it_applies_catches_up_and_lacks_nothing() {
    for seed in [1038, 1715, 2623, 2667] {
        play(seed..seed + 1, Faults::default());
    }
}
