//! Settling deliveries: `basic.ack`, `basic.nack`, `basic.reject` and `basic.recover`.
//!
//! Delivery tags are resolved at once. The settlements reach their queues at the end of the turn,
//! unless they are deferred (`deferred_acks`).

use std::iter::once;
use std::sync::Arc;

use broker_core::Refusal;
use broker_core::channel::ChannelMode;
use broker_core::queue::{DiscardCause, EntryId, ReturnCause, Settlement};
use broker_core::settings::QueueKind;
use smallvec::SmallVec;

use super::{Channel, deferred_acks};
use crate::base::offload;
use crate::client::channel_state::ChannelDeliveries;
use crate::queue::{Queue, QueueDriver, QueueRole};
use crate::stats::traffic::QueueTraffic;

impl Channel {
    /// Handles `basic.ack`.
    ///
    /// # Errors
    /// The tag is unknown or already settled.
    pub fn ack(&mut self, tag: u64, multiple: bool) -> Result<(), Refusal> {
        self.ack_each(once((tag, multiple)))
    }

    /// Handles consecutive `basic.ack` methods, each given as its tag and its `multiple` flag.
    ///
    /// # Errors
    /// A tag is unknown or already settled. The acks before it take effect.
    pub fn ack_each(&mut self, tags: impl Iterator<Item = (u64, bool)>) -> Result<(), Refusal> {
        self.settle(tags, Settlement::Ack)
    }

    /// Handles `basic.nack`.
    ///
    /// # Errors
    /// The tag is unknown or already settled.
    pub fn nack(&mut self, tag: u64, multiple: bool, requeue: bool) -> Result<(), Refusal> {
        let how = if requeue && multiple && self.state.connection.claims_to_be_link {
            Settlement::Requeue(ReturnCause::Nack.excused_if(true))
        } else if requeue {
            self.requeue_for(ReturnCause::Nack)
        } else {
            Settlement::Discard(DiscardCause::Nack)
        };
        self.settle(once((tag, multiple)), how)
    }

    /// Requeues a delivery that was only looked at, and so has not failed.
    ///
    /// # Errors
    /// The tag is unknown or already settled.
    pub fn put_back(&mut self, tag: u64) -> Result<(), Refusal> {
        self.settle(once((tag, false)), Settlement::requeue(ReturnCause::Broker))
    }

    /// Handles `basic.reject`.
    ///
    /// # Errors
    /// The tag is unknown or already settled.
    pub fn reject(&mut self, tag: u64, requeue: bool) -> Result<(), Refusal> {
        let how = if requeue {
            self.requeue_for(ReturnCause::Reject)
        } else {
            Settlement::Discard(DiscardCause::Reject)
        };
        self.settle(once((tag, false)), how)
    }

    /// Handles `basic.recover`. All unacked deliveries are requeued at the end of the turn, so that
    /// `recover-ok` precedes the redeliveries.
    ///
    /// # Errors
    /// `requeue` is false, which is not implemented.
    pub fn recover(&mut self, requeue: bool) -> Result<(), Refusal> {
        if !requeue {
            return Err(Refusal::RecoverWithoutRequeue);
        }
        self.requeue_all(ReturnCause::Recover);
        Ok(())
    }

    pub(super) fn requeue_all(&mut self, cause: ReturnCause) {
        self.resolved.clear();
        let mut deliveries = self.state.deliveries.lock();
        deliveries.unacked.take_all(&mut self.resolved);
        deliveries.update_quotas();
        drop(deliveries);
        self.buffer_settles(self.requeue_for(cause));
    }

    fn requeue_for(&self, cause: ReturnCause) -> Settlement {
        Settlement::Requeue(self.node.engine.requeue_of(&self.state.connection, cause))
    }

    fn settle(
        &mut self,
        tags: impl Iterator<Item = (u64, bool)>,
        how: Settlement,
    ) -> Result<(), Refusal> {
        self.resolved.clear();
        if self.state.connection.ack_barriers.is_used()
            && self.mode != ChannelMode::Tx
            && !matches!(how, Settlement::Requeue(_))
        {
            return self.settle_behind_barriers(tags, how);
        }
        let keep = |deliveries: &mut ChannelDeliveries, taken: &[_]| match how {
            _ if !self.node.context().is_clustered() => {}
            _ if self.mode == ChannelMode::Tx => deliveries.uncommitted.extend_from_slice(taken),
            // Any leader may deliver a requeued message to anyone, so it need not be tracked across
            // a failover.
            Settlement::Requeue(_) => {}
            _ => deliveries.settling.extend_from_slice(taken),
        };
        let taken = self.state.take_settled(tags, keep, &mut self.resolved);
        self.count_late_settles();
        if self.mode == ChannelMode::Tx {
            let held = self.transaction.settle(how, &mut self.resolved);
            self.update_uncommitted_counts();
            return taken.and(held);
        }
        self.buffer_settles(how);
        taken
    }

