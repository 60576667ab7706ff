//! Finds the request behind each purge and each deletion, and judges what it has removed.
//!
//! A request explains at most one effect. That effect lies between the request and its answer. After
//! an error it may come later, but must spare what was published or declared since.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::Violation;
use super::conservation::CLOCK_RESOLUTION;
use super::removals::{FinalRemoval, Subject};
use super::timeline::{ClientRequest, MessageCopy, NEVER, Observation, Timeline};
use crate::excuse::Excuse;
use crate::history::{Answer, Check, CopyStep, Incarnation, Request, Step};
use crate::pipeline::Pipeline;
use crate::queues::{Queue, UNUSED_TIME};

/// A change of the metadata holds everywhere "after one second" (`crates/broker/replication-design.md`).
const LEASE_TIME: Duration = Duration::from_secs(1);

/// Returns a line for each purge and deletion, which names its request.
pub(super) fn check(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
    violations: &mut Vec<Violation>,
) -> Vec<String> {
    let mut judge = Judge {
        timeline,
        pipeline,
        used: BTreeSet::new(),
        attributions: Vec::new(),
    };
    for &(at, node, queue) in &timeline.queues.purges {
        violations.extend(judge.purge(at, node, queue).err());
    }
    for (queue, lifetime) in &timeline.queues.lifetimes {
        if lifetime.end < NEVER {
            let deletion = judge.deletion(*queue);
            let holds_at = deletion.as_ref().map_or(NEVER, |answered| *answered);
            violations.extend(deletion.err());
            violations.extend(judge.later_confirm(*queue, holds_at.min(lifetime.end + LEASE_TIME)));
        }
    }
    violations.extend(
        timeline
            .queues
            .requests
            .iter()
            .filter_map(|request| judge.survivor(request)),
    );
    judge.attributions
}

struct Judge<'a> {
    timeline: &'a Timeline,
    pipeline: Option<&'a Pipeline>,
    /// The requests that have had their effect, by the time at which they began.
    used: BTreeSet<Duration>,
    attributions: Vec<String>,
}

impl<'a> Judge<'a> {
    fn copies_in(&self, queue: Incarnation) -> impl Iterator<Item = Subject<'a>> + use<'a> {
        let (timeline, pipeline) = (self.timeline, self.pipeline);
        let copies = timeline
            .queues
            .copies()
            .filter(move |copy| copy.queue == queue);
        copies.map(move |copy| Subject::new(timeline, pipeline, copy))
    }

    /// Returns when a publisher to the copy's own queue got its confirm.
    fn confirmed_at(&self, copy: &MessageCopy) -> Option<Duration> {
        let mut steps = self.timeline.steps_of(copy.message).iter();
        let answer = steps.find(|entry| matches!(entry.step, Step::Confirmed | Step::Returned))?;
        ((answer.step, answer.queue) == (Step::Confirmed, copy.queue.queue)).then_some(answer.at)
    }

