//! An index of what the queues did, and of the requests and the consumers that can explain it.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use broker_core::dead_letter::GiveUpReason;
use broker_core::queue::RemovalReason;

use super::{Entry, NEVER};
use crate::history::{
    Answer, ConnectionId, CopyStep, Event, Incarnation, MessageId, QueueStep, Request,
};
use crate::queues::Queue;

/// What a node did with a [`MessageCopy`].
#[derive(Clone, Copy, Debug)]
pub(in crate::checks) struct Observation {
    pub(in crate::checks) at: Duration,
    pub(in crate::checks) node: u64,
    pub(in crate::checks) step: CopyStep,
}

/// One entry of a queue. A message has one in each queue that it passes, and more if it is repeated.
pub(in crate::checks) struct MessageCopy {
    pub(in crate::checks) message: MessageId,
    pub(in crate::checks) queue: Incarnation,
    entry: u64,
    pub(in crate::checks) arrived: Duration,
    /// What followed its arrival.
    pub(in crate::checks) steps: Vec<Observation>,
}

impl MessageCopy {
    pub(in crate::checks) fn dispatches(&self) -> impl Iterator<Item = &Observation> {
        self.steps
            .iter()
            .filter(|seen| seen.step == CopyStep::Dispatched)
    }

    /// Returns when its home kept it from the deletion of its queue. Only then does a message leave
    /// for the default dead-letter queue without having died.
    pub(in crate::checks) fn kept_as_unleased(&self) -> Option<&Observation> {
        let mut steps = self.steps.iter();
        let has_died = steps.any(|seen| matches!(seen.step, CopyStep::Died(_)));
        let kept = CopyStep::Removed(RemovalReason::DefaultDeadLetterQueue);
        self.removals().find(|seen| seen.step == kept && !has_died)
    }

    /// Returns its removals. There are several if a leader could not commit one.
    pub(in crate::checks) fn removals(&self) -> impl DoubleEndedIterator<Item = &Observation> {
        self.steps
            .iter()
            .filter(|seen| matches!(seen.step, CopyStep::Removed(_)))
    }
}

/// That a node has given up a message without a confirm for one of its queues.
pub(in crate::checks) struct GivenUp {
    pub(in crate::checks) at: Duration,
    pub(in crate::checks) node: u64,
    pub(in crate::checks) queue: Incarnation,
    pub(in crate::checks) reason: GiveUpReason,
    /// Whether it is in a file for the default dead-letter queue.
    pub(in crate::checks) is_kept: bool,
}

pub(in crate::checks) struct ClientRequest {
    pub(in crate::checks) connection: ConnectionId,
    pub(in crate::checks) queue: Incarnation,
    pub(in crate::checks) kind: Request,
    /// Until its answer. A request whose node has crashed never ends.
    pub(in crate::checks) time: Range<Duration>,
    pub(in crate::checks) answer: Option<Answer>,
}

/// A copy that is refused within this time has stayed only briefly.
const BRIEF_STAY: Duration = Duration::from_millis(1);

/// The positions of all copies. Retries to a full queue can leave so many refused ones that no check may
/// scan them for each copy.
#[derive(Default)]
struct CopiesByStay {
    /// By their arrival.
    brief: BTreeMap<Duration, Vec<(MessageId, usize)>>,
    lasting: BTreeMap<Incarnation, Vec<(MessageId, usize)>>,
}

#[derive(Default)]
pub(in crate::checks) struct QueueLog {
    /// By message, in the order of their arrival.
    copies: BTreeMap<MessageId, Vec<MessageCopy>>,
    /// Built on first use, when the log is complete.
    by_stay: OnceCell<CopiesByStay>,
    given_up: BTreeMap<MessageId, Vec<GivenUp>>,
    /// From when the first node created each queue until the first one deleted it.
    pub(in crate::checks) lifetimes: BTreeMap<Incarnation, Range<Duration>>,
    /// When a queue was created, or the copy for its conversion.
    creations: Vec<(Duration, Queue)>,
    /// When a node deleted a queue.
    deletions: Vec<(Duration, Queue)>,
    /// When the first node applied the switch of a conversion.
    switches: Vec<(Duration, Queue)>,
    /// When a node began to purge a queue.
    pub(in crate::checks) purges: Vec<(Duration, u64, Incarnation)>,
    pub(in crate::checks) requests: Vec<ClientRequest>,
    pub(in crate::checks) cancellations: Vec<(Duration, ConnectionId)>,
    pub(in crate::checks) subscriptions: Vec<(Duration, ConnectionId, Incarnation)>,
}

