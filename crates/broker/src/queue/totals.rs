//! This node's part of the totals of a replicated queue (`stats::totals`).

use broker_core::Millis;

use super::context::QueueContext;
use super::{Queue, QueueState};
use crate::base::clock;
use crate::stats::totals::{ACK_LATENCIES_MAX, QueueTotals, RunCounts};

impl QueueState {
    /// Returns what this node has counted since it started, in all its terms as the leader.
    pub(crate) fn own_totals(&self) -> QueueTotals {
        let removals = self.removals.as_deref();
        QueueTotals {
            traffic: self.clients.traffic,
            deaths: removals.map(|own| own.deaths).unwrap_or_default(),
            waits: self.waits(),
            removed: removals.map(|own| own.since_start()).unwrap_or_default(),
        }
    }

    /// Returns the ack latencies of the consumers, or those that this node saw last as the leader.
    pub(super) fn ack_latencies(&self) -> Vec<(u64, Millis)> {
        if self.machine.counts().consumers == 0 {
            let earlier = self.removals.as_ref().and_then(|own| own.earlier.as_ref());
            return earlier
                .map(|own| own.ack_latencies.clone())
                .unwrap_or_default();
        }
        let consumers = self.machine.consumers();
        let known = consumers.filter_map(|view| Some((view.consumer.id.0, view.ack_latency?)));
        known.take(ACK_LATENCIES_MAX).collect()
    }
}

impl Queue {
    /// Returns this node's counts for the other nodes, if the queue is replicated and there are any.
    pub(crate) fn run_counts(&self, context: &QueueContext) -> Option<RunCounts> {
        if !self.driver.is_replicated() {
            return None;
        }
        let (own, latencies) =
            self.with_state_unloaded(|state| (state.own_totals(), state.ack_latencies()))?;
        let histories = &context.stats.histories;
        RunCounts::new(
            (histories.run, histories.started_at),
            clock::now(),
            own,
            latencies,
        )
    }
}