    #[inline(never)]
    fn settle_behind_barriers(
        &mut self,
        tags: impl Iterator<Item = (u64, bool)>,
        how: Settlement,
    ) -> Result<(), Refusal> {
        let covers_all = self.state.connection.ack_barriers.covering_all();
        let mut due = Vec::new();
        let keep = |deliveries: &mut ChannelDeliveries, taken: &[_]| {
            due = deferred_acks::defer(deliveries, taken, how, covers_all);
            if self.node.context().is_clustered() {
                deliveries.settling.extend_from_slice(&due);
            }
        };
        let taken = self.state.take_settled(tags, keep, &mut self.resolved);
        self.count_late_settles();
        let from = self.settles.len();
        (self.settles).extend(due.into_iter().map(|it| (it.queue, it.entry, how)));
        self.settles[from..].sort_by_key(|(queue, ..)| *queue);
        self.return_retry_passes(from);
        taken
    }

    /// Returns the passes that this turn's settlements from this position on free. It cannot wait for
    /// the end of the turn, which may have further retries.
    #[inline]
    pub(super) fn return_retry_passes(&self, from: usize) {
        let connection = &self.state.connection;
        if !connection.flow.has_retried() {
            return;
        }
        for run in self.settles[from..].chunk_by(|a, b| a.0 == b.0 && a.2 == b.2) {
            if !matches!(run[0].2, Settlement::Requeue(_))
                && let Some(queue) = self.node.context().queue(run[0].0)
            {
                queue.admission.return_passes(connection.id, run.len());
            }
        }
    }

    /// Counts settlements that arrived after their delivery had timed out. They are rare, so each
    /// may take its queue's lock.
    fn count_late_settles(&self) {
        let late = self.resolved.late();
        self.node
            .context()
            .stats
            .counters
            .settled_late(late.len() as u64);
        for of_queue in late.chunk_by(|one, other| one == other) {
            if let Some(queue) = self.node.context().queue(of_queue[0]) {
                let count = of_queue.len() as u64;
                queue.with_state(|state| state.machine.count_late_settles(count));
            }
        }
    }

    /// Adds the resolved deliveries to this turn's settlements, sorted by queue. Each queue must
    /// get its part of one method at once, or it would redeliver before all of its requeued
    /// messages are back.
    fn buffer_settles(&mut self, how: Settlement) {
        let from = self.settles.len();
        if matches!(how, Settlement::Requeue(_)) && from > 0 {
            self.requeue_starts.push(from);
        }
        let items = self.resolved.items().iter();
        self.settles
            .extend(items.map(|unsettled| (unsettled.queue, unsettled.entry, how)));
        self.settles[from..].sort_by_key(|(queue, ..)| *queue);
        self.return_retry_passes(from);
    }

    /// Passes this turn's settlements to their queues, in order. Consecutive settlements of one
    /// kind for one queue take its lock once.
    pub(super) fn flush_settles(&mut self) {
        if self.settles.is_empty() {
            return;
        }
        let settles = std::mem::take(&mut self.settles);
        let mut end = 0;
        for run in settles.chunk_by(|a, b| a.0 == b.0 && a.2 == b.2) {
            end += run.len();
            // If the queue has been deleted, there is nothing to settle. That is not an error.
            let Some(queue) = self.node.context().queue(run[0].0) else {
                continue;
            };
            if run[0].2 == Settlement::Ack {
                let acked = QueueTraffic {
                    ack: run.len() as u64,
                    ..QueueTraffic::default()
                };
                self.state.deliveries.lock().stats.add(queue.id, acked);
            }
            if let QueueDriver::Logged(group) = queue.driver
                && !self.settled_groups.contains(&group)
            {
                self.settled_groups.push(group);
            }
            let entries: SmallVec<_, 64> = run.iter().map(|(_, entry, _)| *entry).collect();
            match run[0].2 {
                how @ Settlement::Requeue(_) if queue.kind == QueueKind::Classic => {
                    self.requeue_by_method(&queue, (&entries, end - run.len()), how)
                }
                how => self.settle_run(&queue, &entries, how),
            }
        }
        self.settles = settles;
        self.settles.clear();
        self.requeue_starts.clear();
        if self.node.context().is_clustered() {
            self.state.deliveries.lock().clear_settling();
        }
        self.node.engine.wake_channel_quotas(&self.state);
    }

    /// Passes on a run, which begins at this position of the turn's settlements, one method at a time.
    /// Together they would overflow a length limit that none of them exceeds.
    // rabbitmq: a classic queue drops and delivers after each requeue
    fn requeue_by_method(
        &mut self,
        queue: &Arc<Queue>,
        (entries, mut position): (&[EntryId], usize),
        how: Settlement,
    ) {
        let starts = std::mem::take(&mut self.requeue_starts);
        let is_same_method = |_: &EntryId, _: &EntryId| {
            position += 1;
            starts.binary_search(&position).is_err()
        };
        for of_method in entries.chunk_by(is_same_method) {
            self.settle_run(queue, of_method, how);
        }
        self.requeue_starts = starts;
    }

    fn settle_run(&mut self, queue: &Arc<Queue>, entries: &[EntryId], how: Settlement) {
        let (node, channel, last) = (&self.node, self.state.id, &mut self.last_settles);
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => {
                let acked = stream.settle(channel, entries, how);
                return node.context().stats.counters.acked(acked);
            }
        }
        offload::in_place(entries.len() as u64, || match &node.replication {
            Some(replication) => {
                let client = &replication.leader_client;
                client.settle((queue, channel), entries, how, last);
            }
            None => node.engine.with_queue(queue, |deferred| {
                queue.settle_local(node.context(), channel, entries, how, deferred);
            }),
        });
    }
}
