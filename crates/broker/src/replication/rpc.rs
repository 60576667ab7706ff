//! Calls to the node that decides in a queue: found by who leads its group, and looked for as long as nobody
//! does.
//!
//! Knows nodes, calls and answers; not consumers, which stay where they are attached (`proxy::consumer`).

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

/// How soon a leader is looked for again: at first it has most likely not heard yet of a queue that is new.
const SEARCH_AFTER_MIN: Duration = Duration::from_millis(1);
const SEARCH_AFTER_MAX: Duration = Duration::from_millis(50);

/// Which node decides in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// This one.
    Here,
    /// That one.
    At(NodeId),
    /// Nobody at the moment.
    Nowhere,
}

/// What this node waits for from others.
#[derive(Default)]
pub(super) struct Calls {
    numbers: CallNumbers,
    waiting: Mutex<HashMap<u64, (NodeId, oneshot::Sender<Answer>)>>,
}

impl Calls {
    pub(super) fn answered(&self, number: u64, answer: Answer) {
        if let Some((_, waiting)) = self.waiting.lock().remove(&number) {
            // Whoever asked may have given up.
            let _ = waiting.send(answer);
        }
    }

    pub(super) fn give_up(&self, node: NodeId) {
        self.waiting.lock().retain(|_, (at, _)| *at != node);
    }
}

/// Why a call came to nothing.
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
    /// Which node decides in the queue.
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

    /// Asks whoever decides in the queue, and looks for it as long as nobody does. Answers who it was in the
    /// end, and what it said; `None` when it is this node.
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
                // What somebody else has in hand must not be got.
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
            // rabbitmq: a queue with one home is away with it, and nobody waits for that.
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
