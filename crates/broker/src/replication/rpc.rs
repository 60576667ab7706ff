//! Sends messages and calls to other nodes, and locates the leader of a queue.
//!
//! [`Replication::send_to`] sends a one-way message. `call` waits for a response. `call_leader`
//! also finds the queue's leader, and retries while there is none. Consumers need lasting state at
//! the leader, which `proxy::consumer` manages.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, QueueError, ReturnCause, Settlement};
use cluster::{CallIds, NodeId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Replication;
use super::protocol::{self, Call, CallResponse, Wire, WireError, WireSettlement};
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::queue::{Queue, QueueDriver};

/// The first delay before a call to a leader is retried. It is short, because the most likely cause
/// is that the leader has not yet applied the declaration of a new queue.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(50);
/// The most failed calls for `basic.get` whose late response is still handled.
const FAILED_GETS_MAX: usize = 4_096;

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
    state: Mutex<CallState>,
}

#[derive(Default)]
struct CallState {
    waiting: BTreeMap<u64, WaitingCall>,
    /// The calls for `basic.get` that have failed here, but that the leader may have served.
    failed_gets: BTreeMap<u64, GetRequest>,
}

struct WaitingCall {
    to: NodeId,
    caller: oneshot::Sender<CallResponse>,
    get: Option<GetRequest>,
}

/// A `basic.get` whose message stays unacknowledged at the leader.
#[derive(Clone, Copy)]
pub(super) struct GetRequest {
    queue: QueueId,
    channel_id: ChannelId,
}

impl GetRequest {
    pub(super) fn of(queue: QueueId, call: &Call) -> Option<Self> {
        match *call {
            Call::Get {
                channel_id,
                no_ack: false,
            } => Some(Self { queue, channel_id }),
            _ => None,
        }
    }

    /// Returns the message that requeues what this response has fetched, if anything.
    pub(super) fn requeue(self, response: &CallResponse) -> Option<Wire> {
        let CallResponse::Fetched { entry, .. } = response else {
            return None;
        };
        Some(Wire::Settle {
            queue: self.queue,
            channel_id: self.channel_id,
            entries: vec![*entry],
            how: WireSettlement::of(Settlement::Requeue(ReturnCause::NodeDown)),
        })
    }
}

impl CallState {
    fn fail(&mut self, number: u64) {
        if let Some(get) = self.waiting.remove(&number).and_then(|call| call.get) {
            self.failed_gets.insert(number, get);
            if self.failed_gets.len() > FAILED_GETS_MAX {
                self.failed_gets.pop_first();
            }
        }
    }
}

impl PendingCalls {
    pub(super) fn add(
        &self,
        to: NodeId,
        get: Option<GetRequest>,
    ) -> (u64, oneshot::Receiver<CallResponse>) {
        let (number, (caller, response)) = (self.numbers.next_id(), oneshot::channel());
        let call = WaitingCall { to, caller, get };
        self.state.lock().waiting.insert(number, call);
        (number, response)
    }

    /// Passes a response to its caller. If it carries a fetched message and the caller has stopped
    /// waiting, returns the requeue that must be sent to the leader.
    pub(super) fn complete(&self, number: u64, response: CallResponse) -> Option<Wire> {
        let mut state = self.state.lock();
        let Some(call) = state.waiting.remove(&number) else {
            return state.failed_gets.remove(&number)?.requeue(&response);
        };
        drop(state);
        let unclaimed = call.caller.send(response).err()?;
        call.get?.requeue(&unclaimed)
    }

