//! Judges each removal of a message: its rule must have applied to that message at that time.
//!
//! A queue only reports what it did. Whether that was right follows from the plan, the true time,
//! what the clients did, and the other messages that had arrived. Purges and deletions are judged in
//! `requests`, and the rule for `lost` accepts no other explanation than a judged removal.

use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::Violation;
use super::conservation::CLOCK_RESOLUTION;
use super::dead_letters::judge_giving_way;
use super::timeline::{Entry, MessageCopy, NEVER, Observation, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, CopyStep, MessageId, Step};
use crate::pipeline::{DELAY, Hop, Pipeline, Setting, Stage, StageKind};
use crate::queues::{Cause, GROUP_COUNT, LENGTH_LIMIT, Queue, is_giving_way};

/// The removal of a copy that has lasted.
#[derive(Clone, Copy)]
pub(super) struct FinalRemoval {
    pub(super) reason: RemovalReason,
    pub(super) decided: Observation,
    /// Later than the decision if a deposed leader has passed it on to its successor.
    pub(super) effective_at: Duration,
}

/// A copy of a message, with everything that its removal is judged by.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    timeline: &'a Timeline,
    pipeline: Option<&'a Pipeline>,
    stage: Option<&'a Stage>,
    pub(super) copy: &'a MessageCopy,
}

pub(super) fn check(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
    is_drained: bool,
    violations: &mut Vec<Violation>,
) {
    for copy in timeline.queues.copies() {
        let subject = Subject::new(timeline, pipeline, copy);
        let mut report =
            |check, at, text: &str| violations.push(Violation::of_copy(check, at, copy, text));
        let deaths = copy.steps.iter().filter_map(|seen| match seen.step {
            CopyStep::Died(reason) => Some((reason, *seen)),
            _ => None,
        });
        let removal = subject
            .final_removal()
            .map(|last| (last.reason, last.decided));
        for (reason, seen) in deaths.chain(removal) {
            if let Err(why) = subject.judge(reason, seen.at) {
                let check = if reason == RemovalReason::DeliveryLimit {
                    Check::ExtraCount
                } else {
                    Check::Removal
                };
                report(
                    check,
                    seen.at,
                    &format!("left as {}, but {why}", reason.name()),
                );
            }
        }
        if let Some(kept) = copy.kept_as_unleased() {
            if let Err(why) = subject.judge_unleased(kept) {
                let text = format!("was kept as a dead letter of a cut-off node, but {why}");
                report(Check::Removal, kept.at, &text);
            } else if is_drained && !is_taken_from_default_queue(timeline, copy) {
                let text =
                    "was kept from its queue's deletion, but did not arrive as a dead letter";
                report(Check::Lost, kept.at, text);
            }
        }
        match removal {
            _ if !is_drained => {}
            None if copy.queue.queue.is_classic()
                && timeline.lost_with_home.contains(&copy.message) => {}
            None if timeline.excuses(
                Excuse::RolledBack,
                timeline.rolled_back.contains(&copy.message)
                    && is_taken_from_default_queue(timeline, copy),
            ) => {}
            None if !subject.is_in_stream() && !subject.is_deleted_with_queue() => {
                report(
                    Check::Lost,
                    copy.arrived,
                    "is gone, but no node has removed it",
                );
            }
            Some((RemovalReason::AutoAcked, seen)) if subject.is_lost_on_its_way(seen.at) => {
                report(
                    Check::AutoAckLoss,
                    seen.at,
                    "was not delivered, although its client stayed connected",
                );
            }
            _ => {}
        }
    }
}

fn is_taken_from_default_queue(timeline: &Timeline, copy: &MessageCopy) -> bool {
    let mut steps = timeline.steps_of(copy.message).iter();
    steps.any(|entry| entry.step == Step::Acked && entry.queue.is_default_dead_letter_queue())
}

/// Returns a message that was kept as unleased, and that no consumer of its dead letter has acked.
pub(super) fn pending_unleased(timeline: &Timeline) -> Option<MessageId> {
    let mut copies = timeline.queues.copies();
    let pending = copies.find(|copy| {
        copy.kept_as_unleased().is_some() && !is_taken_from_default_queue(timeline, copy)
    });
    pending.map(|copy| copy.message)
}

