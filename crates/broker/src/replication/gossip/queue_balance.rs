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

use super::Host;
use crate::base::clock;
use crate::queue::Queue;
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
    pub(super) fn receive(&self, from: NodeId, rows: Vec<WireBalance>) {
        for row in rows {
            self.0.insert((row.queue, from), row);
        }
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.0.retain(|(_, from), _| *from != node);
    }

    /// Returns the balance that a queue's leader has reported.
    pub(in crate::replication) fn reported_by(
        &self,
        leader: NodeId,
        queue: QueueId,
    ) -> Option<MessageBalance> {
        let row = self.0.get(&(queue, leader))?;
        let (entered, present, removed) = row.led.as_ref()?;
        let mut balance = MessageBalance {
            entered: *entered,
            present: *present,
            ..MessageBalance::default()
        };
        decode(removed).for_each(|(reason, count)| balance.removed.add(reason, count));
        Some(balance)
    }

    /// Replaces the counts that only a queue's leader knows with those that it has reported.
    pub(in crate::replication) fn use_work_counts(
        &self,
        leader: NodeId,
        queue: QueueId,
        counts: &mut WorkCounts,
    ) {
        if let Some(row) = self.0.get(&(queue, leader))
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

    /// Adds the messages that another node has parked for a queue and not enqueued.
    pub(in crate::replication) fn add_parked(
        &self,
        node: NodeId,
        queue: QueueId,
        balance: &mut MessageBalance,
    ) {
        if let Some(row) = self.0.get(&(queue, node)) {
            decode(&row.parked)
                .for_each(|(reason, count)| balance.add_never_enqueued(reason, count));
        }
    }

    /// Sends what this node has counted for these queues. If they are all, it also drops the reports
    /// about deleted ones.
    pub(super) fn send(&self, host: &impl Host, queues: &[Arc<Queue>], are_all: bool) {
        if are_all {
            let context = &host.engine().context;
            self.0.retain(|(queue, _), _| context.has_queue(*queue));
        }
        let rows = Vec::from_iter(queues.iter().filter_map(|queue| local_balance(host, queue)));
        for some in rows.chunks(QUEUES_PER_MESSAGE) {
            host.broadcast(&Wire::QueueBalances(some.to_vec()));
        }
    }
}

fn local_balance(host: &impl Host, queue: &Queue) -> Option<WireBalance> {
    let (mut led, mut work) = (None, None);
    if host.queue_leader(queue) == Leader::Local {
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
    let parked = host.engine().context.stats.removals.parked_for(queue.id);
    (led.is_some() || parked.is_some() || work.is_some()).then(|| WireBalance {
        work,
        queue: queue.id,
        led: led.map(|own| (own.entered, own.present, encode(&own.removed))),
        parked: encode(&parked.unwrap_or_default()),
    })
}
