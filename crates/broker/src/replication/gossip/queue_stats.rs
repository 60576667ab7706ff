//! Sends the counts and traffic of each queue from its leader to all other nodes, so that operators
//! see the same statistics on every node. Changed statistics are sent once a second.

use std::collections::{BTreeSet, HashMap};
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
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::base::{clock, offload};
use crate::queue::Queue;
use crate::queue::resident::ResidentCounts;
use crate::replication::Replication;
use crate::replication::protocol::Wire;
use crate::replication::rpc::Leader;
use crate::stats::traffic::QueueTraffic;

const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long after a link comes up a queue without a report may still get one.
const FIRST_REPORT_TIME: Duration = Duration::from_secs(3);
/// The number of scans of only the changed queues between two full scans. A full scan also drops
/// the entries of deleted queues.
const SCANS_BETWEEN_FULL_SCANS: u32 = 60;
/// The number of queues per message, which makes a message some tens of kilobytes.
const QUEUES_PER_MESSAGE: usize = 512;

/// The fields of `QueueCounts` and `QueueTraffic`, in declaration order.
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
            counts: [
                counts.ready,
                counts.ready_bytes,
                counts.unacked,
                counts.unacked_bytes,
                counts.returned,
                counts.delayed,
                counts.delayed_bytes,
                counts.dead_lettering,
                counts.dead_lettering_bytes,
                counts.consumers,
                counts.had_consumers.into(),
                counts.late_settles,
                counts.persistent,
                counts.persistent_bytes,
            ],
            traffic: [
                traffic.publish,
                traffic.deliver,
                traffic.deliver_no_ack,
                traffic.get,
                traffic.get_no_ack,
                traffic.get_empty,
                traffic.ack,
                traffic.redeliver,
            ],
            resident: ResidentCounts::default(),
            at_prefetch: Stopwatch::default(),
        }
    }

    fn counts(&self) -> QueueCounts {
        let [
            ready,
            ready_bytes,
            unacked,
            unacked_bytes,
            returned,
            delayed,
            delayed_bytes,
            dead_lettering,
            dead_lettering_bytes,
            consumers,
            had_consumers,
            late_settles,
            persistent,
            persistent_bytes,
        ] = self.counts;
        QueueCounts {
            ready,
            ready_bytes,
            unacked,
            unacked_bytes,
            returned,
            delayed,
            delayed_bytes,
            dead_lettering,
            dead_lettering_bytes,
            consumers,
            had_consumers: had_consumers > 0,
            late_settles,
            persistent,
            persistent_bytes,
        }
    }

    fn traffic(&self) -> QueueTraffic {
        let [
            publish,
            deliver,
            deliver_no_ack,
            get,
            get_no_ack,
            get_empty,
            ack,
            redeliver,
        ] = self.traffic;
        QueueTraffic {
            publish,
            deliver,
            deliver_no_ack,
            get,
            get_no_ack,
            get_empty,
            ack,
            redeliver,
        }
    }
}

/// The queue statistics received from, and sent to, other nodes. Each collection has at most one
/// entry per queue.
#[derive(Default)]
pub(crate) struct RemoteStats {
    received: DashMap<QueueId, (NodeId, WireQueueStats), FxBuildHasher>,
    /// When the link to each reachable node came up.
    linked_at: DashMap<NodeId, Instant>,
    last_sent: Mutex<LastSent>,
    /// The queues whose statistics have changed since the last scan, without duplicates.
    changed: Mutex<Vec<QueueId>>,
    /// Set during a scan. A scan of very many queues runs in the background, because the tick also
    /// renews the metadata lease.
    is_scanning: AtomicBool,
}

#[derive(Default)]
struct LastSent {
    stats: HashMap<QueueId, WireQueueStats>,
    at: Option<Instant>,
    /// The number of scans left before the next full scan.
    scans_until_full: u32,
}

impl RemoteStats {
    /// Makes the next scan send all statistics, for a node that has just connected.
    pub(in crate::replication) fn resend_all(&self) {
        let mut last_sent = self.last_sent.lock();
        last_sent.stats.clear();
        last_sent.scans_until_full = 0;
    }

    /// Makes the next scan a full one, because this node now leads different queues.
    pub(in crate::replication) fn request_full_scan(&self) {
        self.last_sent.lock().scans_until_full = 0;
    }

    pub(in crate::replication) fn record_link_up(&self, node: NodeId) {
        self.linked_at.insert(node, Instant::now());
    }

    pub(in crate::replication) fn forget(&self, node: NodeId) {
        self.linked_at.remove(&node);
        self.received.retain(|_, (from, _)| *from != node);
    }

    pub(in crate::replication) fn receive(&self, from: NodeId, stats: Vec<(u64, WireQueueStats)>) {
        for (queue, stats) in stats {
            self.received.insert(QueueId(queue), (from, stats));
        }
    }

