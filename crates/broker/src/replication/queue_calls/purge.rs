//! Purges a queue once, whichever node leads it, and removes the messages that an operator has chosen.
//!
//! In a replicated queue, both are commands in the log (`queue::removal::logged_removal`). A purge has an id, and
//! is repeated to the next leader if it gets no answer. That leader has applied every entry that can ever
//! be committed before its own, so it knows whether the purge has run, and answers with its count.
//!
//! A classic queue has one leader, and its session carries the request once. Such a purge is never
//! repeated.

use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::queue::EntryId;
use tokio::time::{Instant, timeout, timeout_at};

use super::QueueCalls;
use super::queue_ops::commit_removals;
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::format::batch::RemovalRequest;
use crate::log::completion::Completion;
use crate::queue::removal::logged_removal::Selection;
use crate::queue::{Queue, QueueDriver};
use crate::replication::protocol::{Call, CallResponse, WireError};
use crate::replication::rpc::{Attempts, CallError, deleted_refusal, unknown_outcome};

/// The most messages that one entry of a purge removes, so that it has 256 KiB.
const PURGE_STEP_MESSAGES: usize = 32 << 10;

impl QueueCalls {
    /// Purges a queue, and returns how many messages it has lost.
    pub(crate) async fn purge(self: &Arc<Self>, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        let is_logged = queue.driver.is_replicated();
        let (request, mut attempts) = (rand::random(), self.local.attempts_for(queue));
        let call = |attempts: &Attempts| match attempts.unanswered_for() {
            unanswered if is_logged => Some(Call::LoggedPurge {
                request,
                unanswered_ms: unanswered.map(|time| time.as_millis() as u64),
            }),
            Some(_) => None,
            None => Some(Call::Purge),
        };
        loop {
            let response = match self
                .leader_calls
                .call_leader_in(queue, &mut attempts, call)
                .await
            {
                Ok(Some((_, response))) => response,
                Ok(None) => {
                    let local_call = call(&attempts).ok_or_else(|| unknown_outcome(queue))?;
                    let started_at = Instant::now();
                    let serving = {
                        let (this, queue) = (self.clone(), queue.clone());
                        tokio::spawn(async move { this.serve_purge(queue, local_call).await })
                    };
                    let Ok(Ok(response)) = timeout_at(attempts.end, serving).await else {
                        return Err(unknown_outcome(queue));
                    };
                    attempts.on_response(started_at, Some(&response));
                    response
                }
                Err(CallError::Queue(_)) => return Err(deleted_refusal(queue)),
                Err(CallError::Refused(refusal)) => {
                    self.outlast_deadline(queue, &mut attempts).await;
                    return Err(refusal);
                }
            };
            match response {
                CallResponse::Purged { messages } => return Ok(messages),
                CallResponse::Error(WireError::Unavailable | WireError::Interrupted) => {
                    if !attempts.pause().await {
                        return Err(unknown_outcome(queue));
                    }
                }
                _ => return Err(unknown_outcome(queue)),
            }
        }
    }

    /// Waits until an unanswered purge of a classic queue can no longer run. The session with a paused
    /// home can end before that, and the home reads its socket before it learns so.
    async fn outlast_deadline(&self, queue: &Queue, attempts: &mut Attempts) {
        let may_run =
            attempts.unanswered_for().is_some() && matches!(queue.driver, QueueDriver::Remote(_));
        while may_run
            && !self.epochs.is_refusing(queue.home)
            && !self.local.is_stopping()
            && attempts.pause().await
        {}
    }

