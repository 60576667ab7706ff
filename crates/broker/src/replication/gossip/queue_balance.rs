//! Sends the counts of removed messages to all other nodes, with the statistics of their queues.
//!
//! A queue's leader counts the messages that were in the queue. Every node counts those that it has
//! parked for the queue and not enqueued. A queue from which nothing has left is not reported.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::{MessageBalance, RemovalCounts, RemovalReason, WorkCounts};
use broker_core::time::Stopwatch;
use broker_core::{Millis, Timestamp};
use cluster::NodeId;
use dashmap::DashMap;
use serde::{Deserialize, Serialize};

use crate::base::clock;
use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::protocol::Wire;
use crate::replication::rpc::Leader;

const QUEUES_PER_MESSAGE: usize = 512;

/// Counts that are not zero, each after the position of its reason in [`RemovalReason::ALL`].
type WireCounts = Box<[(u8, u64)]>;

fn encode(counts: &RemovalCounts) -> WireCounts {
    let counts = counts.iter();
    counts
        .map(|(reason, count)| (reason as u8, count))
        .collect()
}

/// Skips the reasons of a later release.
fn decode(counts: &WireCounts) -> impl Iterator<Item = (RemovalReason, u64)> {
    let reason_at = |position: u8| RemovalReason::ALL.get(usize::from(position));
    let counts = counts.iter();
    counts.filter_map(move |(position, count)| Some((*reason_at(*position)?, *count)))
}

/// What one node has counted for one queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::replication) struct WireBalance {
    queue: QueueId,
    /// From the leader: the messages that have entered, are present and were removed.
    led: Option<(u64, u64, WireCounts)>,
    parked: WireCounts,
    /// From the leader of a work queue: its keys, groups, blocked groups and milliseconds throttled.
    work: Option<Box<[u64; 4]>>,
}

/// The latest report of each node about each queue.
#[derive(Default)]
pub(in crate::replication) struct RemoteBalances(DashMap<(QueueId, NodeId), WireBalance>);

impl RemoteBalances {
    pub(in crate::replication) fn receive(&self, from: NodeId, rows: Vec<WireBalance>) {
        for row in rows {
            self.0.insert((row.queue, from), row);
        }
    }

    pub(in crate::replication) fn forget(&self, node: NodeId) {
        self.0.retain(|(_, from), _| *from != node);
    }
}

impl Replication {
    /// Returns the balance that a queue's leader has reported, if that is another node.
    pub(crate) fn balance_from_leader(&self, queue: &Queue) -> Option<MessageBalance> {
        let Leader::Remote(node) = self.queue_leader(queue) else {
            return None;
        };
        let row = self.remote_balances.0.get(&(queue.id, node))?;
        let (entered, present, removed) = row.led.as_ref()?;
        let mut balance = MessageBalance {
            entered: *entered,
            present: *present,
            ..MessageBalance::default()
        };
        decode(removed).for_each(|(reason, count)| balance.removed.add(reason, count));
        Some(balance)
    }

    /// Replaces the counts that only a queue's leader knows, if that is another node.
    pub(crate) fn use_work_counts_of_leader(&self, queue: &Queue, counts: &mut WorkCounts) {
        if let Leader::Remote(node) = self.queue_leader(queue)
            && let Some(row) = self.remote_balances.0.get(&(queue.id, node))
            && let Some(&[keys, groups, blocked_groups, throttled_ms]) = row.work.as_deref()
        {
            let throttled = Stopwatch::showing(Timestamp::default(), Millis(throttled_ms), false);
            *counts = WorkCounts {
                keys,
                groups,
                blocked_groups,
                throttled,
                ..*counts
            };
        }
    }

    /// Adds the messages that other nodes have parked for a queue and not enqueued.
    pub(crate) fn add_parked_elsewhere(&self, queue: QueueId, balance: &mut MessageBalance) {
        for node in self.other_nodes() {
            if let Some(row) = self.remote_balances.0.get(&(queue, node)) {
                decode(&row.parked)
                    .for_each(|(reason, count)| balance.add_never_enqueued(reason, count));
            }
        }
    }

    /// Sends what this node has counted for these queues. If they are all, it also drops the reports
    /// about deleted ones.
    pub(super) fn send_balances(&self, queues: &[Arc<Queue>], are_all: bool) {
        if are_all {
            let reports = &self.remote_balances.0;
            reports.retain(|(queue, _), _| self.context().has_queue(*queue));
        }
        let rows = Vec::from_iter(queues.iter().filter_map(|queue| self.local_balance(queue)));
        let nodes = self.other_nodes();
        for some in rows.chunks(QUEUES_PER_MESSAGE) {
            let message = Wire::QueueBalances(some.to_vec());
            for node in &nodes {
                self.send_to(*node, &message);
            }
        }
    }

    fn local_balance(&self, queue: &Queue) -> Option<WireBalance> {
        let (mut led, mut work) = (None, None);
        if self.queue_leader(queue) == Leader::Local {
            queue.with_state_unloaded(|state| {
                led = state.removals.is_some().then(|| state.balance());
                work = state.machine.work_settings().map(|_| {
                    let own = state.machine.work_counts();
                    Box::new([
                        own.keys,
                        own.groups,
                        own.blocked_groups,
                        own.throttled.total(clock::now()).0,
                    ])
                });
            });
        }
        let parked = self.context().stats.removals.parked_for(queue.id);
        (led.is_some() || parked.is_some() || work.is_some()).then(|| WireBalance {
            work,
            queue: queue.id,
            led: led.map(|own| (own.entered, own.present, encode(&own.removed))),
            parked: encode(&parked.unwrap_or_default()),
        })
    }
}
