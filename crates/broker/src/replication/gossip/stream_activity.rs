//! Sends what this node does for each stream to the other nodes, so that operators see the
//! consumers and the traffic of the whole cluster on every node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use broker_core::metadata::QueueId;
use cluster::NodeId;
use serde::{Deserialize, Serialize};

use super::Host;
use crate::engine::Engine;
use crate::queue::context::QueueContext;
use crate::replication::protocol::Wire;
use crate::stream::activity::{NodeActivity, StreamSummary};

/// Every so many rounds, unchanged reports are sent again, for nodes that have missed them.
const ROUNDS_BETWEEN_REPEATS: u32 = 5;

const REPORTS_PER_MESSAGE: usize = 64;

/// Part of the link protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::replication) struct StreamReport {
    queue: QueueId,
    activity: NodeActivity,
    /// Only from the leader, to a node without a replica.
    summary: Option<StreamSummary>,
}

impl StreamReport {
    /// Returns the largest of the values that the receiver adds up.
    pub(in crate::replication) fn largest(&self) -> u64 {
        let own = &self.activity;
        let summary = self.summary.as_ref();
        let size = summary.map_or(0, |own| own.next_offset.max(own.bytes).max(own.segments));
        let counts = [own.consumers, own.published, own.delivered, own.acked];
        counts.into_iter().fold(size, u64::max)
    }
}

/// Sends this node's reports in rounds.
#[derive(Default)]
pub(in crate::replication) struct StreamReporter {
    next_round: AtomicU32,
}

pub(super) fn on_stream_reports(context: &QueueContext, from: NodeId, reports: Vec<StreamReport>) {
    for report in reports {
        if let Some(queue) = context.queue(report.queue)
            && let Some(stream) = queue.as_stream()
        {
            if let Some(summary) = &report.summary {
                stream.follow_retention(&context.storage, summary);
            }
            stream.on_report(from.0, report.activity, report.summary);
        }
    }
}

/// Stops counting the stream consumers of a node whose link is down.
pub(super) fn forget_stream_consumers(engine: &Engine, node: NodeId) {
    for (_, stream) in engine.all_streams() {
        stream.on_node_down(node.0);
    }
}

impl StreamReporter {
    /// Makes the next round send the unchanged reports too.
    pub(super) fn resend_all(&self) {
        self.next_round.store(0, Ordering::Relaxed);
    }

    /// Sends the reports that are due. Called once a second.
    pub(in crate::replication) fn send_reports(&self, host: &impl Host) {
        let round = self.next_round.fetch_add(1, Ordering::Relaxed);
        let repeat = round.is_multiple_of(ROUNDS_BETWEEN_REPEATS);
        let (engine, nodes) = (host.engine(), host.peers());
        let mut reports: BTreeMap<NodeId, Vec<StreamReport>> = BTreeMap::new();
        for (queue, stream) in engine.all_streams() {
            let Some(activity) = stream.take_report(repeat) else {
                continue;
            };
            for node in &nodes {
                let needs_summary =
                    engine.context.leads(queue.driver) && !host.has_replica(*node, queue.driver);
                reports.entry(*node).or_default().push(StreamReport {
                    queue: queue.id,
                    activity,
                    summary: needs_summary.then(|| stream.summary()),
                });
            }
        }
        for (node, reports) in reports {
            for some in reports.chunks(REPORTS_PER_MESSAGE) {
                host.send(node, &Wire::StreamReports(some.to_vec()));
            }
        }
    }
}
