//! Sends the counts and traffic of each queue from its leader to all other nodes, so that operators
//! see the same statistics on every node. Changed statistics are sent once a second.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::QueueCounts;
use broker_core::time::Stopwatch;
use broker_core::{Millis, Timestamp};
use cluster::NodeId;
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{Gossip, Host, evidence};
use crate::base::{clock, offload};
use crate::queue::Queue;
use crate::queue::resident::ResidentCounts;
use crate::replication::protocol::Wire;
use crate::replication::rpc::Leader;
use crate::stats::traffic::QueueTraffic;

const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// After a long scan, the next one waits this many times as long.
const PAUSE_FACTOR: u32 = 3;
/// How long after a link comes up a queue without a report may still get one.
const FIRST_REPORT_TIME: Duration = Duration::from_secs(3);
/// The number of scans of only the changed queues between two full scans. A full scan also drops
/// the entries of deleted queues.
const SCANS_BETWEEN_FULL_SCANS: u32 = 60;
/// The number of queues per message, which makes a message some tens of kilobytes.
const QUEUES_PER_MESSAGE: usize = 512;

/// Declares the position of each field of a struct in the link protocol, and converts in both directions.
macro_rules! positions {
    ($name:ident, $encode:ident, $decode:ident, $count:literal: $($field:ident $(> $zero:literal)?),*) => {
        fn $encode(fields: $name) -> [u64; $count] {
            [$(fields.$field.into()),*]
        }

        fn $decode([$($field),*]: [u64; $count]) -> $name {
            $name { $($field: $field $(> $zero)?),* }
        }
    };
}

positions!(QueueCounts, count_numbers, queue_counts, 14:
    ready, ready_bytes, unacked, unacked_bytes, returned, delayed, delayed_bytes, dead_lettering,
    dead_lettering_bytes, consumers, had_consumers > 0, late_settles, persistent, persistent_bytes);
positions!(QueueTraffic, traffic_numbers, queue_traffic, 8:
    publish, deliver, deliver_no_ack, get, get_no_ack, get_empty, ack, redeliver);
positions!(ResidentCounts, resident_numbers, resident_counts, 4: messages, ready, unacked, bytes);

/// The statistics of a queue, as they are sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::replication) struct WireQueueStats {
    counts: [u64; 14],
    traffic: [u64; 8],
    /// Not part of the encoding. `Wire::ExtendedQueueStats` carries it separately.
    #[serde(skip)]
    resident: ResidentCounts,
    /// Not part of the encoding either. `Wire::TimeAtPrefetch` carries it.
    #[serde(skip)]
    at_prefetch: Stopwatch,
}

impl WireQueueStats {
    /// Returns the largest of the encoded values.
    pub(in crate::replication) fn largest(&self) -> u64 {
        self.counts
            .into_iter()
            .chain(self.traffic)
            .fold(0, u64::max)
    }

    fn of(counts: &QueueCounts, traffic: &QueueTraffic) -> Self {
        Self {
            counts: count_numbers(*counts),
            traffic: traffic_numbers(*traffic),
            ..Self::default()
        }
    }

    fn counts(&self) -> QueueCounts {
        queue_counts(self.counts)
    }

    fn traffic(&self) -> QueueTraffic {
        queue_traffic(self.traffic)
    }
}

/// [`WireQueueStats`] as variable-length integers, which typically take a sixth of the memory.
#[derive(Debug, PartialEq, Eq)]
struct PackedStats {
    numbers: Box<[u8]>,
    /// `None` if the queue was never at prefetch.
    at_prefetch: Option<Box<Stopwatch>>,
}

impl PackedStats {
    fn of(stats: &WireQueueStats) -> Self {
        let numbers = postcard::to_vec(&(stats, resident_numbers(stats.resident)));
        let has_time = stats.at_prefetch != Stopwatch::default();
        Self {
            numbers: numbers.expect("integers can be encoded").as_slice().into(),
            at_prefetch: has_time.then(|| Box::new(stats.at_prefetch)),
        }
    }

    fn unpack(&self) -> WireQueueStats {
        let numbers = postcard::from_bytes(&self.numbers);
        let (stats, resident) = numbers.expect("`of` has encoded them");
        WireQueueStats {
            resident: resident_counts(resident),
            at_prefetch: self.at_prefetch(),
            ..stats
        }
    }

    fn at_prefetch(&self) -> Stopwatch {
        self.at_prefetch.as_deref().copied().unwrap_or_default()
    }
}