    pub(in crate::replication) fn receive_extended(
        &self,
        from: NodeId,
        stats: Vec<(u64, WireQueueStats, [u64; 4])>,
    ) {
        for (queue, stats, [messages, ready, unacked, bytes]) in stats {
            let resident = ResidentCounts {
                messages,
                ready,
                unacked,
                bytes,
            };
            // The time at prefetch follows in its own message. Until then the last one is kept.
            let at_prefetch = self.time_at_prefetch(QueueId(queue), from);
            let stats = WireQueueStats {
                resident,
                at_prefetch: at_prefetch.unwrap_or_default(),
                ..stats
            };
            self.received.insert(QueueId(queue), (from, stats));
        }
    }

    /// Stores the times at prefetch. One that is still growing continues on this node's clock,
    /// because the leader sends nothing while its queue does not change.
    pub(in crate::replication) fn receive_time_at_prefetch(
        &self,
        from: NodeId,
        rows: Vec<(u64, u64, bool)>,
    ) {
        let now = clock::now();
        for (queue, total_ms, is_running) in rows {
            if let Some(mut received) = self.received.get_mut(&QueueId(queue))
                && received.0 == from
            {
                received.1.at_prefetch = Stopwatch::showing(now, Millis(total_ms), is_running);
            }
        }
    }

    fn time_at_prefetch(&self, queue: QueueId, leader: NodeId) -> Option<Stopwatch> {
        let received = self.received.get(&queue)?;
        let (from, stats) = &*received;
        (*from == leader).then_some(stats.at_prefetch)
    }

