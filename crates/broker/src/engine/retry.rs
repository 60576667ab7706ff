//! Retries one slice of the waiting messages of a queue that this node leads.

use std::sync::Arc;
use std::time::Duration;

use broker_core::channel::PublishOutcome;
use tokio::time::timeout;

use super::Engine;
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::log::completion::Completion;
use crate::queue::Queue;

/// The most messages that are retried under one lock of their queue.
pub(crate) const RETRY_SLICE_MESSAGES: u32 = 4_096;

/// A slice that has been retried and stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetriedSlice {
    pub(crate) messages: u32,
    /// The queue's ready and delayed messages before the slice. No more than these were waiting.
    pub(crate) candidates: u64,
}

/// Why a slice has no result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RetryError {
    /// Nothing was done, because this node does not run the queue now.
    Unavailable,
    /// The messages may wait again after a restart or a change of leader.
    NotStored,
}

impl Engine {
    /// Makes a slice of the messages deliverable that wait for a retry, and waits until that is stored.
    pub(crate) async fn retry_slice(&self, queue: &Arc<Queue>) -> Result<RetriedSlice, RetryError> {
        let context = &self.context;
        let group = queue.driver.group();
        let term = || Some(context.groups.status(group?)?.term);
        let first_term = term();
        // Until the resync has ended, the requeues of other nodes' clients are missing.
        if context.is_fenced(queue.driver) {
            return Err(RetryError::Unavailable);
        }
        let counts = queue.counts();
        let retried = self.with_queue(queue, |deferred| {
            queue.retry_now(context, RETRY_SLICE_MESSAGES, deferred)
        });
        let messages = retried.ok_or(RetryError::Unavailable)?;
        if let Some(group) = group.filter(|_| messages > 0) {
            let (waiter, synced) = Completion::waiter();
            context
                .groups
                .stage_barrier(group, &context.write_backlog, waiter);
            let outcome = timeout(Duration::from_millis(REMOTE_CALL_MS_MAX), synced).await;
            // Another leader can store the barrier without the commands that precede it.
            if !matches!(outcome, Ok(Ok(PublishOutcome::Stored)))
                || context.failure.has_failed()
                || term() != first_term
            {
                return Err(RetryError::NotStored);
            }
        }
        Ok(RetriedSlice {
            messages,
            candidates: counts.ready + counts.delayed,
        })
    }
}
