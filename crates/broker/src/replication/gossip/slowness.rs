//! Decides whether this node is *slow*: whether its disk or its links have been much slower than
//! those of most other nodes for some time.
//!
//! The decision depends only on the [`Latencies`] of each *round*, which `latency` runs once a
//! second.

use serde::{Deserialize, Serialize};

use crate::replication::lease::grant::LEASE_DURATION;

/// A latency is slow from this value on, if it is also [`SLOW_FACTOR`] times that of other nodes.
/// Healthy disks, and links between zones, stay far below it.
pub(super) const SLOW_MS_MIN: u64 = 100;
const SLOW_FACTOR: u64 = 5;
/// A latency is normal below this value, or below [`NORMAL_FACTOR`] times that of other nodes.
const NORMAL_MS_MAX: u64 = 50;
const NORMAL_FACTOR: u64 = 2;

/// The number of slow rounds that make a node slow.
const ONSET_ROUNDS: u32 = 10;
/// A round trip that outlasts a metadata lease counts as this many. No node has a lease while such a node leads.
const UNLEASED_ROUND_WEIGHT: u32 = 4;
/// The number of normal rounds after which it has recovered.
const RECOVERY_ROUNDS: u32 = 30;
/// A round that contradicts the others cancels this many of them.
const CONTRARY_ROUND_WEIGHT: u32 = 3;
/// Each relapse doubles the recovery, at most this many times, because a node may be slow only
/// while it leads.
const RECOVERY_DOUBLINGS_MAX: u32 = 5;
/// A node that becomes slow after this many healthy rounds has not relapsed.
const RELAPSE_ROUNDS: u32 = 3_600;

/// The part of a node that is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowPart {
    /// The syncs of its journal.
    Disk,
    /// Its round trips to the other nodes.
    Links,
}

/// Why a node counts as slow, with the figures of its last slow round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// What is slow.
    pub part: SlowPart,
    /// The latency of that part on this node, in milliseconds.
    pub own_ms: u64,
    /// The latency that most other nodes do not exceed, in milliseconds.
    pub others_ms: u64,
}

/// What a node has measured. A value is `None` if there was nothing to measure.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::replication) struct Latencies {
    /// The mean duration of its journal syncs.
    pub(super) sync_ms: Option<u64>,
    /// See [`majority_round_trip`].
    pub(super) round_trip_ms: Option<u64>,
}

impl Latencies {
    fn of(&self, part: SlowPart) -> Option<u64> {
        match part {
            SlowPart::Disk => self.sync_ms,
            SlowPart::Links => self.round_trip_ms,
        }
    }
}

impl Slowness {
    /// Returns as how many slow rounds this one counts.
    fn weight(&self) -> u32 {
        let outlasts_lease = u128::from(self.own_ms) >= LEASE_DURATION.as_millis();
        match self.part {
            SlowPart::Links if outlasts_lease => UNLEASED_ROUND_WEIGHT,
            _ => 1,
        }
    }

    /// Returns whether a node with these latencies is clearly faster, as far as they are known.
    pub(super) fn is_avoided_by(&self, other: &Latencies) -> bool {
        let other_ms = other.of(self.part);
        other_ms.is_none_or(|ms| ms.saturating_mul(SLOW_FACTOR) <= self.own_ms)
    }
}

/// Returns the time in which a node reaches a majority, itself included, given its round trip to
/// each other node. One slow peer therefore does not make it slow.
pub(super) fn majority_round_trip(mut round_trips_ms: Vec<u64>) -> Option<u64> {
    round_trips_ms.sort_unstable();
    let middle = round_trips_ms.len().checked_sub(1)? / 2;
    round_trips_ms.get(middle).copied()
}

/// The result of one round for one part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Normal,
    /// Between the two thresholds, which neither makes a node slow nor lets it recover.
    Elevated,
    Slow(Slowness),
}