    /// Returns those of the given statistics that have to be sent, and records them as sent.
    /// `stats` covers queues that this node leads, and `are_all` says whether it covers all of
    /// them.
    fn take_changed(
        &self,
        stats: impl Iterator<Item = (QueueId, WireQueueStats)>,
        are_all: bool,
    ) -> Vec<(u64, WireQueueStats)> {
        let mut last_sent = self.last_sent.lock();
        let mut gone = if are_all {
            std::mem::take(&mut last_sent.stats)
        } else {
            HashMap::new()
        };
        let mut to_send = Vec::new();
        for (queue, now) in stats {
            let was_led_elsewhere = self.received.remove(&queue).is_some();
            let last = gone
                .remove(&queue)
                .or_else(|| last_sent.stats.remove(&queue));
            let last = last.unwrap_or_default();
            if now != last || was_led_elsewhere {
                to_send.push((queue.0, now));
            }
            if now != WireQueueStats::default() {
                last_sent.stats.insert(queue, now);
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

/// Returns a row of `Wire::ExtendedQueueStats`.
fn extended_row(&(queue, stats): &(u64, WireQueueStats)) -> (u64, WireQueueStats, [u64; 4]) {
    let ResidentCounts {
        messages,
        ready,
        unacked,
        bytes,
    } = stats.resident;
    (queue, stats, [messages, ready, unacked, bytes])
}

/// Returns the rows of `Wire::TimeAtPrefetch`. Queues that were never at prefetch are left out.
fn prefetch_rows(now: Timestamp, stats: &[(u64, WireQueueStats)]) -> Vec<(u64, u64, bool)> {
    let watches = stats
        .iter()
        .map(|(queue, queue_stats)| (*queue, queue_stats.at_prefetch));
    watches
        .filter(|(_, watch)| *watch != Stopwatch::default())
        .map(|(queue, watch)| (queue, watch.total(now).0, watch.is_running()))
        .collect()
}

impl Replication {
    /// Returns the statistics that a queue's leader has reported. Returns `None` if this node leads
    /// the queue or the current leader has reported nothing. For a stream, every node reports a
    /// part, and the result is their sum.
    pub(crate) fn stats_from_leader(
        &self,
        queue: &Queue,
    ) -> Option<(QueueCounts, QueueTraffic, ResidentCounts)> {
        self.stats_from(self.queue_leader(queue), queue)
    }

    /// Like `stats_from_leader`, for a caller that knows the leader.
    pub(crate) fn stats_from(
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
        let received = self.remote_stats.received.get(&queue.id)?;
        let (from, stats) = &*received;
        (*from == node).then(|| (stats.counts(), stats.traffic(), stats.resident))
    }

    /// Like `stats_from_leader`, for the time with every consumer at its prefetch.
    pub(crate) fn time_at_prefetch_from_leader(&self, queue: &Queue) -> Option<Stopwatch> {
        let Leader::Remote(node) = self.queue_leader(queue) else {
            return None;
        };
        self.remote_stats.time_at_prefetch(queue.id, node)
    }

    /// Sends the changed statistics to the other nodes, at most once a second. Called on each tick.
    pub(in crate::replication) fn tick_queue_stats(self: &Arc<Self>) {
        if self.remote_stats.is_scanning.load(Ordering::Acquire) {
            return;
        }
        let now = Instant::now();
        let are_all = {
            let mut last_sent = self.remote_stats.last_sent.lock();
            if last_sent.at.is_some_and(|at| now < at + SEND_INTERVAL) {
                return;
            }
            last_sent.at = Some(now);
            let are_all = last_sent.scans_until_full == 0;
            last_sent.scans_until_full = last_sent
                .scans_until_full
                .checked_sub(1)
                .unwrap_or(SCANS_BETWEEN_FULL_SCANS);
            are_all
        };
        let changed = std::mem::take(&mut *self.remote_stats.changed.lock());
        let count = if are_all {
            self.context().queues.len()
        } else {
            changed.len()
        };
        self.remote_stats.is_scanning.store(true, Ordering::Release);
        let this = Arc::clone(self);
        offload::in_background(Some(&Handle::current()), count as u64, move || {
            this.send_queue_stats(&changed, are_all);
            this.remote_stats
                .is_scanning
                .store(false, Ordering::Release);
        });
    }

    /// Sends the statistics of the queues that this node leads, among the `changed` ones or all.
    fn send_queue_stats(&self, changed: &[QueueId], are_all: bool) {
        // A node that refuses parked messages lists their queue each time.
        let changed = BTreeSet::from_iter(changed.iter().copied());
        let queues: Vec<Arc<Queue>> = if are_all {
            self.context().all_queues()
        } else {
            changed
                .iter()
                .filter_map(|id| self.context().queue(*id))
                .collect()
        };
        // Any other queue stays marked as changed until the full scan that follows an election.
        let led = queues
            .iter()
            .filter(|queue| self.queue_leader(queue) == Leader::Local);
        let stats = led.filter_map(|queue| {
            let stats = queue.with_state_unloaded(|state| {
                // A queue that has not been loaded yet is scanned again next time.
                state.stats_dirty = state.is_unloaded();
                if state.stats_dirty {
                    self.remote_stats.mark_changed(queue.id);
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
        let to_send = self.remote_stats.take_changed(stats, are_all);
        // After the queues are marked as unchanged, so that no later removal is missed.
        self.send_balances(&queues, are_all);
        for some in to_send.chunks(QUEUES_PER_MESSAGE) {
            let message = Wire::ExtendedQueueStats(some.iter().map(extended_row).collect());
            let times = prefetch_rows(clock::now(), some);
            for node in self.other_nodes() {
                self.send_to(node, &message);
                if !times.is_empty() {
                    self.send_to(node, &Wire::TimeAtPrefetch(times.clone()));
                }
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

    #[test]
    fn only_changed_stats_are_sent() {
        let remote_stats = RemoteStats::default();
        let (first, second) = (QueueId(1), QueueId(2));
        let to_send = |stats: Vec<_>| remote_stats.take_changed(stats.into_iter(), true);
        assert_eq!(
            to_send(vec![(first, ready(1)), (second, WireQueueStats::default())]),
            [(1, ready(1))]
        );
        assert_eq!(to_send(vec![(first, ready(1))]), []);
        assert_eq!(to_send(vec![(first, ready(2))]), [(1, ready(2))]);
        remote_stats.resend_all();
        assert_eq!(to_send(vec![(first, ready(2))]), [(1, ready(2))]);
        let some = |stats: Vec<_>| remote_stats.take_changed(stats.into_iter(), false);
        assert_eq!(some(vec![]), []);
        assert_eq!(some(vec![(first, ready(2))]), []);
        assert_eq!(some(vec![(first, ready(3))]), [(1, ready(3))]);
    }

    #[test]
    fn a_new_leader_replaces_the_stats_of_the_previous_one() {
        let remote_stats = RemoteStats::default();
        remote_stats.receive(NodeId(2), vec![(1, ready(9))]);
        let now = [(QueueId(1), WireQueueStats::default())];
        assert_eq!(
            remote_stats.take_changed(now.into_iter(), true),
            [(1, WireQueueStats::default())]
        );
    }

    #[test]
    fn messages_in_memory_do_not_alter_the_encoding_that_older_nodes_read() {
        let mut stats = ready(3);
        stats.resident.messages = 2;
        stats.at_prefetch.set_running(Timestamp(5), true);
        let released = postcard::to_stdvec(&(stats.counts, stats.traffic)).unwrap();
        assert_eq!(postcard::to_stdvec(&stats).unwrap(), released);
    }

    #[test]
    fn the_time_at_prefetch_is_kept_until_another_node_reports_the_queue() {
        let remote_stats = RemoteStats::default();
        let report = |node| remote_stats.receive_extended(node, vec![(1, ready(9), [0; 4])]);
        let total = |node| {
            let watch = remote_stats.time_at_prefetch(QueueId(1), node);
            watch.map(|watch| watch.total(Timestamp(0)).0)
        };
        report(NodeId(2));
        remote_stats.receive_time_at_prefetch(NodeId(2), vec![(1, 70, false)]);
        report(NodeId(2));
        assert_eq!(total(NodeId(2)), Some(70));
        report(NodeId(3));
        remote_stats.receive_time_at_prefetch(NodeId(2), vec![(1, 80, false)]);
        assert_eq!((total(NodeId(2)), total(NodeId(3))), (None, Some(0)));
    }

    #[test]
    fn queue_stats_round_trip() {
        let stats = ready(3);
        assert_eq!(WireQueueStats::of(&stats.counts(), &stats.traffic()), stats);
    }
}