/// A row of `Wire::ExtendedQueueStats`: a queue, its statistics and its resident counts.
type ExtendedRow = (QueueId, WireQueueStats, [u64; 4]);

/// The queue statistics received from, and sent to, other nodes. Each collection has at most one
/// entry per queue.
#[derive(Default)]
pub(crate) struct RemoteStats {
    received: DashMap<QueueId, (NodeId, PackedStats), FxBuildHasher>,
    /// When the link to each reachable node came up.
    linked_at: DashMap<NodeId, Instant>,
    /// Only a scan locks this, because it holds the lock while it passes over the queues.
    last_sent: Mutex<FxHashMap<QueueId, PackedStats>>,
    schedule: Mutex<ScanSchedule>,
    /// The queues whose statistics have changed since the last scan, without duplicates.
    changed: Mutex<Vec<QueueId>>,
    /// Set during a scan. A scan of very many queues runs in the background, because the tick also
    /// renews the metadata lease.
    is_scanning: AtomicBool,
}

#[derive(Default)]
struct ScanSchedule {
    due_at: Option<Instant>,
    /// The number of scans left before the next full scan.
    scans_until_full: u32,
    /// Whether the next scan also sends the statistics that have been sent before.
    resends: bool,
}

/// Which of the queues that this node leads a scan covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scan {
    Changed,
    All,
    /// All, as if nothing had been sent.
    Resend,
}

impl ScanSchedule {
    fn take_due(&mut self, now: Instant, interval_factor: u32) -> Option<Scan> {
        if self.due_at.is_some_and(|at| now < at) {
            return None;
        }
        self.due_at = Some(now + SEND_INTERVAL);
        let scans_between = SCANS_BETWEEN_FULL_SCANS * interval_factor;
        if std::mem::take(&mut self.resends) {
            self.scans_until_full = scans_between;
            return Some(Scan::Resend);
        }
        let left = self.scans_until_full.checked_sub(1);
        self.scans_until_full = left.unwrap_or(scans_between);
        Some(left.map_or(Scan::All, |_| Scan::Changed))
    }

    fn end_scan(&mut self, began: Instant) {
        let rested_at = Instant::now() + began.elapsed() * PAUSE_FACTOR;
        self.due_at = self.due_at.max(Some(rested_at));
    }
}

impl RemoteStats {
    /// Makes the next scan send all statistics, for a node that may have missed or forgotten them.
    pub(super) fn resend_all(&self) {
        self.schedule.lock().resends = true;
    }

    /// Makes the next scan a full one, because this node now leads different queues.
    pub(in crate::replication) fn request_full_scan(&self) {
        self.schedule.lock().scans_until_full = 0;
    }

    pub(super) fn record_link_up(&self, node: NodeId) {
        self.linked_at.insert(node, Instant::now());
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.linked_at.remove(&node);
        self.received.retain(|_, (from, _)| *from != node);
    }

    pub(super) fn receive(&self, from: NodeId, rows: &[ExtendedRow]) {
        for &(queue, stats, resident) in rows {
            // The time at prefetch follows in its own message. Until then the last one is kept.
            let at_prefetch = self.time_at_prefetch(queue, from);
            let stats = PackedStats::of(&WireQueueStats {
                resident: resident_counts(resident),
                at_prefetch: at_prefetch.unwrap_or_default(),
                ..stats
            });
            self.received.insert(queue, (from, stats));
        }
    }

    /// Stores the times at prefetch. One that is still growing continues on this node's clock,
    /// because the leader sends nothing while its queue does not change.
    pub(super) fn receive_time_at_prefetch(&self, from: NodeId, rows: Vec<(QueueId, u64, bool)>) {
        let now = clock::now();
        for (queue, total_ms, is_running) in rows {
            if let Some(mut received) = self.received.get_mut(&queue)
                && received.0 == from
            {
                let watch = Stopwatch::showing(now, Millis(total_ms), is_running);
                received.1.at_prefetch = Some(Box::new(watch));
            }
        }
    }

    pub(in crate::replication) fn time_at_prefetch(
        &self,
        queue: QueueId,
        leader: NodeId,
    ) -> Option<Stopwatch> {
        let received = self.received.get(&queue)?;
        let (from, stats) = &*received;
        (*from == leader).then(|| stats.at_prefetch())
    }