/// Compares this node with the others. Returns `None` if the round allows no conclusion.
fn compare(part: SlowPart, own: &Latencies, others: &[Latencies]) -> Option<Level> {
    let own_ms = own.of(part)?;
    if own_ms < NORMAL_MS_MAX {
        return Some(Level::Normal);
    }
    let mut known: Vec<u64> = others.iter().filter_map(|other| other.of(part)).collect();
    known.sort_unstable();
    let others_ms = *known.get(known.len() / 2)?;
    let level = if own_ms < others_ms.saturating_mul(NORMAL_FACTOR) {
        Level::Normal
    } else if own_ms < others_ms.saturating_mul(SLOW_FACTOR).max(SLOW_MS_MIN) {
        Level::Elevated
    } else {
        Level::Slow(Slowness {
            part,
            own_ms,
            others_ms,
        })
    };
    Some(level)
}

/// What the rounds so far say about one part.
#[derive(Default)]
struct PartHistory {
    slowness: Option<Slowness>,
    /// The rounds that count towards the next change of `slowness`.
    progress: u32,
    /// Whether the last round with a conclusion was normal.
    was_normal: bool,
    /// How often the part has become slow without [`RELAPSE_ROUNDS`] in between.
    onsets: u32,
    healthy_rounds: u32,
}

impl PartHistory {
    fn record(&mut self, level: Option<Level>) {
        if let Some(level) = level {
            self.was_normal = level == Level::Normal;
        }
        if self.slowness.is_some() {
            self.record_while_slow(level);
        } else {
            self.record_while_healthy(level);
        }
    }

    fn record_while_healthy(&mut self, level: Option<Level>) {
        self.healthy_rounds = self.healthy_rounds.saturating_add(1);
        if self.healthy_rounds >= RELAPSE_ROUNDS {
            self.onsets = 0;
        }
        match level {
            Some(Level::Slow(slowness)) if self.progress + slowness.weight() >= ONSET_ROUNDS => {
                self.slowness = Some(slowness);
                self.onsets = self.onsets.saturating_add(1);
                self.progress = 0;
                self.healthy_rounds = 0;
            }
            Some(Level::Slow(slowness)) => self.progress += slowness.weight(),
            // A contrary round can outweigh all progress so far.
            Some(_) => self.progress = self.progress.saturating_sub(CONTRARY_ROUND_WEIGHT),
            None => {}
        }
    }

    /// An idle disk counts as what it was at its last sync.
    fn record_while_slow(&mut self, level: Option<Level>) {
        if let Some(Level::Slow(slowness)) = level {
            self.slowness = Some(slowness);
        }
        if self.was_normal {
            self.progress += 1;
        } else if level.is_some() {
            // A contrary round can outweigh all progress so far.
            self.progress = self.progress.saturating_sub(CONTRARY_ROUND_WEIGHT);
        }
        debug_assert!(self.onsets > 0, "a slow node has had an onset");
        let doublings = self.onsets.saturating_sub(1).min(RECOVERY_DOUBLINGS_MAX);
        if self.progress >= RECOVERY_ROUNDS << doublings {
            self.slowness = None;
            self.progress = 0;
        }
    }
}

/// Decides from successive rounds whether this node is slow.
#[derive(Default)]
pub(super) struct SlownessDetector {
    disk: PartHistory,
    links: PartHistory,
}

impl SlownessDetector {
    /// Records one round: this node's latencies, and the current ones of the other nodes.
    pub(super) fn record(&mut self, own: &Latencies, others: &[Latencies]) {
        self.disk.record(compare(SlowPart::Disk, own, others));
        self.links.record(compare(SlowPart::Links, own, others));
    }

