//! Runs the work that a queue defers until its lock is released.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::metadata::{MetadataChange, QueueDeleteReason};
use broker_core::queue::{ReturnCause, TimedOut, TimeoutAction};

use super::{Engine, PendingDeletion, dead_letter, firehose};
use crate::client::channel_state::ChannelState;
use crate::queue::{Deferred, Queue};

impl Engine {
    /// Runs `work` on a queue, and then the work that the queue has deferred.
    pub(crate) fn with_queue<R>(
        &self,
        queue: &Arc<Queue>,
        work: impl FnOnce(&mut Deferred) -> R,
    ) -> R {
        let mut deferred = Deferred::default();
        let result = work(&mut deferred);
        self.run_deferred(queue, deferred);
        result
    }

    /// Runs the work that a queue has deferred. The queue's lock must not be held. If this starts
    /// the queue's deletion, the result lets the caller wait for it.
    pub(crate) fn run_deferred(
        &self,
        queue: &Arc<Queue>,
        deferred: Deferred,
    ) -> Option<PendingDeletion> {
        self.context.activity.record();
        if !deferred.trace_copies.is_empty() {
            firehose::publish(self, &queue.vhost, deferred.trace_copies);
        }
        if deferred.has_dead_letters {
            dead_letter::publish_pending(self, queue);
        }
        if deferred.has_capacity {
            self.release_parked(queue);
        }
        for (channel, timed_out, incident) in deferred.timed_out {
            self.context.report_incident(queue, incident);
            self.on_ack_timeout(&channel, &timed_out);
            self.wake_channel_quotas(&channel);
        }
        self.wake_quotas(&deferred.exhausted_quotas);
        deferred
            .delete_reason
            .and_then(|why| self.delete_unused(queue, why))
    }

    fn delete_unused(&self, queue: &Arc<Queue>, why: QueueDeleteReason) -> Option<PendingDeletion> {
        let runtime = self.context.runtime.as_ref();
        let Some(runtime) = runtime.filter(|_| queue.has_dead_letters_to_clear(&self.context))
        else {
            return self.propose_removal(queue, why);
        };
        let (engine, queue) = (self.weak_engine.upgrade()?, queue.clone());
        let (done, pending) = tokio::sync::oneshot::channel();
        runtime.spawn(async move {
            queue.wait_for_dead_letters(&engine.context).await;
            let are_moved = engine.move_dead_letters_before_deletion(queue.id).await;
            let is_stopping = engine.context.is_stopping.load(Ordering::Acquire);
            if !engine.context.leads(queue.driver) || (is_stopping && !are_moved) {
                return;
            }
            if !are_moved || !queue.extend_deletion() {
                return engine.with_queue(&queue, |deferred| {
                    queue.check_unused_again(&engine.context, why, deferred)
                });
            }
            let proposal = engine.propose_removal(&queue, why);
            drop(engine);
            if let Some(proposal) = proposal
                && let Ok(result) = proposal.await
            {
                let _ = done.send(result);
            }
        });
        Some(pending)
    }

    fn propose_removal(&self, queue: &Queue, why: QueueDeleteReason) -> Option<PendingDeletion> {
        let removal = match self.cluster() {
            Some(cluster) => cluster.unused_queue_removal(queue, why)?,
            None => MetadataChange::RemoveQueue {
                queue: queue.id,
                why,
            },
        };
        Some(self.propose(&removal))
    }

    /// Handles a consumer's ack timeout by closing its channel, if that is the configured action.
    fn on_ack_timeout(&self, channel_state: &Arc<ChannelState>, timed_out: &TimedOut) {
        if timed_out.action == TimeoutAction::CloseChannel {
            channel_state.request_close_for_timeout(timed_out.timeout_ms);
            let cause = self.close_cause(channel_state, ReturnCause::Timeout);
            self.detach_now(channel_state, cause);
        }
    }
}
