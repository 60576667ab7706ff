//! The values of every queue of the cluster that are sampled for rates and history.

use broker_core::VhostName;
use broker_core::metadata::QueueId;
use broker_core::queue::QueueCounts;
use rustc_hash::FxHashMap;

use super::QueueSelection;
use super::queue::QueueIdRange;
use crate::base::clock;
use crate::broker::Broker;
use crate::replication::rpc::Leader;
use crate::stats::traffic::QueueTraffic;

/// The node that runs a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueLeader {
    /// This node.
    Local,
    /// The node with this number.
    Remote(u64),
    /// The queue has no leader that this node knows of.
    Unknown,
}

/// The current values of one queue.
#[derive(Clone, Copy, Debug)]
pub struct QueueSample {
    /// The queue.
    pub id: QueueId,
    /// The queue's leader.
    pub leader: QueueLeader,
    /// Whether `traffic` is the sum over all leaders. If not, each leader counts for itself.
    pub spans_leaders: bool,
    /// Whether `counts` and `traffic` are known; see [`Broker::known_queue_counts`]. If not, they
    /// are zero.
    pub is_known: bool,
    /// The message counts, as the leader last reported them.
    pub counts: QueueCounts,
    /// The message counters, as the leader last reported them.
    pub traffic: QueueTraffic,
    /// See [`Broker::queue_id_range`].
    pub id_range: Option<QueueIdRange>,
    /// The total time for which this node has found the queue overfull, or 0 if it has no limit.
    pub overfull_ms: u64,
    /// Whether the queue holds a channel of this node, or a memory or disk limit blocks it.
    pub is_blocking: bool,
}

impl Broker {
    /// Calls `sample` for each selected queue, locking each queue briefly. Unlike
    /// [`Broker::for_each_queue`], it also has the counts of the queues that other nodes lead.
    pub fn sample_queues(
        &self,
        selection: &QueueSelection,
        mut sample: impl FnMut(&VhostName, QueueSample),
    ) {
        let (mut sources, now) = (FxHashMap::default(), clock::now());
        self.visit_queues(selection, |queue| {
            let source = sources.entry(queue.driver);
            let source = *source.or_insert_with(|| self.stats_source(&queue));
            let leader = match source.leader {
                Leader::Local => QueueLeader::Local,
                Leader::Remote(node) => QueueLeader::Remote(node.0),
                Leader::Unknown => QueueLeader::Unknown,
            };
            let stats = self.known_stats(&queue, source);
            let (counts, traffic) = stats.unwrap_or_default();
            let totals = stats.and_then(|_| self.totals_of_all_leaders(&queue));
            let (overfull_ms, is_blocking) = if queue.admission.is_unrestricted() {
                (0, false)
            } else {
                queue.admission.with_state(|state| {
                    let is_limited = state.lacks_memory() || state.disk_limit().is_some();
                    let is_blocking = is_limited || state.held().next().is_some();
                    (state.fullness.overfull_ms(now), is_blocking)
                })
            };
            let has_messages = counts.messages() > 0;
            sample(
                &queue.vhost,
                QueueSample {
                    id: queue.id,
                    leader,
                    is_known: stats.is_some(),
                    counts,
                    spans_leaders: totals.is_some(),
                    traffic: totals.map_or(traffic, |(totals, _)| totals.traffic),
                    id_range: has_messages.then(|| QueueIdRange::of(&queue)).flatten(),
                    overfull_ms,
                    is_blocking,
                },
            );
        });
    }
}