    /// Returns the statistics that a queue's leader has reported. Returns `None` if this node leads
    /// the queue or the leader has reported nothing. For a stream, every node reports a part, and
    /// the result is their sum.
    pub(crate) fn reported_by(
        &self,
        leader: Leader,
        queue: &Queue,
    ) -> Option<(QueueCounts, QueueTraffic, ResidentCounts)> {
        if let Some(stream) = queue.as_stream() {
            let (counts, traffic) = stream.cluster_stats();
            return Some((counts, traffic, ResidentCounts::default()));
        }
        let Leader::Remote(node) = leader else {
            return None;
        };
        let received = self.received.get(&queue.id)?;
        let stats = (received.0 == node).then(|| received.1.unpack())?;
        Some((stats.counts(), stats.traffic(), stats.resident))
    }

    /// Returns those of the scanned statistics that have to be sent, and records them as sent.
    fn take_changed(
        &self,
        stats: impl Iterator<Item = (QueueId, WireQueueStats)>,
        scan: Scan,
    ) -> Vec<(QueueId, PackedStats)> {
        let mut last_sent = self.last_sent.lock();
        let mut gone = FxHashMap::default();
        match scan {
            Scan::Changed => {}
            Scan::All => gone = std::mem::take(&mut *last_sent),
            Scan::Resend => last_sent.clear(),
        }
        let mut to_send = Vec::new();
        for (queue, now) in stats {
            let was_led_elsewhere = self.received.remove(&queue).is_some();
            let last = gone.remove(&queue).or_else(|| last_sent.remove(&queue));
            let is_same = now == last.as_ref().map(PackedStats::unpack).unwrap_or_default();
            if !is_same || was_led_elsewhere {
                to_send.push((queue, PackedStats::of(&now)));
            }
            if now != WireQueueStats::default() {
                let packed = last.filter(|_| is_same);
                last_sent.insert(queue, packed.unwrap_or_else(|| PackedStats::of(&now)));
            }
        }
        to_send
    }

    /// Records that the statistics of a queue have changed.
    pub(crate) fn mark_changed(&self, queue: QueueId) {
        self.changed.lock().push(queue);
    }

    /// Returns whether a node's first report since its link came up may still be to come.
    pub(crate) fn awaits_stats_from(&self, node: NodeId) -> bool {
        let linked_at = self.linked_at.entry(node);
        linked_at.or_insert_with(Instant::now).elapsed() < FIRST_REPORT_TIME
    }
}

fn extended_row((queue, packed): &(QueueId, PackedStats)) -> ExtendedRow {
    let stats = packed.unpack();
    (*queue, stats, resident_numbers(stats.resident))
}

/// Returns the rows of `Wire::TimeAtPrefetch`. Queues that were never at prefetch are left out.
fn prefetch_rows(now: Timestamp, stats: &[(QueueId, PackedStats)]) -> Vec<(QueueId, u64, bool)> {
    let watches = stats
        .iter()
        .map(|(queue, queue_stats)| (*queue, queue_stats.at_prefetch()));
    watches
        .filter(|(_, watch)| *watch != Stopwatch::default())
        .map(|(queue, watch)| (queue, watch.total(now).0, watch.is_running()))
        .collect()
}

/// Returns the queues that this node leads or has parked messages for. It touches no other queue.
fn queues_with_local_counts(host: &impl Host) -> Vec<Arc<Queue>> {
    let context = &host.engine().context;
    let mut led = FxHashSet::default();
    for queue in context.queues.one_of_each_driver() {
        led.extend((host.queue_leader(&queue) == Leader::Local).then_some(queue.driver));
    }
    let parked = context.stats.removals.queues_with_parked().into_iter();
    let parked = parked.filter_map(|id| context.queue(id));
    let others = parked.filter(|queue| !led.contains(&queue.driver));
    let led = context.queues.iter_where(|driver| led.contains(&driver));
    led.chain(others).collect()
}

impl Gossip {
    /// Sends the changed statistics to the other nodes, at most once a second. Called on each tick.
    pub(super) fn tick_queue_stats<H: Host>(self: &Arc<Self>, host: &Arc<H>) {
        if self.stats.is_scanning.load(Ordering::Acquire) {
            return;
        }
        let began = Instant::now();
        let factor = host.engine().context.queues.pass_interval_factor();
        let Some(scan) = self.stats.schedule.lock().take_due(began, factor) else {
            return;
        };
        let changed = std::mem::take(&mut *self.stats.changed.lock());
        let count = if scan != Scan::Changed {
            host.engine().context.queues.len()
        } else {
            changed.len()
        };
        self.stats.is_scanning.store(true, Ordering::Release);
        let (this, host) = (Arc::clone(self), Arc::clone(host));
        offload::in_background(Some(&Handle::current()), count as u64, move || {
            this.send_queue_stats(&*host, &changed, scan);
            this.stats.schedule.lock().end_scan(began);
            this.stats.is_scanning.store(false, Ordering::Release);
        });
    }

