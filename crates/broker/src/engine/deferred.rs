//! Runs the work that a queue defers until its lock is released.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, QueueGone, QueueId};
use broker_core::queue::{ReturnCause, TimedOut, TimeoutAction};

use super::{Deletion, Engine, dead_letter, firehose};
use crate::client::channel_state::Holder;
use crate::client::signals::Signal;
use crate::queue::{After, Queue};

impl Engine {
    /// Runs `work` on a queue, and then the work that the queue has deferred.
    pub(crate) fn with_queue<R>(
        &self,
        queue: &Arc<Queue>,
        work: impl FnOnce(&mut After) -> R,
    ) -> R {
        let mut after = After::default();
        let result = work(&mut after);
        self.carry_out(queue, after);
        result
    }

    /// Runs the work that a queue has deferred. The queue's lock must not be held. If this starts
    /// the queue's deletion, the result lets the caller wait for it.
    pub(crate) fn carry_out(&self, queue: &Arc<Queue>, after: After) -> Option<Deletion> {
        if !after.trace_copies.is_empty() {
            firehose::publish(self, &queue.vhost, after.trace_copies);
        }
        if after.has_letters {
            dead_letter::publish_pending(self, queue);
        }
        if after.room {
            self.release_parked(queue);
        }
        for (holder, timed_out, told) in after.timed_out {
            self.incident(queue, told);
            self.on_timeout(&holder, &timed_out);
            self.room_in_hand(&holder);
        }
        self.wake_waiting(&after.full_hands);
        after.gone.map(|why| self.delete_by_broker(queue.id, why))
    }

    fn delete_by_broker(&self, queue: QueueId, why: QueueGone) -> Deletion {
        self.propose(&MetadataChange::RemoveQueue { queue, why })
    }

    /// Handles a consumer's ack timeout by closing its channel, if that is the configured action.
    fn on_timeout(&self, holder: &Arc<Holder>, timed_out: &TimedOut) {
        let channel = holder.number;

        if timed_out.action == TimeoutAction::CloseChannel {
            let refusal = Refusal::DeliveryTimedOut {
                channel,
                timeout_ms: timed_out.timeout_ms,
            };
            holder.session.signals.send(Signal::CloseChannel {
                number: channel,
                refusal,
            });
            self.detach_now(holder, ReturnCause::Timeout);
        }
    }
}