    /// Runs a purge on the queue's leader. It must be a task of its own, because it must not be
    /// cancelled.
    pub(crate) async fn serve_purge(&self, queue: Arc<Queue>, call: Call) -> CallResponse {
        let context = self.local.context();
        // Until the resync has ended, the messages that consumers hold count as ready.
        if context.is_remote(&queue) || context.is_fenced(queue.driver) {
            return CallResponse::Error(WireError::Unavailable);
        }
        if let Call::LoggedPurge {
            request,
            unanswered_ms,
        } = call
        {
            let unanswered = unanswered_ms.map(Duration::from_millis);
            return match self.run_logged_purge(&queue, request, unanswered).await {
                Ok(messages) => CallResponse::Purged { messages },
                Err(error) => CallResponse::Error(error),
            };
        }
        let Some(messages) = self.local.engine.purge_local(&queue).await else {
            return CallResponse::Error(WireError::OutcomeUnknown);
        };
        if !context.is_remote(&queue) && commit_removals(context, &queue).await.is_ok() {
            CallResponse::Purged { messages }
        } else {
            CallResponse::Error(WireError::Unavailable)
        }
    }

    async fn run_logged_purge(
        &self,

        queue: &Arc<Queue>,
        request: u64,
        unanswered: Option<Duration>,
    ) -> Result<u64, WireError> {
        let results = &self.local.context().removal_results;
        if unanswered.is_some_and(|time| results.get(request).is_none() && !results.covers(time)) {
            return Err(WireError::OutcomeUnknown);
        }
        let (mut from, mut has_begun) = (EntryId(0), false);
        loop {
            let known = results.get(request);
            if let Some(done) = known.filter(|result| result.is_complete) {
                return Ok(done.messages);
            }
            let selection = Selection::Purge {
                from,
                bound: known.map(|result| result.bound),
                count_max: PURGE_STEP_MESSAGES,
            };
            let Some(last) = self.remove_on_commit(queue, request, selection).await else {
                return Err(if has_begun {
                    WireError::Interrupted
                } else {
                    WireError::Unavailable
                });
            };
            if results.get(request) == known {
                return Err(WireError::Interrupted);
            }
            (from, has_begun) = (last.map_or(from, |id| EntryId(id.0 + 1)), true);
        }
    }

    /// Removes those of the messages that no consumer holds, from a replicated queue that this node
    /// leads. Returns their number, or `None` if nothing was removed because its leader is changing.
    pub(crate) async fn discard(
        self: &Arc<Self>,

        queue: &Arc<Queue>,
        entries: Vec<EntryId>,
    ) -> Result<Option<u64>, Refusal> {
        let (this, target, request) = (self.clone(), queue.clone(), rand::random());
        let removing = tokio::spawn(async move {
            this.remove_on_commit(&target, request, Selection::Chosen(&entries))
                .await
        });
        let staged = timeout(Duration::from_millis(REMOTE_CALL_MS_MAX), removing).await;
        match (staged, self.local.context().removal_results.get(request)) {
            (_, Some(result)) => Ok(Some(result.messages)),
            (Ok(Ok(None)), None) => Ok(None),
            _ => Err(unknown_outcome(queue)),
        }
    }

    /// Logs a removal, and waits for the outcome of its batch. The queue delivers nothing meanwhile.
    /// Returns the last message that it names, or `None` if this node cannot decide now.
    async fn remove_on_commit(
        &self,

        queue: &Arc<Queue>,
        id: u64,
        selection: Selection<'_>,
    ) -> Option<Option<EntryId>> {
        let (context, group) = (self.local.context(), queue.driver.group()?);
        // Read before the fence is checked. If the term changes in between, the command is void.
        let term = context.groups.status(group)?.term;
        let (request, entries): (RemovalRequest, _) =
            self.local.engine.with_queue(queue, |deferred| {
                queue.begin_removal(context, id, selection, deferred)
            })?;
        let (waiter, outcome) = Completion::waiter();
        context.groups.stage_removal(
            group,
            &context.write_backlog,
            (queue.id, term),
            (request, &entries),
            waiter,
        );
        // The sender is dropped only if the group is closed.
        let _ = outcome.await;
        self.local
            .engine
            .with_queue(queue, |deferred| queue.end_removal(context, deferred));
        Some(entries.last().copied())
    }
}
