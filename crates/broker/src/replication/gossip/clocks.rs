//! Keeps this node's clocks (`platform::clock`) in step with those of the other nodes.
//!
//! Each reply to a latency probe comes with readings of the sender's clocks.
//!
//! - The *wall time* is this node's system time, unless `clock_rule` finds that to be off. Then it is the
//!   majority's. An undecided verdict changes nothing.
//! - A starting node takes the *broker time* of a node that is *established*: one that has finished its own
//!   start. If there is none, it takes the latest time that a majority of all nodes has reached. Later it
//!   follows only a majority of established nodes, as it must after its virtual machine was paused.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Host;
use super::clock_rule::{Reading, Verdict, judge, reached_by_majority};
use super::latency::send_urgent;
use crate::base::clock::{self, JUMP_MS_MIN, READING_ERROR_MS};
use crate::replication::protocol::Wire;

/// How long a reading counts as current. A peer's clock can be set at any time.
const READING_AGE_MAX: Duration = Duration::from_secs(3);
/// A slower reply is ignored, because its error would make a wrong clock agree with the others.
const ROUND_TRIP_MS_MAX: u64 = 2_000;
/// How long starting nodes that disagree about the time wait for the others.
const DISAGREEMENT_WAIT: Duration = Duration::from_secs(2);
/// This node's broker time. All readings are relative to it.
const OWN_TIME: Reading = Reading {
    offset_ms: 0,
    error_ms: 0,
};

/// What a node's clocks showed when it answered a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReadings {
    pub(crate) system_ms: u64,
    pub(crate) time_ms: u64,
    pub(crate) is_established: bool,
}

/// The clocks of the other nodes, and the verdict on this node's.
#[derive(Default)]
pub(crate) struct ClockMonitor(Mutex<MonitorState>);

#[derive(Default)]
struct MonitorState {
    /// How far this node's system time is ahead of its broker time.
    system_ahead_ms: i64,
    peers: BTreeMap<NodeId, Peer>,
    /// The number of nodes, including this one.
    nodes: usize,
    /// How far the system time is ahead of the majority's, while it is off.
    ahead_ms: Option<i64>,
    is_established: bool,
    /// Since when the start has had a majority, and has waited only for the time.
    waiting_since: Option<Instant>,
}

struct Peer {
    system: Reading,
    time: Reading,
    is_established: bool,
    received_at: Instant,
}

impl ClockMonitor {
    /// If this node's clock is off, returns how far it is ahead. The value is negative if it is behind.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        self.0.lock().ahead_ms
    }

    /// Returns whether this node has the broker time of its cluster.
    pub(in crate::replication) fn is_established(&self) -> bool {
        self.0.lock().is_established
    }

    /// Lets a node that has reached a majority choose the time, if no other node is established.
    pub(in crate::replication) fn allow_choice(&self, host: &impl Host) {
        self.0.lock().waiting_since.get_or_insert_with(Instant::now);
        self.tick(host);
    }

    /// Judges the readings, and sets this node's clocks.
    pub(super) fn tick(&self, host: &impl Host) {
        let (peers, now) = (host.peers(), Instant::now());
        let mut state = self.0.lock();
        state
            .peers
            .retain(|node, peer| peers.contains(node) && now < peer.received_at + READING_AGE_MAX);
        state.nodes = peers.len() + 1;
        let (was_off, was_established) = (state.ahead_ms.is_some(), state.is_established);
        if let Some((ahead_ms, error_ms)) = state.judge_system_time(clock::system_ahead_ms()) {
            clock::follow_wall(ahead_ms, error_ms);
        }
        let step_ms = state.take_step(now);
        clock::step(step_ms);
        let ahead_ms = state.ahead_ms;
        drop(state);
        if step_ms.unsigned_abs() >= JUMP_MS_MIN {
            tracing::info!(
                step_ms,
                was_established,
                "this node has taken the time of its cluster"
            );
        }
        match (was_off, ahead_ms) {
            (false, Some(ahead_ms)) => tracing::warn!(
                ahead_ms,
                "this node's clock differs from those of most nodes; it uses theirs until it is corrected"
            ),
            (true, None) => tracing::info!("this node's clock no longer counts as wrong"),
            _ => {}
        }
    }

    /// Answers a latency probe.
    pub(super) fn on_probe(&self, host: &impl Host, from: NodeId, sent_ms: u64) {
        let system_ms = platform::clock::system_ms();
        let state = self.0.lock();
        let readings = ClockReadings {
            system_ms,
            time_ms: clock::now().0,
            is_established: state.is_established,
        };
        drop(state);
        send_urgent(host.links(), from, &Wire::Clocks { sent_ms, readings });
    }

    pub(super) fn on_readings(
        &self,
        host: &impl Host,
        from: NodeId,
        readings: ClockReadings,
        round_trip_ms: u64,
    ) {
        let ClockReadings {
            system_ms,
            time_ms,
            is_established,
        } = readings;
        // The broker time is read under the lock, so that no step comes in between.
        let mut state = self.0.lock();
        let read = |ms| to_reading(ms, round_trip_ms, clock::now().0);
        if let (Some(system), Some(time)) = (read(system_ms), read(time_ms)) {
            let received_at = Instant::now();
            state.peers.insert(
                from,
                Peer {
                    system,
                    time,
                    is_established,
                    received_at,
                },
            );
        }
        drop(state);
        self.tick(host);
    }
}

