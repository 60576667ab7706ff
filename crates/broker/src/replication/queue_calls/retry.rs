//! Passes a consumer's retry time, and an operator's request to retry now, to the queue's leader.

use std::sync::Arc;

use broker_core::queue::{ChannelId, EntryId};
use broker_core::{Millis, Refusal};

use super::QueueCalls;
use crate::engine::retry::{RetriedSlice, RetryError};
use crate::queue::Queue;
use crate::replication::protocol::{Call, CallResponse, Wire, WireError};
use crate::replication::rpc::{
    Attempts, CallError, deleted_refusal, no_leader_refusal, unknown_outcome,
};

impl QueueCalls {
    /// Sends the delay of a delivery's next requeue to the queue's leader. Returns whether it was sent.
    /// The requeue follows in the same session, and so cannot overtake it.
    pub(crate) fn set_retry_delay_remote(
        &self,
        queue: &Queue,
        channel: ChannelId,
        entry: EntryId,
        delay: Millis,
    ) -> bool {
        let command = Wire::SetRetryDelay {
            queue: queue.id,
            channel_id: channel,
            entry: entry.0,
            delay_ms: delay.0,
        };
        self.send_to_leader(queue, &command)
    }

    /// Has the queue's leader retry a slice of its waiting messages. A call without an answer is not
    /// repeated, because the next answer would not count what it has done.
    pub(crate) async fn retry_slice(&self, queue: &Arc<Queue>) -> Result<RetriedSlice, Refusal> {
        let mut attempts = self.local.attempts_for(queue);
        let call = |attempts: &Attempts| {
            attempts
                .unanswered_since
                .is_none()
                .then_some(Call::RetrySlice)
        };
        loop {
            let answer = self.leader_calls.call_leader_in(queue, &mut attempts, call);
            let response = match answer.await {
                Ok(Some((_, response))) => response,
                Ok(None) => self.serve_retry_slice(queue).await,
                Err(CallError::Queue(_)) => return Err(deleted_refusal(queue)),
                Err(CallError::Refused(refusal)) => return Err(refusal),
            };
            match response {
                CallResponse::Retried {
                    messages,
                    candidates,
                } => {
                    return Ok(RetriedSlice {
                        messages,
                        candidates,
                    });
                }
                CallResponse::Error(WireError::Unavailable) => {
                    if !self.local.context().has_queue(queue.id) {
                        return Err(deleted_refusal(queue));
                    }
                    if !attempts.pause().await {
                        return Err(no_leader_refusal(queue));
                    }
                }
                _ => return Err(unknown_outcome(queue)),
            }
        }
    }

    /// Retries a slice on the queue's leader.
    pub(crate) async fn serve_retry_slice(&self, queue: &Arc<Queue>) -> CallResponse {
        if self.local.context().is_starting() {
            return CallResponse::Error(WireError::Unavailable);
        }
        match self.local.engine.retry_slice(queue).await {
            Ok(RetriedSlice {
                messages,
                candidates,
            }) => CallResponse::Retried {
                messages,
                candidates,
            },
            Err(RetryError::Unavailable) => CallResponse::Error(WireError::Unavailable),
            Err(RetryError::NotStored) => CallResponse::Error(WireError::OutcomeUnknown),
        }
    }
}
