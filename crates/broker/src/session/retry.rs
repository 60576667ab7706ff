//! Changes when failed messages are retried, whichever node leads their queue.

use std::sync::Arc;

use broker_core::audit::Action;
use broker_core::queue::{ChannelId, EntryId};
use broker_core::refusal::StreamError;
use broker_core::{Millis, Refusal};

use super::node::Node;
use crate::engine::retry::{RETRY_SLICE_MESSAGES, RetriedSlice, RetryError};
use crate::queue::Queue;
use crate::replication::rpc::deleted_refusal;
use crate::stats::audit_scope::AuditScope;

impl Node {
    /// Makes a delivery wait until `delay` from now if the channel requeues it. Returns whether the
    /// command reaches the queue.
    pub(super) fn set_retry_delay(
        &self,
        queue: &Queue,
        channel: ChannelId,
        entry: EntryId,
        delay: Millis,
    ) -> bool {
        match &self.replication {
            _ if queue.is_stream() => false,
            Some(replication) if self.context().is_remote(queue) => replication
                .queue_calls
                .set_retry_delay_remote(queue, channel, entry, delay),
            _ => queue.set_retry_delay(channel, entry, delay),
        }
    }

    /// Makes the messages deliverable that wait for a retry. Returns how many.
    pub(crate) async fn retry_now(&self, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        if queue.is_stream() {
            return Err(Refusal::stream(
                StreamError::Action,
                &queue.name,
                &queue.vhost,
            ));
        }
        let (mut retried, mut candidates) = (0, None);
        let outcome = loop {
            let slice = match self.retry_slice(queue).await {
                Ok(slice) => slice,
                Err(refusal) => break Err(refusal),
            };
            retried += u64::from(slice.messages);
            // Messages that fail again between the slices must not keep the request going.
            let limit = *candidates.get_or_insert(slice.candidates);
            if slice.messages < RETRY_SLICE_MESSAGES || retried >= limit {
                break Ok(retried);
            }
            tokio::task::yield_now().await;
        };
        if outcome.is_ok() || retried > 0 {
            let action = Action::named("queue.retried", Some(&queue.vhost), &queue.name);
            let action = action.number("messages", retried);
            self.context()
                .stats
                .record_action(AuditScope::current_actor(), action);
        }
        outcome
    }

    async fn retry_slice(&self, queue: &Arc<Queue>) -> Result<RetriedSlice, Refusal> {
        if let Some(replication) = &self.replication {
            return replication.queue_calls.retry_slice(queue).await;
        }
        let slice = self.engine.retry_slice(queue).await;
        slice.map_err(|error| match error {
            RetryError::Unavailable => deleted_refusal(queue),
            RetryError::NotStored => not_stored_refusal(queue),
        })
    }
}

fn not_stored_refusal(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!(
        "the retry of the messages of queue '{name}' in vhost '{vhost}' was not stored; check the \
         disk, and try again"
    );
    Refusal::NoMajority { what: what.into() }
}