    /// Returns the request that explains an effect. If there is none, reports what is wrong with the
    /// likeliest one: a request that is still open, or else the last that has failed.
    fn find_request(
        &self,
        is_purge: bool,
        queue: Incarnation,
        at: Duration,
        permits: impl Fn(&ClientRequest) -> Result<(), Violation>,
    ) -> Result<&'a ClientRequest, Violation> {
        let verb = if is_purge { "purged" } else { "deleted" };
        let violation = |check, text: &str| {
            Violation::of_queue(check, at, queue, &format!("was {verb} {text}"))
        };
        let mut candidates = Vec::from_iter(self.timeline.queues.requests.iter().rev().filter(
            |request| {
                request.queue.queue == queue.queue
                    && request.time.start < at
                    && (request.kind == Request::Purge) == is_purge
            },
        ));
        let may_be_pending = |request: &ClientRequest| {
            at < request.time.end || request.answer == Some(Answer::Failed)
        };
        candidates.sort_by_key(|request| (request.time.end < at, !may_be_pending(request)));
        let mut first_objection = None;
        for request in candidates {
            let client = request.connection;
            let objection = if self.used.contains(&request.time.start) {
                violation(
                    Check::RequestOnce,
                    &format!("again for one request of c{client}"),
                )
            } else if !may_be_pending(request) || request.answer == Some(Answer::Refused) {
                violation(
                    Check::RequestOnce,
                    &format!("contrary to the answer that c{client} got"),
                )
            } else if let Err(objection) = permits(request) {
                objection
            } else {
                return Ok(request);
            };
            first_objection.get_or_insert(objection);
        }
        Err(first_objection.unwrap_or_else(|| violation(Check::Removal, "without a request")))
    }

    fn attribute(&mut self, request: &ClientRequest, removed: impl Iterator<Item = Subject<'a>>) {
        self.used.insert(request.time.start);
        let messages =
            String::from_iter(removed.map(|subject| format!(" m{}", subject.copy.message)));
        let ClientRequest {
            connection,
            kind,
            queue,
            time,
            ..
        } = request;
        self.attributions.push(format!(
            "{kind:?} of {queue} by c{connection} at {:?} removed:{messages}",
            time.start
        ));
    }

    /// Judges the purge that a node began at this time, if any of its removals has lasted.
    fn purge(&mut self, at: Duration, node: u64, queue: Incarnation) -> Result<(), Violation> {
        let mut purges = self.timeline.queues.purges.iter();
        let next = purges.find(|next| next.0 > at && (next.1, next.2) == (node, queue));
        let time = at..next.map_or(NEVER, |next| next.0);
        let is_part = |seen: &Observation| {
            seen.step == CopyStep::Removed(RemovalReason::Purged)
                && seen.node == node
                && time.contains(&seen.at)
        };
        let attempted = self
            .copies_in(queue)
            .filter(|subject| subject.copy.steps.iter().any(is_part))
            .count();
        let removed: Vec<(Subject<'_>, FinalRemoval)> = self
            .copies_in(queue)
            .filter_map(|subject| {
                Some((
                    subject,
                    subject
                        .final_removal()
                        .filter(|last| is_part(&last.decided))?,
                ))
            })
            .collect();
        if removed.is_empty() {
            return Ok(());
        }
        for (subject, removal) in &removed {
            if let Some(holder) = subject.holder(removal.effective_at) {
                let text = format!("was purged while c{} held it", holder.connection);
                return Err(Violation::of_copy(
                    Check::PurgedUnacked,
                    removal.effective_at,
                    subject.copy,
                    &text,
                ));
            }
        }
        let request = self.find_request(true, queue, at, |request| {
            let client = request.connection;
            if let Some(Answer::Done(reported)) = request.answer
                && !(removed.len()..=attempted).contains(&(reported as usize))
            {
                let text = format!(
                    "lost {} messages to a purge, but c{client} was told of {reported}",
                    removed.len()
                );
                return Err(Violation::of_queue(Check::RequestOnce, at, queue, &text));
            }
            match removed
                .iter()
                .find(|(subject, _)| subject.published_at() > request.time.end)
            {
                Some((later, _)) => {
                    let text = format!(
                        "was published after the purge of c{client} had failed, and was purged"
                    );
                    Err(Violation::of_copy(
                        Check::LateRequest,
                        at,
                        later.copy,
                        &text,
                    ))
                }
                None => Ok(()),
            }
        })?;
        self.attribute(request, removed.iter().map(|(subject, _)| *subject));
        Ok(())
    }

    /// Reports a message that was ready during all of a successful purge, and was delivered later.
    fn survivor(&self, request: &ClientRequest) -> Option<Violation> {
        if !matches!(
            (request.kind, request.answer),
            (Request::Purge, Some(Answer::Done(_)))
        ) || self.timeline.queues.deleted_at(request.queue) < request.time.end
        {
            return None;
        }
        self.copies_in(request.queue).find_map(|subject| {
            let (copy, delivery) = (subject.copy, subject.copy.dispatches().next()?);
            let has_survived = self.confirmed_at(copy)?.max(copy.arrived) < request.time.start
                && request.time.end < delivery.at
                && !subject.is_by_deposed_leader(delivery);
            has_survived.then(|| {
                Violation::of_copy(
                    Check::RequestOnce,
                    delivery.at,
                    copy,
                    "has survived a purge",
                )
            })
        })
    }

    /// Judges the deletion of a queue. Returns when a client was told of it.
    fn deletion(&mut self, queue: Incarnation) -> Result<Duration, Violation> {
        let lifetime = &self.timeline.queues.lifetimes[&queue];
        let at = lifetime.end;
        if queue.queue.is_temporary() {
            let unused_time = if queue.queue == Queue::Expiring {
                UNUSED_TIME - CLOCK_RESOLUTION
            } else {
                Duration::ZERO
            };
            if at < lifetime.start + unused_time {
                return Err(Violation::of_queue(
                    Check::Removal,
                    at,
                    queue,
                    "has expired early",
                ));
            }
            return self.require_unused(queue, at - unused_time).map(|()| NEVER);
        }
        let request = self.find_request(false, queue, at, |request| match request.kind {
            _ if request.time.end < lifetime.start => {
                let text = format!(
                    "was declared after a deletion by c{} had failed, and was deleted",
                    request.connection
                );
                Err(Violation::of_queue(Check::LateRequest, at, queue, &text))
            }
            Request::DeleteIfEmpty | Request::Prune => self.require_empty(queue),
            Request::DeleteIfUnused => self.require_unused(queue, at),
            Request::Delete | Request::Purge => Ok(()),
        })?;
        self.attribute(
            request,
            self.copies_in(queue).filter(Subject::is_deleted_with_queue),
        );
        Ok(if request.answer == Some(Answer::Failed) {
            NEVER
        } else {
            request.time.end
        })
    }

    /// Returns the confirmed messages that were deleted with their queue.
    fn deleted_with(&self, queue: Incarnation) -> impl Iterator<Item = Subject<'a>> {
        self.copies_in(queue).filter(|subject| {
            subject.is_deleted_with_queue() && self.confirmed_at(subject.copy).is_some()
        })
    }

    /// As in RabbitMQ, unacknowledged messages do not count.
    fn require_empty(&self, queue: Incarnation) -> Result<(), Violation> {
        let at = self.timeline.queues.deleted_at(queue);
        let ready = self
            .deleted_with(queue)
            .find(|subject| subject.copy.dispatches().next().is_none());
        ready.map_or(Ok(()), |ready| {
            Err(Violation::of_copy(
                Check::DeletedNonempty,
                at,
                ready.copy,
                "was confirmed, and deleted with `if-empty`",
            ))
        })
    }

    /// A cluster may give up on a consumer that it cannot reach, but must then close its connection.
    /// As in RabbitMQ, a consumer of a classic queue also ends with the queue's node, or is cancelled
    /// when a fault hides that node.
    fn require_unused(&self, queue: Incarnation, since: Duration) -> Result<(), Violation> {
        let at = self.timeline.queues.deleted_at(queue);
        let mut subscriptions = self.timeline.queues.subscriptions.iter();
        let user = subscriptions.find(|(subscribed_at, connection, subscribed)| {
            let client = &self.timeline.connections[connection];
            let is_cancelled = self.timeline.queues.cancellations.iter().any(|(at, own)| {
                own == connection
                    && (*subscribed_at..since).contains(at)
                    && self.timeline.faults_during(*subscribed_at..*at) > 0
            });
            // A client that closes by itself leaves its node no connection to close.
            let has_left = client.ended() <= self.timeline.notice_deadline(at)
                && self.timeline.faults_during(*subscribed_at..at) > 0;
            let is_lost = is_cancelled
                || has_left
                || self.timeline.has_lost_home(queue.queue, *subscribed_at..at)
                || client.failed.min(client.lost) <= self.timeline.notice_deadline(at);
            *subscribed == queue
                && *subscribed_at < at
                && client.ended() > since
                && !self.timeline.excuses(Excuse::LostConsumer, is_lost)
        });
        user.map_or(Ok(()), |(_, client, _)| {
            Err(Violation::of_queue(
                Check::DeletedInUse,
                at,
                queue,
                &format!("was deleted as unused, although c{client} consumed it"),
            ))
        })
    }

    /// Reports a message that a queue has accepted after its deletion held everywhere. A hop shows its
    /// confirm only by not sending the message again.
    fn later_confirm(&self, queue: Incarnation, holds_at: Duration) -> Option<Violation> {
        let late = self.copies_in(queue).find(|subject| {
            let copies = self.timeline.queues.copies_of(subject.copy.message);
            let is_last_copy = copies.iter().all(|other| {
                other.arrived <= subject.copy.arrived || other.queue.queue == Queue::Sibling
            });
            let sources = copies
                .iter()
                .filter(|other| queue.queue.follows(other.queue.queue));
            let is_forwarded = sources
                .map(|source| Subject::new(self.timeline, self.pipeline, source))
                .any(|source| !source.is_dropped());
            subject.is_deleted_with_queue()
                && subject.published_at() > holds_at
                && is_last_copy
                && (is_forwarded || self.confirmed_at(subject.copy).is_some())
        })?;
        let text = "was published after the queue's deletion, and was confirmed and dropped";
        Some(Violation::of_copy(
            Check::DeletedConfirm,
            late.copy.arrived,
            late.copy,
            text,
        ))
    }
}
