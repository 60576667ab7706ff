//! Compares this node's wall clock with those of the other nodes, and controls the [`ClockFence`].
//!
//! Each reply to a latency probe comes with a reading of the sender's clock, and `clock_rule` judges
//! the readings. An undecided verdict changes nothing, so a clock stays off when a peer is lost.
//!
//! The clock is *in doubt* from a start or a jump until it is accepted, and while it is off. The
//! groups that this node leads are then fenced, each for at most [`FENCE_TIME_MAX`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker_core::metadata::GroupId;
use cluster::{Links, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Host;
use super::clock_rule::{Reading, Verdict, judge};
use super::latency::send_urgent;
use crate::base::clock::{self, JUMP_MS_MIN};
use crate::log::leadership::{ClockFence, TrustedClock};
use crate::replication::protocol::Wire;

/// How long a reading counts as current. A peer's clock can be set at any time.
const READING_AGE_MAX: Duration = Duration::from_secs(3);
/// A slower reply is ignored, because its error would make a wrong clock agree with the others.
const ROUND_TRIP_MS_MAX: u64 = 1_000;
/// How long a leader waits for a verdict or a successor. Then it uses its clock, so that the group
/// stays available.
const FENCE_TIME_MAX: Duration = Duration::from_secs(5);
/// The time between the first [`QUICK_TRANSFERS_MAX`] attempts to hand over a group.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
const QUICK_TRANSFERS_MAX: usize = 5;
/// The time between further attempts. Each one that fails pauses the group for about a second.
const LATER_TRANSFER_INTERVAL: Duration = Duration::from_secs(10);

/// The clocks of the other nodes, and the verdict on this node's.
#[derive(Default)]
pub(crate) struct ClockMonitor(Mutex<MonitorState>);

#[derive(Default)]
struct MonitorState {
    /// The last result of [`clock::offset_ms`]. All readings are relative to the same monotonic clock.
    own_offset_ms: Option<i64>,
    /// The current reading of each other node, and when it arrived.
    readings: BTreeMap<NodeId, (Reading, Instant)>,
    /// The number of nodes, including this one.
    nodes: usize,
    /// The offset at which the clock was last accepted, unless it has been off since.
    verified_offset_ms: Option<i64>,
    /// How far the clock is ahead, while it is off.
    ahead_ms: Option<i64>,
    /// Until then, a clock that is in doubt is compared on each tick.
    urgent_until: Option<Instant>,
    tenures: BTreeMap<GroupId, Tenure>,
}

/// This node's leadership of a group while its clock is in doubt. It ends only when another node
/// leads, so that the new term after a failed transfer does not restart the fence.
#[derive(Default)]
struct Tenure {
    led_for: Duration,
    /// The time of the last tick, if this node led the group then.
    leading_at: Option<Instant>,
    transfer_attempts: usize,
    transferred_at: Option<Instant>,
}

impl ClockMonitor {
    /// If this node's clock is off, returns how far it is ahead. The value is negative if it is behind.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        self.0.lock().ahead_ms
    }

    /// Returns whether the current readings show that another node's clock is off.
    pub(in crate::replication) fn is_peer_off(&self, node: NodeId) -> bool {
        matches!(self.0.lock().judge_peer(node), Verdict::Off { .. })
    }

    /// Returns whether the current readings show that another node's clock is not off.
    pub(in crate::replication) fn is_peer_accepted(&self, node: NodeId) -> bool {
        self.0.lock().judge_peer(node) == Verdict::Accepted
    }

    /// Records who leads a group. Called on each tick while the clock is in doubt.
    pub(in crate::replication) fn record_leader(
        &self,
        group: GroupId,
        leader: Option<NodeId>,
        me: NodeId,
    ) {
        let is_own = leader.map(|leader| leader == me);
        self.0.lock().record_leader(Instant::now(), group, is_own);
    }

    /// If an attempt to hand over a group is due, counts it and returns its number.
    pub(in crate::replication) fn next_transfer_attempt(&self, group: GroupId) -> Option<usize> {
        self.0.lock().next_transfer_attempt(Instant::now(), group)
    }

    /// Judges the clock and updates the fence. Returns whether the other nodes should be probed now.
    pub(super) fn tick(&self, host: &impl Host) -> bool {
        self.update(host, None)
    }

    /// Makes a clock that is in doubt be compared at once with that of a node that has linked.
    pub(super) fn link_reset(&self) {
        self.0.lock().hurry(Instant::now());
    }

    pub(super) fn on_report(
        &self,
        host: &impl Host,
        from: NodeId,
        now_ms: u64,
        round_trip_ms: u64,
    ) {
        let own_ms = clock::now().0;
        if let Some(reading) = to_reading(now_ms, round_trip_ms, own_ms, clock::offset_ms()) {
            self.update(host, Some((from, reading)));
        }
    }

    /// Like [`ClockMonitor::tick`], with a new reading.
    fn update(&self, host: &impl Host, received: Option<(NodeId, Reading)>) -> bool {
        let peers = host.peers();
        let mut state = self.0.lock();
        let (now, before) = (Instant::now(), state.ahead_ms);
        state.observe_own_clock(now, clock::offset_ms());
        if let Some((node, reading)) = received {
            state.readings.insert(node, (reading, now));
        }
        state.readings.retain(|node, _| peers.contains(node));
        state.judge_own_clock(now, peers.len() + 1);
        let fence: &ClockFence = &host.engine().context.leaders.clock;
        fence.set(state.trusted_clock(), state.exempt_groups());
        let is_urgent = state.urgent_until.is_some_and(|end| now < end);
        let after = state.ahead_ms;
        drop(state);
        log_change(before, after);
        is_urgent && fence.is_clock_in_doubt()
    }
}

