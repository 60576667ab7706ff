//! Calls the leader of a queue, and retries while there is none. Consumers need lasting state at the
//! leader, which `leader_client::consumer` manages.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::queue::QueueError;
use cluster::NodeId;
use tokio::time::Instant;

use super::epochs::Epochs;
use super::local_node::LocalNode;
use super::protocol::{Call, CallResponse, WireError};
use super::rpc::{Attempts, CallError, Leader, Lifetime, no_leader_refusal, unknown_outcome};
use crate::queue::{Queue, QueueDriver};

/// Knows when it is pointless to wait for a leader.
pub(crate) struct LeaderCalls {
    local: Arc<LocalNode>,
    epochs: Arc<Epochs>,
}

impl LeaderCalls {
    pub(in crate::replication) fn new(local: &Arc<LocalNode>, epochs: &Arc<Epochs>) -> Arc<Self> {
        Arc::new(Self {
            local: local.clone(),
            epochs: epochs.clone(),
        })
    }

    /// Calls the queue's leader, and retries until there is one that can serve the call or the time
    /// limit is reached. Returns the node that responded and its response, or `None` if this node
    /// leads the queue.
    pub(super) async fn call_leader(
        &self,
        queue: &Queue,
        call: Call,
    ) -> Result<Option<(NodeId, CallResponse)>, CallError> {
        let attempts = &mut self.local.attempts_for(queue);
        self.call_leader_in(queue, attempts, |_| Some(call.clone()))
            .await
    }

    /// Like `call_leader`, for a call that depends on the earlier attempts. `next_call` returns `None`
    /// if it must not be repeated.
    pub(super) async fn call_leader_in(
        &self,
        queue: &Queue,
        attempts: &mut Attempts,
        next_call: impl Fn(&Attempts) -> Option<Call>,
    ) -> Result<Option<(NodeId, CallResponse)>, CallError> {
        loop {
            let call =
                next_call(attempts).ok_or_else(|| CallError::Refused(unknown_outcome(queue)))?;
            let needs_current_state = matches!(
                call,
                Call::Get { .. }
                    | Call::Purge
                    | Call::LoggedPurge { .. }
                    | Call::DeduplicationKeys(_)
                    | Call::RetrySlice
            );
            let limits = (attempts.end, Lifetime::Session);
            match self.local.queue_leader(queue) {
                // Wait while the group is fenced: a message that a client holds may count as ready.
                Leader::Local
                    if needs_current_state && self.local.context().is_fenced(queue.driver) => {}
                Leader::Local => return Ok(None),
                Leader::Remote(node)
                    if self.local.links.is_up(node)
                        && let Some(sent) = self.local.send_call(node, queue.id, call, limits) =>
                {
                    let started_at = Instant::now();
                    let response = self.local.response_while_leader(node, queue, sent).await;
                    attempts.on_response(started_at, response.as_ref());
                    match response {
                        Some(CallResponse::Error(
                            WireError::Unavailable | WireError::Interrupted,
                        ))
                        | None => {}
                        Some(CallResponse::Error(WireError::OutcomeUnknown)) => {
                            return Err(CallError::Refused(unknown_outcome(queue)));
                        }
                        Some(CallResponse::Error(error)) => {
                            return Err(CallError::Queue(error.queue_error()));
                        }
                        Some(response) => return Ok(Some((node, response))),
                    }
                }
                Leader::Remote(_) | Leader::Unknown => {}
            }
            let is_classic = matches!(queue.driver, QueueDriver::Remote(_));
            // rabbitmq: a classic queue is unavailable while its home node is down, and operations
            // on it fail at once.
            let is_down = is_classic && self.epochs.has_given_up_on(queue.home);
            if !self.local.context().has_queue(queue.id) {
                return Err(CallError::Queue(QueueError::BeingDeleted));
            }
            // A call without an answer may be served until its deadline.
            if attempts.unanswered_since.is_none() {
                self.epochs.check_in_service().map_err(CallError::Refused)?;
            }
            if !is_down && !self.local.is_stopping() && attempts.pause().await {
                continue;
            }
            return Err(CallError::Refused(
                if is_classic && self.local.is_unreachable(queue.home) {
                    Refusal::QueueDown {
                        node: self.local.node_name(queue.home).into(),
                        queue: queue.name.clone(),
                        vhost: queue.vhost.clone(),
                    }
                } else {
                    no_leader_refusal(queue)
                },
            ));
        }
    }
}
