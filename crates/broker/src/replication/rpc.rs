//! Sends messages and calls to other nodes, and locates the leader of a queue.
//!
//! [`LocalNode::send_to`] sends a one-way message in the nodes' session, so it arrives once and in
//! order unless the session ends. `call` waits for a response. `leader_calls` builds on it.
//!
//! A call has a deadline on its sender's clock. It is not served after its caller has got an error.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, QueueError};
use cluster::{CallIds, NodeId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::local_node::LocalNode;
use super::protocol::{self, Call, CallResponse, Wire, WireCause, WireError, WireSettlement};
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::queue::{Queue, QueueDriver};

/// The first delay before a call to a leader is retried. It is short, because the most likely cause
/// is that the leader has not yet applied the declaration of a new queue.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(50);
/// A call's deadline precedes its time limit by a tenth, but by at most this. It allows for the error
/// with which the receiver knows the sender's clock.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_secs(1);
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
    lifetime: Lifetime,
}

/// What a call cannot outlast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lifetime {
    /// For a caller that has another node to ask, or reports this one as unreachable.
    Link,
    Session,
}

/// A `basic.get`, whose message may stay unacknowledged at the leader.
#[derive(Clone, Copy)]
pub(super) struct GetRequest {
    queue: QueueId,
    channel_id: ChannelId,
}

impl GetRequest {
    fn of(queue: QueueId, call: &Call) -> Option<Self> {
        match *call {
            Call::Get { channel_id, .. } => Some(Self { queue, channel_id }),
            _ => None,
        }
    }

    /// Returns the message that requeues what this response has fetched, if anything.
    fn requeue(self, response: &CallResponse) -> Option<Wire> {
        let CallResponse::Fetched { entry, .. } = response else {
            return None;
        };
        Some(Wire::Settle {
            queue: self.queue,
            channel_id: self.channel_id,
            entries: vec![*entry],
            how: WireSettlement::Requeue(WireCause::ConnectionLost),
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
        lifetime: Lifetime,
    ) -> (u64, oneshot::Receiver<CallResponse>) {
        let (number, (caller, response)) = (self.numbers.next_id(), oneshot::channel());
        let call = WaitingCall {
            to,
            caller,
            get,
            lifetime,
        };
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

    /// Fails the calls to a node whose link or session has ended.
    pub(super) fn fail_calls_to(&self, node: NodeId, ended: Lifetime) {
        let mut state = self.state.lock();
        let calls = state.waiting.iter();
        let calls = calls.filter(|(_, call)| call.to == node && call.lifetime <= ended);
        for number in Vec::from_iter(calls.map(|(number, _)| *number)) {
            state.fail(number);
        }
    }
}

/// Fails its call when it is dropped, also by a caller that is cancelled.
pub(super) struct SentCall<'a> {
    calls: &'a PendingCalls,
    number: u64,
    response: oneshot::Receiver<CallResponse>,
    end: Instant,
}

impl SentCall<'_> {
    async fn response(mut self) -> Option<CallResponse> {
        timeout_at(self.end, &mut self.response).await.ok()?.ok()
    }
}

impl Drop for SentCall<'_> {
    fn drop(&mut self) {
        self.calls.state.lock().fail(self.number);
    }
}

/// The attempts to have one request served by a queue's leader.
pub(super) struct Attempts {
    pub(super) end: Instant,
    /// When the first attempt began that may have been served without an answer.
    pub(super) unanswered_since: Option<Instant>,
    delay: Duration,
}

impl Attempts {
    pub(super) fn unanswered_for(&self) -> Option<Duration> {
        self.unanswered_since.map(|since| since.elapsed())
    }

    pub(super) fn on_response(&mut self, started_at: Instant, response: Option<&CallResponse>) {
        if let None | Some(CallResponse::Error(WireError::Interrupted)) = response {
            self.unanswered_since.get_or_insert(started_at);
        }
    }

    /// Waits before the next attempt. Returns false if no time is left for one.
    pub(super) async fn pause(&mut self) -> bool {
        sleep(self.delay).await;
        self.delay = (self.delay * 2).min(RETRY_DELAY_MAX);
        Instant::now() < self.end
    }
}

/// Why a call to a queue's leader failed.
pub(crate) enum CallError {
    Queue(QueueError),
    Refused(Refusal),
}

/// The result of an operation whose queue was deleted before the operation reached it.
pub(crate) fn deleted_refusal(queue: &Queue) -> Refusal {
    Refusal::QueueNotFound {
        queue: queue.name.clone(),
        vhost: queue.vhost.clone(),
    }
}

pub(crate) fn no_leader_refusal(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!("queue '{name}' in vhost '{vhost}' has no reachable leader");
    Refusal::NoMajority { what: what.into() }
}