/// Answers a latency probe with the time of this node's clock.
pub(super) fn on_probe(links: &Links, from: NodeId, sent_ms: u64) {
    let now_ms = clock::now().0;
    send_urgent(links, from, &Wire::ClockReport { sent_ms, now_ms });
}

/// Converts a peer's time, which it read at some point of a round trip that ended at `own_ms`.
fn to_reading(
    peer_ms: u64,
    round_trip_ms: u64,
    own_ms: u64,
    own_offset_ms: i64,
) -> Option<Reading> {
    if round_trip_ms > ROUND_TRIP_MS_MAX {
        return None;
    }
    let error_ms = round_trip_ms.div_ceil(2);
    let middle_ms = own_ms.saturating_sub(error_ms);
    let ahead_ms = i64::try_from(i128::from(peer_ms) - i128::from(middle_ms)).ok()?;
    Some(Reading {
        offset_ms: own_offset_ms.checked_add(ahead_ms)?,
        error_ms,
    })
}

impl MonitorState {
    fn hurry(&mut self, now: Instant) {
        self.urgent_until = Some(now + FENCE_TIME_MAX);
    }

    fn observe_own_clock(&mut self, now: Instant, offset_ms: i64) {
        let before = self.own_offset_ms.replace(offset_ms);
        if before.is_none_or(|before| before.abs_diff(offset_ms) >= JUMP_MS_MIN) {
            // The other clocks may have been set together with this one.
            self.readings.clear();
            self.tenures.clear();
            self.hurry(now);
        }
    }

    fn own_reading(&self) -> Reading {
        Reading {
            offset_ms: self.own_offset_ms.unwrap_or_default(),
            error_ms: 0,
        }
    }

    fn verdict_on(&self, reading: Reading) -> Verdict {
        let others = self.readings.values().map(|(other, _)| *other);
        let all = Vec::from_iter(others.chain([self.own_reading()]));
        judge(reading, &all, self.nodes)
    }

    fn judge_peer(&self, node: NodeId) -> Verdict {
        let reading = self.readings.get(&node);
        reading.map_or(Verdict::Undecided, |(reading, _)| self.verdict_on(*reading))
    }

    fn judge_own_clock(&mut self, now: Instant, nodes: usize) {
        self.nodes = nodes;
        self.readings
            .retain(|_, (_, at)| now < *at + READING_AGE_MAX);
        match self.verdict_on(self.own_reading()) {
            Verdict::Accepted => {
                self.verified_offset_ms = self.own_offset_ms;
                self.ahead_ms = None;
                self.tenures.clear();
            }
            Verdict::Off { ahead_ms } => {
                self.verified_offset_ms = None;
                if self.ahead_ms.replace(ahead_ms).is_none() {
                    // This clock may only be the last of several that are being set.
                    self.hurry(now);
                }
            }
            Verdict::Undecided => {}
        }
    }

    fn trusted_clock(&self) -> TrustedClock {
        match self.verified_offset_ms {
            // No clock can be found to be off, so a jump leaves nothing to wait for.
            _ if self.nodes < 3 => TrustedClock::Any,
            Some(offset_ms) => TrustedClock::AtOffset(offset_ms),
            None => TrustedClock::Unverified,
        }
    }

    fn exempt_groups(&self) -> BTreeSet<GroupId> {
        let tenures = self.tenures.iter();
        let long = tenures.filter(|(_, tenure)| tenure.led_for >= FENCE_TIME_MAX);
        long.map(|(group, _)| *group).collect()
    }

    /// `is_own` is `None` while the group has no leader.
    fn record_leader(&mut self, now: Instant, group: GroupId, is_own: Option<bool>) {
        match is_own {
            Some(true) => {
                let tenure = self.tenures.entry(group).or_default();
                if let Some(before) = tenure.leading_at.replace(now) {
                    tenure.led_for += now.saturating_duration_since(before);
                }
            }
            Some(false) => {
                self.tenures.remove(&group);
            }
            None => {
                if let Some(tenure) = self.tenures.get_mut(&group) {
                    tenure.leading_at = None;
                }
            }
        }
    }

    fn next_transfer_attempt(&mut self, now: Instant, group: GroupId) -> Option<usize> {
        let tenure = self.tenures.get_mut(&group)?;
        let interval = if tenure.transfer_attempts < QUICK_TRANSFERS_MAX {
            TRANSFER_INTERVAL
        } else {
            LATER_TRANSFER_INTERVAL
        };
        if tenure.transferred_at.is_some_and(|at| now < at + interval) {
            return None;
        }
        tenure.transferred_at = Some(now);
        tenure.transfer_attempts += 1;
        Some(tenure.transfer_attempts)
    }
}

