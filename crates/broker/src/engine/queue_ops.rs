//! Runs operations on a queue, together with the work that the queue defers. Consumer operations
//! are forwarded if another node leads the queue.

use std::sync::Arc;
use std::time::Duration;

use broker_core::channel::PublishOutcome;
use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ArrivalRules, ChannelId, ConsumerId, EntryId, Pause, Requeue};
use broker_core::settings::QueueSettings;
use storage::StorageError;

use super::Engine;
use crate::base::offload;
use crate::client::connection_state::ConnectionState;
use crate::format::batch::{self, IdList, RemovalRequest};
use crate::format::ids::stream_of;
use crate::log::completion::Completion;
use crate::queue::{Deferred, Queue, QueueDriver, QueueRole};

/// How long a stopping node waits for the commit of its last delivery intents.
const LAST_INTENTS_WAIT_MAX: Duration = Duration::from_secs(1);

impl Engine {
    /// Pauses a consumer, wherever its queue is led.
    pub(crate) fn pause(&self, queue: &Queue, consumer: ConsumerId, pause: Pause) {
        self.pause_in(queue, consumer, pause);
        if let Some(converted) = self.replacement_of(queue.id) {
            self.pause_in(&converted, consumer, pause);
        }
    }

    fn pause_in(&self, queue: &Queue, consumer: ConsumerId, pause: Pause) {
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => {
                if let Some(reader) = stream.reader(consumer) {
                    reader.pause(pause);
                }
                return;
            }
        }
        if let Some(cluster) = self.cluster() {
            cluster.record_pause(consumer, pause, true);
            if self.context.is_remote(queue) {
                return cluster.pause_remote(queue, consumer, pause);
            }
        }
        queue.pause(consumer, pause);
    }

    /// Clears one reason for a consumer's pause, wherever its queue is led.
    pub(crate) fn resume(&self, queue: &Arc<Queue>, consumer: ConsumerId, pause: Pause) {
        self.resume_in(queue, consumer, pause);
        if let Some(converted) = self.replacement_of(queue.id) {
            self.resume_in(&converted, consumer, pause);
        }
    }

    fn resume_in(&self, queue: &Arc<Queue>, consumer: ConsumerId, pause: Pause) {
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => {
                if let Some(reader) = stream.reader(consumer) {
                    reader.resume(pause);
                }
                return;
            }
        }
        if let Some(cluster) = self.cluster() {
            cluster.record_pause(consumer, pause, false);
            if self.context.is_remote(queue) {
                return cluster.resume_remote(queue, consumer, pause);
            }
        }
        self.with_queue(queue, |deferred| {
            queue.resume(&self.context, consumer, pause, deferred)
        });
    }

    /// Like [`Engine::resume`]. Does nothing for a deleted queue, whose consumers have been
    /// cancelled.
    pub(super) fn resume_by_id(&self, queue: QueueId, consumer: ConsumerId, pause: Pause) {
        if let Some(queue) = self.queue_or_replacement(queue) {
            self.resume(&queue, consumer, pause);
        }
    }

    /// Resumes the consumers that wait for space in a connection's outbox.
    pub(crate) fn resume_waiting(&self, session: &ConnectionState) {
        session.resume_waiting(|queue, consumer, pause| self.resume_by_id(queue, consumer, pause));
    }

    /// Removes a consumer, wherever its queue is led.
    pub(crate) fn remove_consumer(
        &self,
        queue: &Arc<Queue>,
        consumer: ConsumerId,
        deferred: &mut Deferred,
    ) {
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => {
                stream.cancel(consumer);
                return;
            }
        }
        if let Some(peers) = self.context.peers() {
            peers.consumer_removed(consumer);
        }
        if !self.context.is_remote(queue) {
            queue.remove_consumer(&self.context, consumer, deferred);
        }
        if let Some(converted) = self.replacement_of(queue.id)
            && !self.context.is_remote(&converted)
        {
            self.with_queue(&converted, |deferred| {
                converted.remove_consumer(&self.context, consumer, deferred)
            });
        }
    }

    /// Removes a channel's consumers from a queue and requeues its deliveries, wherever the queue
    /// is led.
    pub(crate) fn detach_from(
        &self,
        queue: &Arc<Queue>,
        channel: ChannelId,
        cause: Requeue,
        deferred: &mut Deferred,
    ) {
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => return stream.detach(channel),
        }
        if let Some(cluster) = self.cluster() {
            cluster.forget_channel(queue, channel);
            if self.context.is_remote(queue) {
                return cluster.detach_remote(queue, channel, cause);
            }
        }
        queue.detach(&self.context, channel, cause, deferred);
    }

    /// Removes the ready messages of a queue that this node leads. If only this node stores them, it
    /// waits until that is synced. Returns their number, or `None` if the write has failed.
    pub(crate) async fn purge_local(&self, queue: &Arc<Queue>) -> Option<u64> {
        let context = &self.context;
        let messages = offload::in_place(queue.counts().messages(), || {
            self.with_queue(queue, |deferred| queue.purge(context, deferred))
        });
        if let QueueDriver::Logged(group) = queue.driver {
            let (waiter, synced) = Completion::waiter();
            context
                .groups
                .stage_barrier(group, &context.write_backlog, waiter);
            if synced.await != Ok(PublishOutcome::Stored) || context.failure.has_failed() {
                return None;
            }
        }
        Some(messages)
    }

    /// Applies a committed purge or discard of this batch, on any member.
    pub(crate) fn apply_removal(
        &self,
        queue: &Queue,
        batch: &[u8],
        request: RemovalRequest,
        entries: IdList<'_>,
    ) -> Result<(), StorageError> {
        let entries = Vec::from_iter(entries.iter().map(EntryId));
        let messages = entries.len() as u64;
        let is_own = self.context.removal_results.is_own(request.id)
            && batch::request_id(batch).is_some_and(|id| id.node == self.node_id());
        offload::in_place(messages, || {
            queue.apply_removal(&self.context, request, entries, is_own)
        })?;
        self.context.removal_results.record(request, messages);
        Ok(())
    }

    /// Applies new settings to a queue.
    pub(crate) fn reconfigure(&self, queue: &Arc<Queue>, settings: &QueueSettings) {
        self.set_settings(queue, settings);
        self.enforce_settings(queue);
    }

    /// The first step of [`Engine::reconfigure`], which removes no message.
    pub(super) fn set_settings(&self, queue: &Arc<Queue>, settings: &QueueSettings) {
        self.context
            .set_arrival_rules(queue, ArrivalRules::of(settings));
        queue.admission.reconfigure(&self.context, queue, settings);
        if let Some(peers) = self.context.peers() {
            peers.limits_changed(queue);
        }
        // The entry stays locked, so that whoever sees the new limits also finds the time of the change.
        let changed_at = self.rejecting_limit_changed_at.entry(queue.id);
        let limits = queue.rejecting_limits();
        // Followers need the rules too: they read the keys of messages, and may become the leader.
        queue.set_rules(settings);
        if queue.rejecting_limits() == limits {
            drop(changed_at);
        } else {
            changed_at.insert(std::time::Instant::now());
        }
        queue.limit_first_deliveries(&self.context);
    }

    /// The second step of [`Engine::reconfigure`].
    pub(super) fn enforce_settings(&self, queue: &Arc<Queue>) {
        self.with_queue(queue, |deferred| {
            queue.enforce_rules(&self.context, deferred)
        });
        self.release_parked(queue);
    }

    /// Starts the deliveries and timers of a queue that this node begins to lead, and runs the
    /// deferred work.
    pub(crate) fn activate_queue(&self, queue: &Arc<Queue>) {
        self.with_queue(queue, |deferred| {
            queue.start_leading(&self.context, deferred)
        });
    }

    /// Logs that the queues of a group deliver nothing more, if this node leads it.
    pub(crate) fn withdraw_intents(&self, group: GroupId) {
        let context = &self.context;
        if !context.leaders.is_leading(group) {
            return;
        }
        context.over_all_queues(|| {
            for queue in self.queues_of(stream_of(group)) {
                queue.withdraw_intents(context);
            }
        });
        context.groups.propose_all(group);
    }

    /// Withdraws the intents of the replicated groups that a stopping node still leads, such as those
    /// that have no other member, and waits for the commit. Until then they serve the consumers on other
    /// nodes.
    pub(crate) async fn withdraw_last_intents(&self) {
        let context = &self.context;
        let is_led =
            |group: &GroupId| self.replicates(*group) && context.leaders.is_leading(*group);
        let commits = GroupId::up_to(self.group_count)
            .filter(is_led)
            .map(|group| {
                self.withdraw_intents(group);
                let (waiter, committed) = Completion::waiter();
                let groups = &context.groups;
                groups.stage_barrier(group, &context.write_backlog, waiter);
                groups.propose_all(group);
                committed
            });
        // Without the commit, the next leader only flags more messages.
        let commits = futures::future::join_all(commits);
        let _ = tokio::time::timeout(LAST_INTENTS_WAIT_MAX, commits).await;
    }

    /// Runs the periodic check of the queues that log their deliveries or wait for the log.
    pub(crate) fn check_delivery_records(&self) {
        let listed = std::mem::take(&mut *self.context.queues_to_check.lock());
        for queue in listed.into_iter().filter_map(|id| self.context.queue(id)) {
            self.with_queue(&queue, |deferred| {
                queue.check_records(&self.context, deferred)
            });
        }
    }

    /// Updates the memory accounting and the admission control of a queue whose contents were changed
    /// by another node's decisions, and releases the parked messages that fit now.
    pub(crate) fn refresh_size(&self, queue: &Arc<Queue>) {
        if queue.report_current_size(&self.context) {
            self.release_parked(queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use broker_core::queue::RemovalReason;

    use super::*;
    use crate::engine::route::Route;
    use crate::engine::testing;
    use crate::engine::transient::TransientBatch;
    use crate::format::batch::{EntryMeta, NewMessage};
    use crate::queue::removal::logged_removal::Selection;

    #[test]
    fn a_logged_purge_counts_for_the_node_before_it_is_applied_and_not_again() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        let context = &engine.context;
        let queue = engine.add_declared_queue(engine.new_queue(&testing::transient_queue()));
        let route = Arc::new(Route::of(std::iter::once(queue.clone())));
        let (meta, message) = (EntryMeta::default(), NewMessage::EMPTY);
        let mut turn = TransientBatch::default();
        route.admit_internal(&engine, &message);
        route.send(&engine, &meta, &message, &mut turn, || Completion::Ignored);
        turn.flush(&engine);
        let of_node = || context.stats.removals.totals().get(RemovalReason::Purged);
        let of_queue = || {
            let balance = queue.with_state(|state| state.balance()).unwrap();
            let purged = balance.removed.get(RemovalReason::Purged);
            (balance.entered, balance.present, purged)
        };

        let all = Selection::Purge {
            from: EntryId(0),
            bound: None,
            count_max: 10,
        };
        let begun = engine.with_queue(&queue, |deferred| {
            queue.begin_removal(context, 1, all, deferred)
        });
        let (request, entries) = begun.unwrap();
        assert_eq!((of_node(), of_queue()), (1, (1, 1, 0)));

        queue
            .apply_removal(context, request, entries, true)
            .unwrap();
        assert_eq!((of_node(), of_queue()), (1, (1, 0, 1)));
    }
}