    pub(super) fn fail_calls_to(&self, node: NodeId) {
        let mut state = self.state.lock();
        let calls = state.waiting.iter().filter(|(_, call)| call.to == node);
        for number in Vec::from_iter(calls.map(|(number, _)| *number)) {
            state.fail(number);
        }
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

/// Blocks until a call to other nodes has ended. It runs as a task, which a runtime that stops can
/// cancel.
pub(crate) fn wait_for<T: Send + 'static>(
    call: impl Future<Output = Option<T>> + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    Handle::try_current().ok()?.spawn(async move {
        // The receiver waits until this is sent or dropped.
        let _ = sender.send(call.await);
    });
    receiver.blocking_recv().ok()?
}

impl Replication {
    /// Returns where the queue's leader is.
    pub(crate) fn queue_leader(&self, queue: &Queue) -> Leader {
        match queue.driver {
            QueueDriver::Logged(_) | QueueDriver::Transient => Leader::Local,
            QueueDriver::Remote(_) => Leader::Remote(queue.home),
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
        let (number, receiver) = calls.add(to, GetRequest::of(queue, &call));
        let is_sent = self.send_to(
            to,
            &Wire::Call {
                number,
                queue,
                call,
            },
        );
        if !is_sent {
            calls.state.lock().waiting.remove(&number);
            return None;
        }
        let response = timeout(time_limit, receiver).await;
        calls.state.lock().fail(number);
        response.ok()?.ok()
    }

    /// Calls the queue's leader. The reattach of a consumer is given up as soon as another node
    /// leads, because that node's resync would end before the link to a silent leader times out.
    async fn call_while_leader(
        &self,
        leader: NodeId,
        queue: &Queue,
        call: &Call,
    ) -> Option<CallResponse> {
        let is_reattach = matches!(call, Call::AttachWithTag(..));
        let replaced = async {
            while [Leader::Remote(leader), Leader::Unknown].contains(&self.queue_leader(queue)) {
                sleep(RETRY_DELAY_MAX).await;
            }
        };
        tokio::select! {
            biased;
            response = self.call(leader, queue.id, call.clone()) => response,
            () = replaced, if is_reattach => None,
        }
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
        let takes_ready = matches!(call, Call::Get { .. } | Call::Purge);
        let mut pause = RETRY_DELAY_MIN;
        loop {
            match self.queue_leader(queue) {
                // Wait while the group is fenced: a message that a client holds may count as ready.
                Leader::Local if takes_ready && self.context().is_fenced(queue.driver) => {}
                Leader::Local => return Ok(None),
                Leader::Remote(node) => match self.call_while_leader(node, queue, &call).await {
                    Some(CallResponse::Error(WireError::Unavailable)) | None => {}
                    Some(CallResponse::Error(error)) => {
                        return Err(CallError::Queue(error.queue_error()));
                    }
                    Some(response) => return Ok(Some((node, response))),
                },
                Leader::Unknown => {}
            }
            if self.context().queue(queue.id).is_none() {
                return Err(CallError::Queue(QueueError::BeingDeleted));
            }
            // rabbitmq: a classic queue is unavailable while its home node is down, and operations
            // on it fail at once.
            if let QueueDriver::Remote(_) = queue.driver
                && !self.links.is_up(queue.home)
            {
                return Err(CallError::Refused(Refusal::QueueDown {
                    node: self.node_name(queue.home).into(),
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::format::routing_key::RoutingKey;
    use crate::replication::protocol::WireMessage;
    use crate::replication::protocol_key::WireKey;

    #[test]
    fn a_fetched_message_is_requeued_only_if_its_caller_has_stopped_waiting() {
        let (calls, leader) = (PendingCalls::default(), NodeId(2));
        let get = |no_ack| {
            let channel_id = ChannelId(5);
            calls.add(
                leader,
                GetRequest::of(QueueId(3), &Call::Get { channel_id, no_ack }),
            )
        };
        let is_requeued = |number| {
            let fetched = CallResponse::Fetched {
                entry: 7,
                redelivered: false,
                ready_left: 0,
                message: WireMessage {
                    exchange: String::new(),
                    routing_key: WireKey::of(RoutingKey::new(b"")),
                    properties: Bytes::new(),
                    body: Bytes::new(),
                },
            };
            matches!(
                calls.complete(number, fetched),
                Some(Wire::Settle { queue: QueueId(3), channel_id: ChannelId(5), entries, .. }) if entries == [7]
            )
        };
        let (awaited, mut response) = get(false);
        assert!(!is_requeued(awaited));
        assert!(response.try_recv().is_ok());
        let (dropped, _) = get(false);
        assert!(is_requeued(dropped));

        let ((failed, _first), (without_ack, _second)) = (get(false), get(true));
        calls.fail_calls_to(leader);
        assert!(is_requeued(failed));
        assert!(!is_requeued(failed), "it is requeued once");
        assert!(!is_requeued(without_ack));
    }
}