fn log_change(before: Option<i64>, after: Option<i64>) {
    match (before, after) {
        (None, Some(ahead_ms)) => tracing::warn!(
            ahead_ms,
            "this node's clock differs from those of most nodes; transferring its leaderships until it is corrected"
        ),
        (Some(_), None) => {
            tracing::info!("this node's clock no longer counts as wrong, and it can lead again");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const GROUP: GroupId = GroupId(1);

    /// Updates the state of node 1 of three with its own offset and those of some other nodes.
    fn update(state: &mut MonitorState, now: Instant, own_ms: i64, others_ms: &[i64]) {
        state.observe_own_clock(now, own_ms);
        for (node, offset_ms) in (2..).zip(others_ms) {
            let reading = Reading {
                offset_ms: *offset_ms,
                error_ms: 1,
            };
            state.readings.insert(NodeId(node), (reading, now));
        }
        state.judge_own_clock(now, 3);
    }

    fn seconds_after(start: Instant) -> impl Fn(u64) -> Instant {
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn a_clock_stays_off_without_peers_until_it_agrees_with_a_majority() {
        let (mut state, at) = (MonitorState::default(), seconds_after(Instant::now()));
        update(&mut state, at(0), MINUTE, &[0, 0]);
        assert_eq!(state.ahead_ms, Some(MINUTE));
        assert_eq!(state.judge_peer(NodeId(2)), Verdict::Accepted);
        update(&mut state, at(10), MINUTE, &[0]);
        assert_eq!(state.judge_peer(NodeId(3)), Verdict::Undecided);
        assert_eq!(state.ahead_ms, Some(MINUTE));
        assert_eq!(state.trusted_clock(), TrustedClock::Unverified);
        update(&mut state, at(11), 0, &[0]);
        assert_eq!(state.ahead_ms, None);
        assert_eq!(state.trusted_clock(), TrustedClock::AtOffset(0));
    }

    #[test]
    fn a_jump_is_judged_only_by_readings_that_follow_it() {
        let (mut state, at) = (MonitorState::default(), seconds_after(Instant::now()));
        update(&mut state, at(0), 0, &[0, 0]);
        update(&mut state, at(1), MINUTE, &[]);
        assert_eq!(state.ahead_ms, None);
        assert_eq!(state.trusted_clock(), TrustedClock::AtOffset(0));
        assert_eq!(state.urgent_until, Some(at(1) + FENCE_TIME_MAX));
        update(&mut state, at(1), MINUTE, &[MINUTE]);
        assert_eq!(state.trusted_clock(), TrustedClock::AtOffset(MINUTE));
    }

    #[test]
    fn a_starting_node_waits_only_if_its_clock_can_be_found_to_be_off() {
        let (mut state, now) = (MonitorState::default(), Instant::now());
        update(&mut state, now, 0, &[]);
        assert_eq!(state.trusted_clock(), TrustedClock::Unverified);
        for nodes in 0..3 {
            state.judge_own_clock(now, nodes);
            assert_eq!(state.trusted_clock(), TrustedClock::Any);
        }
    }

    #[test]
    fn a_group_is_exempt_after_five_seconds_of_leading_until_another_node_leads() {
        let (mut state, at) = (MonitorState::default(), seconds_after(Instant::now()));
        for (second, is_own) in [
            (0, Some(true)),
            (4, Some(true)),
            (5, None),
            (20, Some(true)),
        ] {
            state.record_leader(at(second), GROUP, is_own);
            assert!(state.exempt_groups().is_empty(), "after {second} s");
        }
        state.record_leader(at(21), GROUP, Some(true));
        assert_eq!(state.exempt_groups(), BTreeSet::from([GROUP]));
        state.record_leader(at(22), GROUP, Some(false));
        state.record_leader(at(23), GROUP, Some(true));
        assert!(state.exempt_groups().is_empty());
    }

    #[test]
    fn transfers_that_keep_failing_become_rare() {
        let (mut state, at) = (MonitorState::default(), seconds_after(Instant::now()));
        state.record_leader(at(0), GROUP, Some(true));
        let is_due = |second: &u64| state.next_transfer_attempt(at(*second), GROUP).is_some();
        let attempts = Vec::from_iter((0..30).filter(is_due));
        assert_eq!(attempts, [0, 1, 2, 3, 4, 14, 24]);
    }

    #[test]
    fn a_report_is_placed_in_the_middle_of_its_round_trip_unless_it_is_useless() {
        let reading = Reading {
            offset_ms: 3_057,
            error_ms: 50,
        };
        assert_eq!(to_reading(13_000, 100, 10_000, 7), Some(reading));
        assert_eq!(to_reading(13_000, 1_001, 10_000, 7), None);
        assert_eq!(to_reading(u64::MAX, 100, 10_000, 7), None);
    }
}