impl<'a> Subject<'a> {
    pub(super) fn new(
        timeline: &'a Timeline,
        pipeline: Option<&'a Pipeline>,
        copy: &'a MessageCopy,
    ) -> Self {
        let stage = pipeline.and_then(|pipeline| pipeline.stage(copy.queue.queue));
        Self {
            timeline,
            pipeline,
            stage,
            copy,
        }
    }

    fn queue(&self) -> Queue {
        self.copy.queue.queue
    }

    pub(super) fn stage(&self) -> Option<&'a Stage> {
        self.stage
    }

    fn has(&self, setting: Setting) -> bool {
        self.stage.is_some_and(|stage| stage.has(setting))
    }

    fn hop(&self) -> Option<Hop> {
        self.stage?.hop
    }

    fn is_in_stream(&self) -> bool {
        self.queue().is_stream()
            || self
                .stage
                .is_some_and(|stage| stage.kind == StageKind::Stream)
    }

    /// Returns what the clients of this queue did with the message before a time.
    fn client_steps(&self, before: Duration) -> impl DoubleEndedIterator<Item = &'a Entry> {
        let (steps, queue) = (self.timeline.steps_of(self.copy.message), self.queue());
        steps
            .iter()
            .filter(move |entry| entry.queue == queue && entry.at < before)
    }

    fn has_client_step(&self, step: Step, before: Duration) -> bool {
        self.client_steps(before).any(|entry| entry.step == step)
    }

    /// Returns the message's other copies, in any queue.
    fn other_copies(&self) -> impl Iterator<Item = &'a MessageCopy> {
        let copies = self.timeline.queues.copies_of(self.copy.message).iter();
        copies.filter(|other| !std::ptr::eq(*other, self.copy))
    }

    /// Returns the copies in its queue that have its group header, including itself.
    fn copies_with_key(&self) -> impl Iterator<Item = &'a MessageCopy> {
        let key = (self.copy.queue, self.copy.message % GROUP_COUNT);
        let copies = self.timeline.queues.copies();
        copies.filter(move |other| (other.queue, other.message % GROUP_COUNT) == key)
    }

    pub(super) fn is_by_deposed_leader(&self, seen: &Observation) -> bool {
        self.timeline.is_deposed(seen.node, self.queue(), seen.at)
    }

    /// Returns whether a later leader has delivered the copy, and so never applied this removal.
    fn is_undone(&self, removal: &Observation) -> bool {
        self.copy.dispatches().any(|delivery| {
            delivery.node != removal.node
                && delivery.at > removal.at
                && self
                    .timeline
                    .was_elected(delivery.node, self.queue(), removal.at..delivery.at)
        })
    }

    /// Returns the last removal by a leader, unless a failover has undone it. If that is an ack which no
    /// consumer has sent, it repeats the decision of an earlier leader.
    pub(super) fn final_removal(&self) -> Option<FinalRemoval> {
        let lasting = || self.copy.removals().filter(|seen| !self.is_undone(seen));
        let by_leader = lasting().rfind(|seen| !self.is_by_deposed_leader(seen));
        let last = by_leader.or_else(|| lasting().next_back())?;
        let ack = CopyStep::Removed(RemovalReason::Acked);
        let earlier = self
            .copy
            .removals()
            .rfind(|seen| seen.at < last.at && seen.step != ack);
        let decided = *earlier
            .filter(|_| last.step == ack && !self.is_consumed(last.at))
            .unwrap_or(last);
        let CopyStep::Removed(reason) = decided.step else {
            return None;
        };
        Some(FinalRemoval {
            reason,
            decided,
            effective_at: last.at,
        })
    }

    /// Returns whether its queue was deleted before anything else removed it.
    pub(super) fn is_deleted_with_queue(&self) -> bool {
        self.timeline.queues.deleted_at(self.copy.queue) < NEVER && self.final_removal().is_none()
    }

    /// Returns whether it has left without reaching a client or another queue, and that was judged.
    pub(super) fn is_dropped(&self) -> bool {
        use RemovalReason::{AutoAcked, DiscardedByOperator, Expired, MaxLength, Purged, Replaced};
        let reason = self.final_removal().map(|last| last.reason);
        matches!(
            reason,
            Some(AutoAcked | DiscardedByOperator | Expired | MaxLength | Purged | Replaced)
        )
    }

    /// Returns whether a client had acked it, or a link or a move had taken it to the next queue.
    fn is_consumed(&self, at: Duration) -> bool {
        let is_forwarded = self
            .hop()
            .is_some_and(|hop| hop.is_link() || hop == Hop::Move);
        self.has_client_step(Step::Acked, at)
            || self.has_client_step(Step::Committing, at)
            || is_forwarded
                && self
                    .other_copies()
                    .any(|other| other.arrived < at && other.queue.queue.follows(self.queue()))
    }

    /// Returns the delivery of a client that holds this copy at this time, unless an excuse applies.
    pub(super) fn holder(&self, at: Duration) -> Option<&'a Entry> {
        let (delivery, doubt) = self.unsettled_delivery(at)?;
        doubt
            .inspect(|excuse| self.timeline.count(*excuse))
            .is_none()
            .then_some(delivery)
    }

    /// Returns the delivery that a connected client has not settled by this time, and why it may have lost it.
    fn unsettled_delivery(&self, at: Duration) -> Option<(&'a Entry, Option<Excuse>)> {
        let delivery = self
            .client_steps(at)
            .rfind(|entry| matches!(entry.step, Step::Delivered { .. }))?;
        let sent_at = self
            .copy
            .dispatches()
            .filter(|seen| seen.at < delivery.at)
            .last()?
            .at;
        let is_settled = self.client_steps(at).any(|entry| {
            entry.at > sent_at
                && matches!(
                    entry.step,
                    Step::Acked | Step::Requeued | Step::Rejected | Step::Committing
                )
        });
        let is_classic = self
            .stage
            .is_some_and(|stage| stage.kind == StageKind::Classic);
        if is_settled || self.timeline.connection(delivery).ended() < at {
            return None;
        }
        let is_disturbed = self.timeline.is_disturbed(delivery, sent_at..at)
            || is_classic && self.timeline.has_failover(self.queue(), sent_at..at);
        let is_unknown = self
            .other_copies()
            .any(|other| other.queue.queue == self.queue())
            || self.stage.is_some_and(Stage::has_consumer_timeout);
        let doubt = is_disturbed.then_some(Excuse::DisturbedHolder);
        Some((
            delivery,
            doubt.or(is_unknown.then_some(Excuse::UnknownHolder)),
        ))
    }

    /// Returns the earliest time at which it can have been published to this queue.
    pub(super) fn published_at(&self) -> Duration {
        let steps = self.timeline.steps_of(self.copy.message);
        let by_client = steps.first().map_or(Duration::ZERO, |first| first.at);
        let sources = self
            .other_copies()
            .filter(|other| self.queue().follows(other.queue.queue));
        // Neither a move nor a stream reports a step before it sends a message on.
        let left = sources.map(|source| match source.steps.first() {
            Some(first) if first.at < self.copy.arrived => first.at,
            _ => source.arrived,
        });
        left.min().unwrap_or(by_client)
    }

    fn is_lost_on_its_way(&self, sent_at: Duration) -> bool {
        !self
            .client_steps(NEVER)
            .any(|entry| matches!(entry.step, Step::Delivered { .. }))
            && !self.timeline.excuses_ended_receiver(self.queue(), sent_at)
    }

    /// Returns why the rule for this reason did not apply at this time.
    fn judge(&self, reason: RemovalReason, at: Duration) -> Result<(), &'static str> {
        let has_died = || {
            self.copy
                .steps
                .iter()
                .any(|seen| matches!(seen.step, CopyStep::Died(_)))
        };
        match reason {
            _ if is_giving_way(self.queue().is_default_dead_letter_queue(), reason) => {
                judge_giving_way(self.timeline, self.pipeline, self.copy.message, at)
            }
            // A confirm without an arrival is reported with the fate of the message.
            RemovalReason::Acked
                if self
                    .hop()
                    .is_some_and(|hop| hop.is_link() || hop == Hop::Move)
                    && !self
                        .other_copies()
                        .any(|other| other.queue.queue.follows(self.queue())) =>
            {
                Ok(())
            }
            RemovalReason::Acked => require(self.is_consumed(at), "nobody had consumed it"),
            RemovalReason::AutoAcked => {
                require(self.queue().has_automatic_acks(), "its consumers send acks")
            }
            RemovalReason::Discarded => require(
                self.has_client_step(Step::Rejected, at),
                "no consumer had rejected it",
            ),
            RemovalReason::DiscardedByOperator => {
                require(
                    self.has_client_step(Step::Discarding, at),
                    "no operator had chosen it",
                )?;
                self.require_not_held(at)
            }
            RemovalReason::Expired => self.judge_expiry(at),
            RemovalReason::Replaced => self.judge_replacement(at),
            RemovalReason::Refused if self.queue() == Queue::GroupLength => self.judge_full_group(),
            RemovalReason::MaxLength | RemovalReason::Refused => self.judge_overflow(reason, at),
            RemovalReason::DeliveryLimit => self.judge_delivery_limit(at),
            RemovalReason::Duplicate => {
                require(
                    self.queue() == Queue::Deduplicated || self.has(Setting::Deduplication),
                    "its queue does not deduplicate",
                )?;
                let is_original = |other: &MessageCopy| {
                    other.queue == self.copy.queue && other.arrived < self.copy.arrived
                };
                require(
                    self.other_copies().any(is_original),
                    "it was the first with its key",
                )?;
                let mut originals = self.other_copies().filter(|other| is_original(other));
                require(
                    originals.any(|copy| !Self { copy, ..*self }.has_failed(self.copy.arrived)),
                    "its original had left unprocessed",
                )
            }
            // Without a death, `judge_unleased` applies.
            RemovalReason::DefaultDeadLetterQueue => Ok(()),
            RemovalReason::DeadLettered => require(has_died(), "it had not died"),
            RemovalReason::Purged => Ok(()),
            _ => Err("no workload asks for that"),
        }
    }

    /// Returns whether it had died or left unprocessed before this time.
    fn has_failed(&self, before: Duration) -> bool {
        use RemovalReason::{Acked, AutoAcked};
        let died = self
            .copy
            .steps
            .iter()
            .rfind(|seen| matches!(seen.step, CopyStep::Died(_)));
        let failed_at = match self.final_removal() {
            Some(last) if matches!(last.reason, Acked | AutoAcked) => None,
            last => {
                let died = died.filter(|seen| !self.is_by_deposed_leader(seen));
                died.map(|seen| seen.at)
                    .or(last.map(|last| last.effective_at))
            }
        };
        failed_at.is_some_and(|at| at < before)
    }

    /// A cut-off node keeps the messages that it accepts for "a classic queue that the other nodes
    /// have deleted" (`docs/reference/quorum-queues.md`).
    fn judge_unleased(&self, kept: &Observation) -> Result<(), &'static str> {
        let is_classic = self.stage.map_or(self.queue().is_classic(), |stage| {
            stage.kind == StageKind::Classic
        });
        require(is_classic, "its queue is not a classic queue")?;
        require(
            self.timeline.queues.deleted_at(self.copy.queue) < NEVER,
            "its queue was not deleted",
        )?;
        let time = self.copy.arrived..kept.at;
        require(
            self.timeline.has_lacked_lease(kept.node, time),
            "its home had a lease throughout",
        )
    }

    fn require_not_held(&self, at: Duration) -> Result<(), &'static str> {
        require(self.holder(at).is_none(), "a consumer held it")
    }

    fn judge_expiry(&self, at: Duration) -> Result<(), &'static str> {
        let has_ttl = self.has(Setting::MessageTtl)
            || self.hop() == Some(Hop::Expiry)
            || self.queue().has_cause(Cause::Ttl)
            || matches!(self.queue(), Queue::DelayStore(_));
        require(has_ttl, "its queue has no TTL")?;
        let is_old = self.published_at() + DELAY <= at + CLOCK_RESOLUTION;
        require(is_old, "it was younger than its TTL")?;
        self.require_not_held(at)
    }

    /// These queues have no length limit, so they must accept every message that arrives.
    fn judge_replacement(&self, at: Duration) -> Result<(), &'static str> {
        require(
            self.queue().replaces_messages(),
            "its queue replaces no messages",
        )?;
        let (since, mut copies) = (self.copy.arrived, self.copies_with_key());
        require(
            copies.any(|other| since < other.arrived && other.arrived < at),
            "no newer message had its key",
        )?;
        self.require_not_held(at)
    }

    /// Counts each earlier message until its last removal, because a failover can undo the others.
    fn judge_full_group(&self) -> Result<(), &'static str> {
        let arrived = self.copy.arrived;
        let present = self.copies_with_key().filter(|other| {
            let removal = other.removals().next_back();
            other.arrived < arrived && removal.is_none_or(|last| last.at > arrived)
        });
        require(present.count() >= LENGTH_LIMIT, "its group was not full")
    }

    fn judge_overflow(&self, reason: RemovalReason, at: Duration) -> Result<(), &'static str> {
        let rejects = matches!(
            self.queue(),
            Queue::MaxLength | Queue::FullTarget | Queue::Sibling
        ) || self.has(Setting::RejectPublish);
        let drops = self.has(Setting::DropHead) || self.queue().has_cause(Cause::LengthLimit);
        let has_limit = if reason == RemovalReason::Refused {
            rejects
        } else {
            drops
        };
        require(
            has_limit || self.has(Setting::RejectPublishDlx),
            "its queue has no such limit",
        )?;
        let copies = self.timeline.queues.copies_around(self.copy.queue, at);
        // A purge is observed when it chooses its messages, and removes them once that is committed.
        let is_being_purged = |removal: &Observation| {
            let mut requests = self.timeline.queues.requests.iter();
            removal.step == CopyStep::Removed(RemovalReason::Purged)
                && requests.any(|own| {
                    own.queue == self.copy.queue
                        && own.time.contains(&removal.at)
                        && own.time.contains(&at)
                })
        };
        // What the same turn has delivered after the choice was still ready then.
        let previous = self.copy.steps.iter().rfind(|seen| seen.at < at);
        let choice = previous.filter(|seen| seen.step == CopyStep::Overflowed);
        let chosen_at = choice.map_or(at, |seen| seen.at);
        // The copies that can have counted as ready, each with the excuse that this takes.
        let ready = copies.filter(|copy| copy.arrived < at).filter_map(|copy| {
            let excuse = match copy.removals().next_back().filter(|last| last.at < at) {
                None => None,
                Some(last) if is_being_purged(last) => Some(Excuse::PurgeInProgress),
                Some(_) => return None,
            };
            let held = drops.then(|| Self { copy, ..*self }.unsettled_delivery(chosen_at));
            match held.flatten() {
                Some((_, doubt)) => doubt.map(Some),
                None => Some(excuse),
            }
        });
        let mut ready = Vec::from_iter(ready);
        ready.sort_unstable();
        if let Some(excuse) = ready
            .get(LENGTH_LIMIT)
            .ok_or("its queue was within its limit")?
        {
            self.timeline.count(*excuse);
        }
        self.require_not_held(at)
    }

    fn judge_delivery_limit(&self, at: Duration) -> Result<(), &'static str> {
        let limit = self.stage.map_or(self.queue().delivery_limit(), |stage| {
            Some(stage.delivery_limit())
        });
        let limit = limit.ok_or("its queue has no delivery limit")?;
        require(
            self.timeline
                .was_delivered(self.copy.message, limit as usize + 1, at)
                == Some(true),
            "it had not been delivered that often",
        )
    }
}

pub(super) fn require(condition: bool, otherwise: &'static str) -> Result<(), &'static str> {
    condition.ok_or(otherwise)
}
