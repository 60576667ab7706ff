//! The statistics of a stream.
//!
//! Each node serves and counts its own consumers, and reports that to the others. The leader also
//! reports a [`StreamSummary`] to the nodes without a replica.

use std::collections::BTreeMap;

use broker_core::queue::QueueCounts;
use broker_core::queue_forecast::{MessageVolume, RecentArrivals};
use broker_core::settings::QueueKind;
use broker_core::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use super::Stream;
use crate::base::clock;
use crate::stats::traffic::QueueTraffic;

/// The least time between two incidents about the unreadable messages of one stream.
const UNREADABLE_INCIDENT_INTERVAL: Millis = Millis(60_000);

/// What one node has done for a stream since it started. Part of the link protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeActivity {
    pub(crate) consumers: u64,
    /// The messages that the node has appended as the leader.
    pub(crate) published: u64,
    pub(crate) delivered: u64,
    pub(crate) acked: u64,
}

/// The state of a stream's log, as operators see it. Part of the link protocol.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StreamSummary {
    pub(crate) applied_index: u64,
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
    pub(crate) bytes: u64,
    pub(crate) segments: u64,
    pub(crate) first_arrived_ms: u64,
    pub(crate) last_arrived_ms: u64,
}

/// The named offsets of a stream, with the bounds that give their lag. Part of the link protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NamedOffsets {
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
    pub(crate) by_name: BTreeMap<String, u64>,
}

#[derive(Default)]
pub(super) struct Activity {
    pub(super) local: NodeActivity,
    /// The last report of each other node.
    remote: BTreeMap<u64, NodeActivity>,
    from_leader: Option<StreamSummary>,
    /// The activity and the applied index in this node's last report.
    reported: (NodeActivity, u64),
    last_unreadable_incident: Option<Timestamp>,
    arrivals: RecentArrivals,
}

fn stats_of(
    (messages, bytes): (u64, u64),
    nodes: impl IntoIterator<Item = NodeActivity>,
) -> (QueueCounts, QueueTraffic) {
    let mut counts = QueueCounts {
        ready: messages,
        ready_bytes: bytes,
        persistent: messages,
        persistent_bytes: bytes,
        ..QueueCounts::default()
    };
    let mut traffic = QueueTraffic::default();
    for node in nodes {
        counts.consumers += node.consumers;
        traffic.publish += node.published;
        traffic.deliver += node.delivered;
        traffic.ack += node.acked;
    }
    (counts, traffic)
}

impl Stream {
    /// Counts appended messages for the disk forecast.
    pub(crate) fn record_arrivals(&self, arrived: MessageVolume) {
        let (counts, _) = self.local_stats();
        let stored = || MessageVolume::stored(QueueKind::Stream, &counts);
        self.activity
            .lock()
            .arrivals
            .record(clock::now(), arrived, stored);
    }

    /// Returns the input of the disk forecast.
    pub(crate) fn arrivals(&self) -> RecentArrivals {
        self.activity.lock().arrivals
    }

    pub(crate) fn count_published(&self, messages: u64) {
        self.activity.lock().local.published += messages;
    }

    /// Records a failed read, and returns whether it is to be reported as an incident.
    pub(crate) fn record_unreadable(&self, now: Timestamp) -> bool {
        let mut activity = self.activity.lock();
        let last = activity.last_unreadable_incident;
        let is_due = last.is_none_or(|last| now.since(last) >= UNREADABLE_INCIDENT_INTERVAL);
        if is_due {
            activity.last_unreadable_incident = Some(now);
        }
        is_due
    }

    /// Returns the counts of this node's replica and consumers.
    pub(crate) fn local_stats(&self) -> (QueueCounts, QueueTraffic) {
        let (_, size) = self.local_size();
        stats_of(size, [self.activity.lock().local])
    }

    /// Returns the counts of the whole cluster, as far as this node knows them.
    pub(crate) fn cluster_stats(&self) -> (QueueCounts, QueueTraffic) {
        let (applied_index, size) = self.local_size();
        let activity = self.activity.lock();
        let size = match &activity.from_leader {
            Some(newer) if newer.applied_index > applied_index => {
                let messages = newer.next_offset.saturating_sub(newer.first_offset);
                (messages, newer.bytes)
            }
            _ => size,
        };
        let nodes = activity.remote.values().copied().chain([activity.local]);
        stats_of(size, nodes)
    }

    /// Returns the applied index of this node's replica, with its messages and bytes.
    fn local_size(&self) -> (u64, (u64, u64)) {
        let log = self.log.lock();
        let messages = log.state.next_offset - log.state.first_offset;
        (log.state.applied_index, (messages, log.segments.bytes()))
    }

    /// Returns the state of this node's replica, or the one that the leader has reported if that is
    /// newer.
    pub(crate) fn summary(&self) -> StreamSummary {
        let applied_index = self.applied_index();
        if let Some(newer) = &self.activity.lock().from_leader
            && newer.applied_index > applied_index
        {
            return *newer;
        }
        let log = self.log.lock();
        StreamSummary {
            applied_index: log.state.applied_index,
            first_offset: log.state.first_offset,
            next_offset: log.state.next_offset,
            bytes: log.segments.bytes(),
            segments: log.segments.count() as u64,
            first_arrived_ms: log.state.first_arrived_ms,
            last_arrived_ms: log.state.last_arrived_ms,
        }
    }

    /// Returns the named offsets of this node's replica.
    pub(crate) fn named_offsets(&self) -> NamedOffsets {
        let log = self.log.lock();
        NamedOffsets {
            first_offset: log.state.first_offset,
            next_offset: log.state.next_offset,
            by_name: log.state.named_offsets.clone(),
        }
    }

    /// Returns the number of consumers on each node that has any. `me` is this node's number.
    pub(crate) fn readers_by_node(&self, me: u64) -> BTreeMap<u64, u64> {
        let activity = self.activity.lock();
        let nodes = activity.remote.iter().chain([(&me, &activity.local)]);
        let consumers = nodes.map(|(node, own)| (*node, own.consumers));
        consumers.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns this node's activity for a report, if that or the log has changed since the last
    /// one. With `repeat`, it is enough that there is anything to report.
    pub(crate) fn take_report(&self, repeat: bool) -> Option<NodeActivity> {
        let applied_index = self.applied_index();
        let mut activity = self.activity.lock();
        let current = (activity.local, applied_index);
        let before = std::mem::replace(&mut activity.reported, current);
        let is_due = current != before || (repeat && current != (NodeActivity::default(), 0));
        is_due.then_some(current.0)
    }

    pub(crate) fn on_report(&self, node: u64, own: NodeActivity, summary: Option<StreamSummary>) {
        let mut activity = self.activity.lock();
        activity.remote.insert(node, own);
        if summary.is_some() {
            activity.from_leader = summary;
        }
    }

    /// Stops counting the consumers of a node that cannot be reached.
    pub(crate) fn on_node_down(&self, node: u64) {
        if let Some(own) = self.activity.lock().remote.get_mut(&node) {
            own.consumers = 0;
        }
    }
}
