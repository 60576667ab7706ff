//! Sends messages and calls to other nodes, and locates the leader of a queue.
//!
//! [`Replication::send_to`] sends a one-way message. `call` waits for a response. `call_leader`
//! also finds the queue's leader, and retries while there is none. Consumers need lasting state at
//! the leader, which `proxy::consumer` manages.

use std::collections::HashMap;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::QueueError;
use cluster::{CallIds, Capability, NodeId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Replication;
use super::protocol::{self, Call, CallResponse, Wire, WireError};
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::queue::{Queue, QueueDriver};

/// The first delay before a call to a leader is retried. It is short, because the most likely cause
/// is that the leader has not yet applied the declaration of a new queue.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(50);

/// Where the leader of a queue is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    /// This node leads the queue.
    Local,
    /// Another node leads the queue.
    Remote(NodeId),
    /// No leader is known at the moment.
    Unknown,
}

/// The calls that wait for a response from another node.
#[derive(Default)]
pub(super) struct PendingCalls {
    numbers: CallIds,
    waiting: Mutex<HashMap<u64, (NodeId, oneshot::Sender<CallResponse>)>>,
}

impl PendingCalls {
    pub(super) fn complete(&self, number: u64, answer: CallResponse) {
        if let Some((_, waiting)) = self.waiting.lock().remove(&number) {
            // The caller may have timed out.
            let _ = waiting.send(answer);
        }
    }

    pub(super) fn fail_calls_to(&self, node: NodeId) {
        self.waiting.lock().retain(|_, (at, _)| *at != node);
    }
}

/// Why a call to a queue's leader failed.
pub(crate) enum CallError {
    Queue(QueueError),
    Refused(Refusal),
}

pub(crate) fn no_leader_refusal(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!("queue '{name}' in vhost '{vhost}' has no reachable leader");
    Refusal::NoMajority { what: what.into() }
}

impl Replication {
    /// Returns where the queue's leader is.
    pub(crate) fn queue_leader(&self, queue: &Queue) -> Leader {
        match queue.driver {
            QueueDriver::Logged(_) | QueueDriver::Transient => Leader::Local,
            QueueDriver::Remote(_) => Leader::Remote(NodeId(queue.home.0)),
            QueueDriver::Replicated(group) => match self.group(group) {
                Some(group) if group.is_leading() => Leader::Local,
                Some(group) => match group.leader() {
                    Some(leader) if leader != self.me() => Leader::Remote(leader),
                    _ => Leader::Unknown,
                },
                None => Leader::Unknown,
            },
        }
    }

    pub(super) fn send_to(&self, to: NodeId, message: &Wire) -> bool {
        let Some(bytes) = protocol::encode(message) else {
            return false;
        };
        match message {
            // A lease that expires behind a large message would stall all clients of the node.
            Wire::LeaseRequest { .. } | Wire::LeaseGrant { .. } => {
                self.links.urgent_message(to, &bytes)
            }
            _ => self.links.message(to, &bytes),
        }
    }

    pub(super) fn supports_forwarded_ops(&self, node: NodeId) -> bool {
        self.links.supports(node, Capability::ForwardedOperations)
    }

    pub(super) async fn call(
        &self,
        to: NodeId,
        queue: QueueId,
        call: Call,
    ) -> Option<CallResponse> {
        let timeout = Duration::from_millis(REMOTE_CALL_MS_MAX);
        self.call_with_timeout(to, queue, call, timeout).await
    }

    pub(super) async fn call_with_timeout(
        &self,
        to: NodeId,
        queue: QueueId,
        call: Call,
        time_limit: Duration,
    ) -> Option<CallResponse> {
        let calls = &self.pending_calls;
        let call = match call {
            Call::Redeclare | Call::PrepareDelete { .. } if !self.supports_forwarded_ops(to) => {
                Call::Counts
            }
            Call::AttachWithTag(attach, _) | Call::AttachNew(attach, _)
                if !self.supports_forwarded_ops(to) =>
            {
                Call::Attach(attach)
            }
            Call::AttachNew(attach, tag) if !self.links.supports(to, Capability::QueueControls) => {
                Call::AttachWithTag(attach, tag)
            }
            call => call,
        };
        let number = calls.numbers.next_id();
        let (answer, answered) = oneshot::channel();
        calls.waiting.lock().insert(number, (to, answer));
        let queue = queue.0;
        let asked = self.send_to(
            to,
            &Wire::Call {
                number,
                queue,
                call,
            },
        );
        let answer = match asked {
            true => timeout(time_limit, answered)
                .await
                .ok()
                .and_then(Result::ok),
            false => None,
        };
        calls.waiting.lock().remove(&number);
        answer
    }

    /// Calls the queue's leader, and retries until there is one that can serve the call or the time
    /// limit is reached. Returns the node that responded and its response, or `None` if this node
    /// leads the queue.
    pub(super) async fn call_leader(
        &self,
        queue: &Queue,
        call: Call,
    ) -> Result<Option<(NodeId, CallResponse)>, CallError> {
        let end = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
        let is_get = matches!(call, Call::Get { .. });
        let mut pause = RETRY_DELAY_MIN;
        loop {
            match self.queue_leader(queue) {
                // Wait while the group is fenced: `basic.get` could return a message that another
                // client holds.
                Leader::Local if is_get && self.is_fenced(queue.driver) => {}
                Leader::Local => return Ok(None),
                Leader::Remote(node) => match self.call(node, queue.id, call.clone()).await {
                    Some(CallResponse::Error(WireError::Unavailable)) | None => {}
                    Some(CallResponse::Error(error)) => {
                        return Err(CallError::Queue(error.queue_error()));
                    }
                    Some(answer) => return Ok(Some((node, answer))),
                },
                Leader::Unknown => {}
            }
            if self.queue(queue.id).is_none() {
                return Err(CallError::Queue(QueueError::BeingDeleted));
            }
            // rabbitmq: a classic queue is unavailable while its home node is down, and operations
            // on it fail at once.
            if let QueueDriver::Remote(_) = queue.driver
                && let home = NodeId(queue.home.0)
                && !self.links.is_up(home)
            {
                return Err(CallError::Refused(Refusal::QueueDown {
                    node: self.node_name(home).into(),
                    queue: queue.name.clone(),
                    vhost: queue.vhost.clone(),
                }));
            }
            if Instant::now() >= end {
                return Err(CallError::Refused(no_leader_refusal(queue)));
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
    }
}