/// Converts a peer's time, which it read at some point of a round trip that ended at `now_ms`.
fn to_reading(peer_ms: u64, round_trip_ms: u64, now_ms: u64) -> Option<Reading> {
    if round_trip_ms > ROUND_TRIP_MS_MAX {
        return None;
    }
    let error_ms = round_trip_ms.div_ceil(2);
    let middle_ms = now_ms.saturating_sub(error_ms);
    let offset_ms = i64::try_from(i128::from(peer_ms) - i128::from(middle_ms)).ok()?;
    Some(Reading {
        offset_ms,
        error_ms,
    })
}

/// Of two middle readings it returns the earlier one, so that a wrong clock expires nothing.
fn lower_median(mut readings: Vec<Reading>) -> Option<Reading> {
    readings.sort_unstable_by_key(|reading| reading.offset_ms);
    readings.get(readings.len().checked_sub(1)? / 2).copied()
}

impl MonitorState {
    /// Returns how far the wall time is ahead of the broker time, and the error of that, if it is known.
    fn judge_system_time(&mut self, system_ahead_ms: i64) -> Option<(i64, u64)> {
        let before_ms = std::mem::replace(&mut self.system_ahead_ms, system_ahead_ms);
        if before_ms.abs_diff(system_ahead_ms) >= JUMP_MS_MIN {
            // The other clocks may have been set together with this one.
            self.peers.clear();
        }
        let system = Reading {
            offset_ms: system_ahead_ms,
            error_ms: 0,
        };
        let all = Vec::from_iter(self.peers.values().map(|peer| peer.system).chain([system]));
        match judge(system, &all, self.nodes) {
            Verdict::Accepted => {
                self.ahead_ms = None;
                Some((system_ahead_ms, READING_ERROR_MS))
            }
            Verdict::Off { ahead_ms } => {
                self.ahead_ms = Some(ahead_ms);
                let error_ms = all
                    .iter()
                    .map(|reading| reading.error_ms)
                    .max()
                    .unwrap_or(0);
                Some((
                    system_ahead_ms.saturating_sub(ahead_ms),
                    error_ms + READING_ERROR_MS,
                ))
            }
            Verdict::Undecided => None,
        }
    }

    /// Returns the step that the broker time must make now, and moves the readings by it.
    fn take_step(&mut self, now: Instant) -> i64 {
        let established = self.peers.values().filter(|peer| peer.is_established);
        let mut established = Vec::from_iter(established.map(|peer| peer.time));
        let step_ms = if self.is_established {
            established.push(OWN_TIME);
            match judge(OWN_TIME, &established, self.nodes) {
                Verdict::Off { ahead_ms } => ahead_ms.saturating_neg(),
                Verdict::Accepted | Verdict::Undecided => 0,
            }
        } else {
            let chosen = lower_median(established).or_else(|| self.choose_first_time(now));
            self.is_established = chosen.is_some();
            let differs =
                |time: &Reading| time.offset_ms.unsigned_abs() > time.error_ms + READING_ERROR_MS;
            chosen.filter(differs).map_or(0, |time| time.offset_ms)
        };
        self.system_ahead_ms = self.system_ahead_ms.saturating_sub(step_ms);
        for peer in self.peers.values_mut() {
            for reading in [&mut peer.time, &mut peer.system] {
                reading.offset_ms = reading.offset_ms.saturating_sub(step_ms);
            }
        }
        step_ms
    }

