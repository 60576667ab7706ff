//! Sends messages and calls to other nodes, and locates the leader of a queue.
//!
//! [`Replication::send_to`] sends a one-way message. `call` waits for a response. `call_leader`
//! also finds the queue's leader, and retries while there is none. Consumers need lasting state at
//! the leader, which `proxy::consumer` manages.

use std::collections::HashMap;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::QueueFault;
use cluster::{CallNumbers, NodeId, Skill};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Replication;
use super::protocol::{self, Answer, Call, Wire, WireFault};
use crate::base::limits::REMOTE_CALL_MS_MAX;
use crate::queue::{Lane, Queue};

/// The first delay before a call to a leader is retried. It is short, because the most likely cause
/// is that the leader has not yet applied the declaration of a new queue.
const SEARCH_AFTER_MIN: Duration = Duration::from_millis(1);
const SEARCH_AFTER_MAX: Duration = Duration::from_millis(50);

/// Where the leader of a queue is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// This node leads the queue.
    Here,
    /// Another node leads the queue.
    At(NodeId),
    /// No leader is known at the moment.
    Nowhere,
}

/// The calls that wait for a response from another node.
#[derive(Default)]
pub(super) struct Calls {
    numbers: CallNumbers,
    waiting: Mutex<HashMap<u64, (NodeId, oneshot::Sender<Answer>)>>,
}

impl Calls {
    pub(super) fn answered(&self, number: u64, answer: Answer) {
        if let Some((_, waiting)) = self.waiting.lock().remove(&number) {
            // The caller may have timed out.
            let _ = waiting.send(answer);
        }
    }

    pub(super) fn give_up(&self, node: NodeId) {
        self.waiting.lock().retain(|_, (at, _)| *at != node);
    }
}

/// Why a call to a queue's leader failed.
pub(crate) enum CallError {
    Fault(QueueFault),
    Refused(Refusal),
}

pub(super) fn leaderless(queue: &Queue) -> Refusal {
    let Queue { name, vhost, .. } = queue;
    let what = format!("queue '{name}' in vhost '{vhost}' has no reachable leader");
    Refusal::NoMajority { what: what.into() }
}

impl Replication {
    /// Returns where the queue's leader is.
    pub(crate) fn place(&self, queue: &Queue) -> Place {
        match queue.lane {
            Lane::Group(_) | Lane::Inline => Place::Here,
            Lane::Away(_) => Place::At(NodeId(queue.home.0)),
            Lane::Replicated(group) => match self.group(group) {
                Some(group) if group.is_leading() => Place::Here,
                Some(group) => match group.leader() {
                    Some(leader) if leader != self.me() => Place::At(leader),
                    _ => Place::Nowhere,
                },
                None => Place::Nowhere,
            },
        }
    }

    pub(super) fn say(&self, to: NodeId, message: &Wire) -> bool {
        let Some(bytes) = protocol::write(message) else {
            return false;
        };
        self.links.message(to, &bytes)
    }

    pub(super) fn runs_errands(&self, node: NodeId) -> bool {
        self.links.has(node, Skill::Errands)
    }

    pub(super) async fn ask(&self, to: NodeId, queue: QueueId, call: Call) -> Option<Answer> {
        let patience = Duration::from_millis(REMOTE_CALL_MS_MAX);
        self.ask_within(to, queue, call, patience).await
    }

    pub(super) async fn ask_within(
        &self,
        to: NodeId,
        queue: QueueId,
        call: Call,
        patience: Duration,
    ) -> Option<Answer> {
        let calls = &self.calls;
        let call = match call {
            Call::Declared | Call::EndIf { .. } if !self.runs_errands(to) => Call::Counts,
            Call::AttachAs(attach, _) if !self.runs_errands(to) => Call::Attach(attach),
            call => call,
        };
        let number = calls.numbers.draw();
        let (answer, answered) = oneshot::channel();
        calls.waiting.lock().insert(number, (to, answer));
        let queue = queue.0;
        let asked = self.say(
            to,
            &Wire::Call {
                number,
                queue,
                call,
            },
        );
        let answer = match asked {
            true => timeout(patience, answered).await.ok().and_then(Result::ok),
            false => None,
        };
        calls.waiting.lock().remove(&number);
        answer
    }

    /// Calls the queue's leader, and retries until there is one that can serve the call or the time
    /// limit is reached. Returns the node that responded and its response, or `None` if this node
    /// leads the queue.
    pub(super) async fn ask_place(
        &self,
        queue: &Queue,
        call: Call,
    ) -> Result<Option<(NodeId, Answer)>, CallError> {
        let end = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
        let is_get = matches!(call, Call::Get { .. });
        let mut pause = SEARCH_AFTER_MIN;
        loop {
            match self.place(queue) {
                // Wait while the group is fenced: `basic.get` could return a message that another
                // client holds.
                Place::Here if is_get && self.withholds(queue.lane) => {}
                Place::Here => return Ok(None),
                Place::At(node) => match self.ask(node, queue.id, call.clone()).await {
                    Some(Answer::Fault(WireFault::NotHere)) | None => {}
                    Some(Answer::Fault(fault)) => return Err(CallError::Fault(fault.fault())),
                    Some(answer) => return Ok(Some((node, answer))),
                },
                Place::Nowhere => {}
            }
            if self.queue(queue.id).is_none() {
                return Err(CallError::Fault(QueueFault::BeingDeleted));
            }
            // rabbitmq: a classic queue is unavailable while its home node is down, and operations
            // on it fail at once.
            if let Lane::Away(_) = queue.lane
                && let home = NodeId(queue.home.0)
                && !self.links.is_up(home)
            {
                return Err(CallError::Refused(Refusal::QueueDown {
                    node: self.name_of(home).into(),
                    queue: queue.name.clone(),
                    vhost: queue.vhost.clone(),
                }));
            }
            if Instant::now() >= end {
                return Err(CallError::Refused(leaderless(queue)));
            }
            sleep(pause).await;
            pause = (pause * 2).min(SEARCH_AFTER_MAX);
        }
    }
}