impl QueueLog {
    pub(super) fn add(&mut self, at: Duration, event: &Event) {
        match *event {
            Event::Subscribed(connection, queue) => {
                self.subscriptions.push((at, connection, queue))
            }
            Event::Cancelled(connection) => self.cancellations.push((at, connection)),
            Event::Requested(connection, queue, kind) => self.requests.push(ClientRequest {
                connection,
                queue,
                kind,
                time: at..NEVER,
                answer: None,
            }),
            Event::Answered(connection, answer) => {
                let mut requests = self.requests.iter_mut();
                if let Some(request) = requests.rfind(|request| request.connection == connection) {
                    (request.time.end, request.answer) = (at, Some(answer));
                }
            }
            Event::Queue { node, queue, step } => {
                let lifetime = self.lifetimes.entry(queue).or_insert(at..NEVER);
                match step {
                    QueueStep::Created => self.creations.push((at, queue.queue)),
                    QueueStep::Converted => self.switches.push((at, queue.queue)),
                    QueueStep::Deleted => {
                        lifetime.end = lifetime.end.min(at);
                        self.deletions.push((at, queue.queue));
                    }
                    QueueStep::Purging => self.purges.push((at, node, queue)),
                }
            }
            Event::Copy {
                node,
                queue,
                entry,
                message,
                step,
            } => {
                let copies = self.copies.entry(message).or_default();
                match copies
                    .iter_mut()
                    .find(|copy| (copy.queue, copy.entry) == (queue, entry))
                {
                    Some(copy) => copy.steps.push(Observation { at, node, step }),
                    None => copies.push(MessageCopy {
                        message,
                        queue,
                        entry,
                        arrived: at,
                        steps: Vec::new(),
                    }),
                }
            }
            Event::GivenUp {
                node,
                queue,
                message,
                reason,
                outcome,
            } => {
                self.given_up.entry(message).or_default().push(GivenUp {
                    at,
                    node,
                    queue,
                    reason,
                    is_kept: outcome == RemovalReason::DefaultDeadLetterQueue,
                });
            }
            _ => {}
        }
    }

    pub(in crate::checks) fn copies(&self) -> impl Iterator<Item = &MessageCopy> {
        self.copies.values().flatten()
    }

    /// Returns the queue's copies, except for refused ones that were certainly not in it at this time.
    pub(in crate::checks) fn copies_around(
        &self,
        queue: Incarnation,
        at: Duration,
    ) -> impl Iterator<Item = &MessageCopy> {
        let index = self.by_stay.get_or_init(|| self.index_by_stay());
        let brief = index
            .brief
            .range(at.saturating_sub(BRIEF_STAY)..=at)
            .flat_map(|(_, positions)| positions);
        let positions = brief.chain(index.lasting.get(&queue).into_iter().flatten());
        let copies = positions.map(|(message, position)| &self.copies[message][*position]);
        copies.filter(move |copy| copy.queue == queue)
    }

    fn index_by_stay(&self) -> CopiesByStay {
        let mut index = CopiesByStay::default();
        for (position, copy) in self
            .copies
            .values()
            .flat_map(|copies| copies.iter().enumerate())
        {
            let is_brief = copy.removals().next_back().is_some_and(|last| {
                last.step == CopyStep::Removed(RemovalReason::Refused)
                    && last.at <= copy.arrived + BRIEF_STAY
            });
            let positions = if is_brief {
                index.brief.entry(copy.arrived).or_default()
            } else {
                index.lasting.entry(copy.queue).or_default()
            };
            positions.push((copy.message, position));
        }
        index
    }

    pub(in crate::checks) fn copies_of(&self, message: MessageId) -> &[MessageCopy] {
        self.copies.get(&message).map_or(&[], Vec::as_slice)
    }

    pub(in crate::checks) fn given_up(&self, message: MessageId) -> &[GivenUp] {
        self.given_up.get(&message).map_or(&[], Vec::as_slice)
    }

    /// Returns when the entry's message has arrived in the entry's queue, or in the delayed exchange
    /// before it.
    pub(in crate::checks) fn arrivals(&self, entry: &Entry) -> Vec<Duration> {
        let in_queue = |queue| {
            let copies = self.copies_of(entry.message).iter();
            Vec::from_iter(
                copies
                    .filter(|copy| copy.queue.queue == queue)
                    .map(|copy| copy.arrived),
            )
        };
        let delayed = (entry.queue == Queue::Stage(0)).then(|| in_queue(Queue::DelayStore(0)));
        delayed
            .filter(|times| !times.is_empty())
            .unwrap_or_else(|| in_queue(entry.queue))
    }

    /// Returns the first of those times.
    pub(in crate::checks) fn arrived_at(&self, entry: &Entry) -> Duration {
        self.arrivals(entry).first().copied().unwrap_or(NEVER)
    }

    /// Returns whether a message never arrived in a queue, which a node deleted in this time.
    pub(in crate::checks) fn was_deleted_instead(
        &self,
        message: MessageId,
        queue: Queue,
        time: Range<Duration>,
    ) -> bool {
        let (mut copies, mut deletions) = (self.copies_of(message).iter(), self.deletions.iter());
        copies.all(|copy| copy.queue.queue != queue)
            && deletions.any(|(at, deleted)| *deleted == queue && time.contains(at))
    }

    /// Returns whether a queue of this name was deleted before this time.
    pub(in crate::checks) fn has_deletion(&self, queue: Queue, before: Duration) -> bool {
        let mut lifetimes = self.lifetimes.iter();
        lifetimes.any(|(deleted, lifetime)| deleted.queue == queue && lifetime.end < before)
    }

    /// Returns how many attempts to convert the queue have made a copy in this time.
    pub(in crate::checks) fn attempts_during(&self, queue: Queue, time: Range<Duration>) -> u32 {
        let creations = self.creations.iter();
        let during = creations.filter(|(at, created)| *created == queue && time.contains(at));
        during.count() as u32
    }

    /// Returns when the first node made it a quorum queue.
    pub(in crate::checks) fn switched_at(&self, queue: Queue) -> Option<Duration> {
        let mut switches = self.switches.iter();
        switches.find_map(|(at, converted)| (*converted == queue).then_some(*at))
    }

    pub(in crate::checks) fn deleted_at(&self, queue: Incarnation) -> Duration {
        self.lifetimes.get(&queue).map_or(NEVER, |time| time.end)
    }
}