    pub(super) fn slowness(&self) -> Option<Slowness> {
        self.disk.slowness.or(self.links.slowness)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Latencies = Latencies {
        sync_ms: None,
        round_trip_ms: Some(1),
    };

    fn disk(ms: u64) -> Latencies {
        Latencies {
            sync_ms: Some(ms),
            ..IDLE
        }
    }

    fn links(round_trips_ms: &[u64]) -> Latencies {
        Latencies {
            sync_ms: Some(1),
            round_trip_ms: majority_round_trip(round_trips_ms.to_vec()),
        }
    }

    /// Records equal rounds, and returns whether the first of the nodes is slow afterwards.
    fn run(detector: &mut SlownessDetector, rounds: u32, nodes: &[Latencies]) -> bool {
        for _ in 0..rounds {
            detector.record(&nodes[0], &nodes[1..]);
        }
        detector.slowness().is_some()
    }

    fn slowness_of_first(nodes: &[Latencies]) -> Option<Slowness> {
        let mut detector = SlownessDetector::default();
        run(&mut detector, 1_000, nodes);
        detector.slowness()
    }

    fn slow_detector() -> SlownessDetector {
        let mut detector = SlownessDetector::default();
        let nodes = [300, 1, 2].map(disk);
        assert!(!run(&mut detector, ONSET_ROUNDS - 1, &nodes));
        assert!(run(&mut detector, 1, &nodes));
        detector
    }

    #[test]
    fn a_disk_is_slow_if_it_is_far_slower_than_most_others() {
        let slowness = Slowness {
            part: SlowPart::Disk,
            own_ms: 300,
            others_ms: 2,
        };
        assert_eq!(slowness_of_first(&[300, 1, 2].map(disk)), Some(slowness));
        let two_of_five = [300, 400, 1, 1, 2].map(disk);
        assert_eq!(slowness_of_first(&two_of_five), Some(slowness));
        assert!(slowness.is_avoided_by(&disk(60)) && !slowness.is_avoided_by(&disk(61)));
    }

    #[test]
    fn links_that_are_too_slow_for_a_lease_are_noticed_in_three_rounds() {
        for (ms, rounds) in [(899, ONSET_ROUNDS), (900, 3)] {
            let mut detector = SlownessDetector::default();
            let nodes = [links(&[ms, ms]), links(&[1, ms]), links(&[1, ms])];
            assert!(!run(&mut detector, rounds - 1, &nodes), "{ms}");
            assert!(run(&mut detector, 1, &nodes), "{ms}");
        }
    }

    #[test]
    fn no_node_is_slow_without_a_large_difference_to_most_others() {
        for syncs_ms in [[300, 300, 300], [900, 200, 250], [300, 300, 1], [99, 1, 1]] {
            assert_eq!(slowness_of_first(&syncs_ms.map(disk)), None, "{syncs_ms:?}");
        }
        assert_eq!(slowness_of_first(&[disk(300), IDLE, IDLE]), None);
        assert_eq!(slowness_of_first(&[disk(300)]), None);
    }

    #[test]
    fn slow_links_count_only_against_the_node_that_has_no_fast_majority() {
        let (far, near) = (links(&[200, 210]), links(&[200, 1]));
        let part = slowness_of_first(&[far, near, near]).map(|slowness| slowness.part);
        assert_eq!(part, Some(SlowPart::Links));
        assert_eq!(slowness_of_first(&[near, far, near]), None);
        assert_eq!(slowness_of_first(&[far, far, far]), None);
        let (other_zone, same_zone) = (links(&[30, 30]), links(&[30, 1]));
        assert_eq!(slowness_of_first(&[other_zone, same_zone, same_zone]), None);
        assert_eq!(majority_round_trip(vec![200, 1, 210, 220]), Some(200));
    }

    #[test]
    fn short_periods_of_slowness_do_not_add_up() {
        let mut detector = SlownessDetector::default();
        for _ in 0..100 {
            assert!(!run(&mut detector, 5, &[2_000, 1, 1].map(disk)));
            assert!(!run(&mut detector, 2, &[1, 1, 1].map(disk)));
        }
    }

    #[test]
    fn a_node_stays_slow_while_it_is_idle_or_near_the_threshold() {
        let mut detector = slow_detector();
        assert!(run(&mut detector, 1_000, &[IDLE; 3]));
        assert!(run(&mut detector, 1_000, &[70, 1, 1].map(disk)));
        assert!(run(&mut detector, 1, &[1, 1, 1].map(disk)));
        assert!(!run(&mut detector, RECOVERY_ROUNDS, &[IDLE; 3]));
    }

    #[test]
    fn each_relapse_doubles_the_recovery() {
        let (slow, normal) = ([300, 1, 1].map(disk), [1, 1, 1].map(disk));
        let mut detector = slow_detector();
        for rounds in [30, 60, 120, 240, 480, 960, 960] {
            assert!(run(&mut detector, ONSET_ROUNDS, &slow));
            assert!(run(&mut detector, rounds - 1, &normal));
            assert!(!run(&mut detector, 1, &normal));
        }
        assert!(!run(&mut detector, RELAPSE_ROUNDS, &normal));
        assert!(run(&mut detector, ONSET_ROUNDS, &slow));
        assert!(!run(&mut detector, RECOVERY_ROUNDS, &normal));
    }
}