    /// Sends the counts and histories that the next scan would, because the node is stopping.
    pub(in crate::replication) fn send_last_evidence(&self, host: &impl Host) {
        let context = &host.engine().context;
        context.over_all_queues(|| evidence::send(host, context.queues.iter(), false));
    }

    /// Sends the statistics of the queues that this node leads, among the `changed` ones or all.
    fn send_queue_stats(&self, host: &impl Host, changed: &[QueueId], scan: Scan) {
        let are_all = scan != Scan::Changed;
        if are_all {
            // `retain` would hold a lock that the readers of links need, for many lookups.
            let reported = Vec::from_iter(self.stats.received.iter().map(|row| *row.key()));
            for queue in reported {
                if !host.engine().context.has_queue(queue) {
                    self.stats.received.remove(&queue);
                }
            }
        }
        // A node that refuses parked messages lists their queue each time.
        let changed = BTreeSet::from_iter(changed.iter().copied());
        let queues: Vec<Arc<Queue>> = if are_all {
            queues_with_local_counts(host)
        } else {
            changed
                .iter()
                .filter_map(|id| host.engine().context.queue(*id))
                .collect()
        };
        // Any other queue stays marked as changed until the full scan that follows an election.
        let led = queues
            .iter()
            .filter(|queue| host.queue_leader(queue) == Leader::Local);
        let stats = led.filter_map(|queue| {
            let stats = queue.with_state_unloaded(|state| {
                // A queue that has not been loaded yet is scanned again next time.
                state.stats_dirty = state.is_unloaded();
                if state.stats_dirty {
                    self.stats.mark_changed(queue.id);
                }
                let counts = state.machine.counts();
                (!state.is_unloaded()).then(|| WireQueueStats {
                    resident: ResidentCounts::of(state),
                    at_prefetch: state.clients.at_prefetch,
                    ..WireQueueStats::of(&counts, &state.clients.traffic)
                })
            });
            Some((queue.id, stats??))
        });
        let to_send = self.stats.take_changed(stats, scan);
        // After the queues are marked as unchanged, so that no later removal is missed.
        self.balances.send(host, &queues, are_all);
        // A full scan lacks the changed queues that this node has just stopped leading.
        let others = changed.iter().filter(|_| are_all);
        let others = others.filter_map(|id| host.engine().context.queue(*id));
        evidence::send(
            host,
            queues.iter().cloned().chain(others),
            scan == Scan::Resend,
        );
        for some in to_send.chunks(QUEUES_PER_MESSAGE) {
            let message = Wire::ExtendedQueueStats(some.iter().map(extended_row).collect());
            let times = prefetch_rows(clock::now(), some);
            host.broadcast(&message);
            if !times.is_empty() {
                host.broadcast(&Wire::TimeAtPrefetch(times));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(ready: u64) -> WireQueueStats {
        let counts = QueueCounts {
            ready,
            had_consumers: true,
            ..QueueCounts::default()
        };
        WireQueueStats::of(&counts, &QueueTraffic::default())
    }

    fn scanned(
        remote_stats: &RemoteStats,
        stats: Vec<(QueueId, WireQueueStats)>,
        scan: Scan,
    ) -> Vec<(QueueId, WireQueueStats)> {
        let sent = remote_stats.take_changed(stats.into_iter(), scan);
        sent.iter().map(|(id, own)| (*id, own.unpack())).collect()
    }

    #[test]
    fn each_statistic_keeps_its_position() {
        let counts = QueueCounts {
            ready: 2,
            ready_bytes: 3,
            unacked: 4,
            unacked_bytes: 5,
            returned: 6,
            delayed: 7,
            delayed_bytes: 8,
            dead_lettering: 9,
            dead_lettering_bytes: 10,
            consumers: 11,
            had_consumers: true,
            late_settles: 13,
            persistent: 14,
            persistent_bytes: 15,
        };
        let traffic = QueueTraffic {
            publish: 2,
            deliver: 3,
            deliver_no_ack: 4,
            get: 5,
            get_no_ack: 6,
            get_empty: 7,
            ack: 8,
            redeliver: 9,
        };
        let stats = WireQueueStats::of(&counts, &traffic);
        assert_eq!(
            stats.counts,
            [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1, 13, 14, 15]
        );
        assert_eq!(stats.traffic, [2, 3, 4, 5, 6, 7, 8, 9]);
        assert_eq!(WireQueueStats::of(&stats.counts(), &stats.traffic()), stats);
        let resident = ResidentCounts {
            messages: 1,
            ready: 2,
            unacked: 3,
            bytes: 4,
        };
        assert_eq!(resident_numbers(resident), [1, 2, 3, 4]);
        assert_eq!(resident_counts([1, 2, 3, 4]), resident);
    }

    #[test]
    fn only_changed_stats_are_sent() {
        let remote_stats = RemoteStats::default();
        let (first, second) = (QueueId(1), QueueId(2));
        let to_send = |stats: Vec<_>| scanned(&remote_stats, stats, Scan::All);
        assert_eq!(
            to_send(vec![(first, ready(1)), (second, WireQueueStats::default())]),
            [(QueueId(1), ready(1))]
        );
        assert_eq!(to_send(vec![(first, ready(1))]), []);
        assert_eq!(to_send(vec![(first, ready(2))]), [(QueueId(1), ready(2))]);
        let resent = scanned(&remote_stats, vec![(first, ready(2))], Scan::Resend);
        assert_eq!(resent, [(QueueId(1), ready(2))]);
        let some = |stats: Vec<_>| scanned(&remote_stats, stats, Scan::Changed);
        assert_eq!(some(vec![]), []);
        assert_eq!(some(vec![(first, ready(2))]), []);
        assert_eq!(some(vec![(first, ready(3))]), [(QueueId(1), ready(3))]);
    }

    #[test]
    fn a_scan_can_be_requested_while_another_runs() {
        let remote_stats = RemoteStats::default();
        let requesting = std::iter::once_with(|| {
            remote_stats.request_full_scan();
            remote_stats.resend_all();
            (QueueId(1), ready(1))
        });
        remote_stats.take_changed(requesting, Scan::All);
        let next = remote_stats.schedule.lock().take_due(Instant::now(), 1);
        assert!(next == Some(Scan::Resend));
    }

    #[test]
    fn a_new_leader_replaces_the_stats_of_the_previous_one() {
        let remote_stats = RemoteStats::default();
        remote_stats.receive(NodeId(2), &[(QueueId(1), ready(9), [0; 4])]);
        let now = [(QueueId(1), WireQueueStats::default())];
        assert_eq!(
            scanned(&remote_stats, now.to_vec(), Scan::All),
            [(QueueId(1), WireQueueStats::default())]
        );
    }

    #[test]
    fn messages_in_memory_do_not_alter_the_encoding_that_older_nodes_read() {
        let mut stats = ready(3);
        stats.resident.messages = 2;
        stats.at_prefetch.set_running(Timestamp(5), true);
        let released = postcard::to_vec(&(stats.counts, stats.traffic)).unwrap();
        assert_eq!(postcard::to_vec(&stats).unwrap(), released);
    }

    #[test]
    fn the_time_at_prefetch_is_kept_until_another_node_reports_the_queue() {
        let remote_stats = RemoteStats::default();
        let report = |node| remote_stats.receive(node, &[(QueueId(1), ready(9), [0; 4])]);
        let total = |node| {
            let watch = remote_stats.time_at_prefetch(QueueId(1), node);
            watch.map(|watch| watch.total(Timestamp(0)).0)
        };
        report(NodeId(2));
        remote_stats.receive_time_at_prefetch(NodeId(2), vec![(QueueId(1), 70, false)]);
        report(NodeId(2));
        assert_eq!(total(NodeId(2)), Some(70));
        report(NodeId(3));
        remote_stats.receive_time_at_prefetch(NodeId(2), vec![(QueueId(1), 80, false)]);
        assert_eq!((total(NodeId(2)), total(NodeId(3))), (None, Some(0)));
    }

    #[test]
    fn queue_stats_round_trip() {
        let mut stats = ready(3);
        assert_eq!(WireQueueStats::of(&stats.counts(), &stats.traffic()), stats);
        stats.resident.bytes = u64::MAX;
        stats.at_prefetch.set_running(Timestamp(5), true);
        assert_eq!(PackedStats::of(&stats).unpack(), stats);
    }
}