pub(super) fn unknown_outcome(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!(
        "the leader of queue '{name}' in vhost '{vhost}' was lost during the request, which may have \
         run; check the queue before you repeat it"
    );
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

impl LocalNode {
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

    /// Sends a message in the session with a node. Returns false if there is none.
    pub(super) fn send_to(&self, to: NodeId, message: &Wire) -> bool {
        protocol::encode(message).is_some_and(|bytes| self.links.session_message(to, &bytes))
    }

    /// Sends a message that is lost with its link. It is for state that is repeated anyway, and that
    /// would mislead if it came late.
    pub(super) fn send_unreliably(&self, to: NodeId, message: &Wire) -> bool {
        protocol::encode(message).is_some_and(|bytes| match message {
            // A lease that expires behind a large message would stall all clients of the node.
            Wire::LeaseRequest { .. } | Wire::LeaseGrant { .. } => {
                self.links.urgent_message(to, &bytes)
            }
            _ => self.links.message(to, &bytes),
        })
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
        let end = Instant::now() + time_limit;
        self.links.is_up(to).then_some(())?;
        let sent = self.send_call(to, queue, call, (end, Lifetime::Link))?;
        sent.response().await
    }

    pub(super) fn send_call(
        &self,
        to: NodeId,
        queue: QueueId,
        call: Call,
        (end, lifetime): (Instant, Lifetime),
    ) -> Option<SentCall<'_>> {
        let calls = &self.pending_calls;
        let (number, response) = calls.add(to, GetRequest::of(queue, &call), lifetime);
        let sent = SentCall {
            calls,
            number,
            response,
            end,
        };
        let left = end.saturating_duration_since(Instant::now());
        let valid_for = left - (left / 10).min(DEADLINE_MARGIN_MAX);
        let message = Wire::TimedCall {
            deadline_ms: self.links.clock_ms() + valid_for.as_millis() as u64,
            number,
            queue,
            call,
        };
        self.send_to(to, &message).then_some(sent)
    }

    /// Waits for the response of a queue's leader until another node leads. That node's resync would
    /// end long before the session with a silent leader does.
    pub(super) async fn response_while_leader(
        &self,
        leader: NodeId,
        queue: &Queue,
        sent: SentCall<'_>,
    ) -> Option<CallResponse> {
        let replaced = async {
            while [Leader::Remote(leader), Leader::Unknown].contains(&self.queue_leader(queue))
                && self.context().has_queue(queue.id)
                && !self.is_stopping()
            {
                sleep(RETRY_DELAY_MAX).await;
            }
            // An answer is usually on its way, after a transfer or a deletion.
            sleep(RETRY_DELAY_MAX).await;
        };
        tokio::select! {
            biased;
            response = sent.response() => response,
            () = replaced => None,
        }
    }

    /// Waits until a queue's leader has handled all earlier messages, and its own have arrived.
    pub(super) async fn round_trip(&self, leader: NodeId, queue: &Queue) {
        let limits = (self.attempts_for(queue).end, Lifetime::Session);
        if let Some(sent) = self.send_call(leader, queue.id, Call::Counts, limits) {
            self.response_while_leader(leader, queue, sent).await;
        }
    }

    /// A classic queue gets no other leader, so a request waits for as long as its node may be silent.
    pub(super) fn attempts_for(&self, queue: &Queue) -> Attempts {
        let mut time_limit = Duration::from_millis(REMOTE_CALL_MS_MAX);
        if matches!(queue.driver, QueueDriver::Remote(_)) {
            time_limit = time_limit.max(self.options.node_timeout + 2 * DEADLINE_MARGIN_MAX);
        }
        Attempts {
            end: Instant::now() + time_limit,
            unanswered_since: None,
            delay: RETRY_DELAY_MIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::format::routing_key::RoutingKey;
    use crate::replication::protocol::WireMessage;
    use crate::replication::protocol::key::WireKey;

    #[test]
    fn a_fetched_message_is_requeued_only_if_its_caller_has_stopped_waiting() {
        let (calls, leader) = (PendingCalls::default(), NodeId(2));
        let get = |no_ack| {
            let channel_id = ChannelId(5);
            calls.add(
                leader,
                GetRequest::of(QueueId(3), &Call::Get { channel_id, no_ack }),
                Lifetime::Session,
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

        let (patient, _response) = get(false);
        calls.fail_calls_to(leader, Lifetime::Link);
        assert!(!is_requeued(patient));

        let ((failed, _first), (without_ack, _second)) = (get(false), get(true));
        calls.fail_calls_to(leader, Lifetime::Session);
        assert!(is_requeued(failed));
        assert!(!is_requeued(failed), "it is requeued once");
        assert!(is_requeued(without_ack), "it has no receipt");
    }
}