    /// Returns the time with which a cluster goes on whose nodes are all starting.
    fn choose_first_time(&self, now: Instant) -> Option<Reading> {
        let all = Vec::from_iter(self.peers.values().map(|peer| peer.time).chain([OWN_TIME]));
        let is_agreed =
            all.len() > self.nodes / 2 && all.iter().all(|time| time.agrees_with(OWN_TIME));
        let has_waited = now >= self.waiting_since? + DISAGREEMENT_WAIT;
        (is_agreed || all.len() == self.nodes || has_waited)
            .then(|| reached_by_majority(all, self.nodes))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// Returns node 1 of three, with the clocks of some other nodes.
    fn with_peers(offsets_ms: &[i64], are_established: bool) -> MonitorState {
        let peers = (2..).zip(offsets_ms).map(|(node, &offset_ms)| {
            let system = Reading {
                offset_ms,
                error_ms: 1,
            };
            let (time, received_at) = (system, Instant::now());
            (
                NodeId(node),
                Peer {
                    system,
                    time,
                    is_established: are_established,
                    received_at,
                },
            )
        });
        MonitorState {
            peers: peers.collect(),
            nodes: 3,
            ..MonitorState::default()
        }
    }

    #[test]
    fn a_system_clock_that_is_off_yields_to_the_majority_until_it_agrees() {
        let mut state = with_peers(&[MINUTE, MINUTE], true);
        assert_eq!(state.judge_system_time(0).map(|wall| wall.0), Some(MINUTE));
        assert_eq!(state.ahead_ms, Some(-MINUTE));
        state.peers.pop_last();
        assert_eq!(state.judge_system_time(0), None);
        assert_eq!(state.ahead_ms, Some(-MINUTE));
        state.peers = with_peers(&[0], true).peers;
        assert_eq!(state.judge_system_time(0).map(|wall| wall.0), Some(0));
        assert_eq!(state.ahead_ms, None);
    }

    #[test]
    fn a_jump_is_judged_only_by_readings_that_follow_it() {
        let mut state = with_peers(&[0, 0], true);
        assert_eq!(state.judge_system_time(MINUTE), None);
        assert_eq!(state.ahead_ms, None);
        state.peers = with_peers(&[MINUTE], true).peers;
        assert_eq!(
            state.judge_system_time(MINUTE).map(|wall| wall.0),
            Some(MINUTE)
        );
    }

    #[test]
    fn a_starting_node_takes_the_time_of_one_established_node() {
        let (mut state, now) = (with_peers(&[MINUTE], true), Instant::now());
        assert_eq!([state.take_step(now), state.take_step(now)], [MINUTE, 0]);
        assert!(state.is_established);
    }

    #[test]
    fn an_established_node_follows_only_a_majority_of_established_ones() {
        let step_with = |offsets_ms: &[i64], are_established| {
            let mut state = with_peers(offsets_ms, are_established);
            state.is_established = true;
            state.take_step(Instant::now())
        };
        assert_eq!(step_with(&[MINUTE, MINUTE], true), MINUTE);
        assert_eq!(step_with(&[MINUTE, MINUTE], false), 0);
        assert_eq!(step_with(&[MINUTE], true), 0);
    }

    #[test]
    fn starting_nodes_take_the_median_or_after_a_wait_the_earlier_time() {
        let now = Instant::now();
        let step_with = |offsets_ms: &[i64], waited| {
            let mut state = with_peers(offsets_ms, false);
            assert_eq!((state.take_step(now), state.is_established), (0, false));
            state.waiting_since = Some(now);
            let step_ms = state.take_step(now + waited);
            state.is_established.then_some(step_ms)
        };
        assert_eq!(step_with(&[0], Duration::ZERO), Some(0));
        assert_eq!(step_with(&[MINUTE, MINUTE], Duration::ZERO), Some(MINUTE));
        assert_eq!(step_with(&[MINUTE], Duration::ZERO), None);
        assert_eq!(step_with(&[MINUTE], DISAGREEMENT_WAIT), Some(0));
        assert_eq!(step_with(&[-MINUTE], DISAGREEMENT_WAIT), Some(-MINUTE));
    }

    #[test]
    fn two_starting_nodes_of_five_that_are_ahead_take_the_time_of_a_third() {
        let (mut state, now) = (with_peers(&[0, -MINUTE], false), Instant::now());
        (state.nodes, state.waiting_since) = (5, Some(now));
        assert_eq!(state.take_step(now + DISAGREEMENT_WAIT), -MINUTE);
    }

    #[test]
    fn a_report_is_placed_in_the_middle_of_its_round_trip_unless_it_is_useless() {
        let reading = Reading {
            offset_ms: 3_050,
            error_ms: 50,
        };
        assert_eq!(to_reading(13_000, 100, 10_000), Some(reading));
        assert_eq!(to_reading(13_000, ROUND_TRIP_MS_MAX + 1, 10_000), None);
        assert_eq!(to_reading(u64::MAX, 100, 10_000), None);
    }
}
