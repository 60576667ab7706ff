//! The rules of a pipeline. Above all, each accepted message reaches its end, or is gone by a removal
//! that `removals` or `requests` has judged, and the brokers' own counts agree with that.

use std::ops::Range;
use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::dead_letters::{has_ended_with_queue, has_given_way};
use super::plain::has_second_copy;
use super::removals::Subject;
use super::restarts::may_repeat;
use super::timeline::{Entry, NEVER, Timeline};
use super::{Violation, wait_counts};
use crate::excuse::Excuse;
use crate::history::{Check, CopyStep, Step};
use crate::pipeline::{Action, DELAY, Entrance, Hop, Pipeline, Setting, StageKind};
use crate::queues::{Queue, scheduled_delay};

/// Clocks are read in whole milliseconds, once for each delay.
pub(super) const CLOCK_RESOLUTION: Duration = Duration::from_millis(5);

/// A link moves back to its node within this time of a recovery, and "for a moment it may run on two
/// nodes" (`docs/using/shovels.md`).
const LINK_MOVE_TIME: Duration = Duration::from_secs(1);

/// What became of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Arrived,
    /// It was not accepted, and has not arrived.
    NotAccepted,
    /// A TTL, a length limit or a purge has dropped it, and a broker must have counted that.
    Dropped,
    /// It was deleted with its queue, had no route, or has given way as a spare dead letter.
    Uncounted,
    Lost,
}

pub(super) fn check(
    timeline: &Timeline,
    pipeline: &Pipeline,
    is_drained: bool,
    violations: &mut Vec<Violation>,
) {
    let mut fates = Vec::new();
    for entries in timeline.in_pipeline.values() {
        let Some(published) = check_origin(timeline, pipeline, entries, violations) else {
            continue;
        };
        let message = Message {
            timeline,
            pipeline,
            entries,
            published,
        };
        message.check_copies(violations);
        message.check_delays(violations);
        wait_counts::check(timeline, pipeline, entries, violations);
        if is_drained {
            fates.push(message.check_fate(violations));
        }
    }
    wait_counts::check_link_stops(timeline, pipeline, violations);
    if is_drained {
        check_counts(timeline, pipeline, &fates, violations);
    }
}

/// Returns the publish of a message, and reports a delivery or a return that it does not explain.
fn check_origin<'a>(
    timeline: &Timeline,
    pipeline: &Pipeline,
    entries: &'a [Entry],
    violations: &mut Vec<Violation>,
) -> Option<&'a Entry> {
    let published = entries.iter().find(|own| own.step == Step::Published);
    let redeclares = |own: &Action| matches!(own, Action::Redeclare | Action::RedeclareExchange);
    let may_lack_route = pipeline.actions.iter().any(redeclares);
    for entry in entries {
        let (check, text) = match entry.step {
            Step::Delivered { .. } if published.is_none_or(|own| own.at > entry.at) => {
                if entries[0].step == Step::Buffered {
                    (Check::Transaction, "was delivered without a commit")
                } else {
                    (Check::Invented, "was never published")
                }
            }
            Step::Returned if !timeline.excuses(Excuse::MissingQueue, may_lack_route) => {
                (Check::Topology, "was returned although it had a route")
            }
            _ => continue,
        };
        violations.push(Violation::of_message(check, entry, text));
    }
    published
}

struct Message<'a> {
    timeline: &'a Timeline,
    pipeline: &'a Pipeline,
    entries: &'a [Entry],
    published: &'a Entry,
}

impl Message<'_> {
    fn find(&self, step: Step, queue: impl Fn(Queue) -> bool) -> Option<&Entry> {
        let mut entries = self.entries.iter();
        entries.find(|own| own.step == step && queue(own.queue))
    }

    fn first_delivery(&self, queue: Queue) -> Option<&Entry> {
        let mut entries = self.entries.iter();
        entries.find(|own| own.queue == queue && matches!(own.step, Step::Delivered { .. }))
    }

    fn check_fate(&self, violations: &mut Vec<Violation>) -> Fate {
        let (last, stage) = self.pipeline.last();
        let confirmed = self.find(Step::Confirmed, |_| true);
        let accepted = confirmed.filter(|_| self.find(Step::Returned, |_| true).is_none());
        let is_end = |queue: Queue| queue == last || queue.is_default_dead_letter_queue();
        let fate = match accepted {
            _ if self.find(Step::Acked, is_end).is_some() => Fate::Arrived,
            None => Fate::NotAccepted,
            Some(_) => self.explanation().unwrap_or(Fate::Lost),
        };
        let Some(accepted) = accepted else {
            return fate;
        };
        if fate == Fate::Lost
            && self.timeline.queues.was_deleted_instead(
                accepted.message,
                last,
                self.last_hop_time(),
            )
        {
            let text = "was confirmed at the last stage's deletion, without having entered it";
            violations.push(Violation::of_message(Check::DeletedWaiting, accepted, text));
        } else if fate == Fate::Lost {
            let text = "was accepted and is gone, but did not reach the end of the pipeline";
            violations.push(Violation::of_message(Check::Lost, accepted, text));
        } else if stage.entrance.has_sibling()
            && self.first_delivery(last).is_some()
            && self
                .find(Step::Acked, |own| own == Queue::Sibling)
                .is_none()
            && !self
                .timeline
                .excuses(Excuse::MissedSibling, self.may_have_left_its_source())
        {
            let text = "has reached the last stage, but not its sibling";
            violations.push(Violation::of_message(Check::Lost, accepted, text));
        }
        fate
    }

    fn copies(&self) -> impl Iterator<Item = Subject<'_>> + Clone {
        let copies = self
            .timeline
            .queues
            .copies_of(self.published.message)
            .iter();
        copies.map(|copy| Subject::new(self.timeline, Some(self.pipeline), copy))
    }

    /// Returns the time in which it can have been routed to the last stage.
    fn last_hop_time(&self) -> Range<Duration> {
        let last = self.pipeline.last().0;
        let sources = self
            .copies()
            .filter(|source| last.follows(source.copy.queue.queue));
        let start = sources.clone().map(|source| source.copy.arrived).min();
        let left = sources.map(|source| {
            source
                .final_removal()
                .map_or(NEVER, |last| last.effective_at)
        });
        let confirmed = self
            .find(Step::Confirmed, |queue| queue == last)
            .map(|entry| entry.at);
        start.unwrap_or(self.entries[0].at)..left.max().or(confirmed).unwrap_or(NEVER)
    }

    /// Returns what explains that the message is gone.
    fn explanation(&self) -> Option<Fate> {
        if self.copies().any(|copy| has_given_way(&copy)) {
            return Some(Fate::Uncounted);
        }
        if self.copies().any(|copy| copy.is_dropped()) {
            return Some(Fate::Dropped);
        }
        let is_deleted = self
            .copies()
            .any(|copy| has_ended_with_queue(self.timeline, &copy));
        (is_deleted
            || self
                .timeline
                .excuses(Excuse::MissingQueue, self.had_no_route()))
        .then_some(Fate::Uncounted)
    }

    /// Returns whether it passed the last exchange while the last stage was not bound. Its sender is
    /// not told of that if the sibling takes it, or if it only copies an exchange. A commit is told too
    /// late to keep its ack back.
    fn had_no_route(&self) -> bool {
        let stages = &self.pipeline.stages;
        let is_in_sibling = self
            .copies()
            .any(|subject| subject.copy.queue.queue == Queue::Sibling);
        let is_of_commit = |queue| self.find(Step::Committing, |own| own == queue).is_some();
        (is_in_sibling
            || self.find(Step::Unroutable, is_of_commit).is_some()
            || stages.len() == 2 && stages[0].kind == StageKind::Exchange)
            && self
                .timeline
                .has_action(Action::Redeclare, self.last_hop_time())
    }

    /// Returns whether it was removed from an earlier stage, which can happen while one target has it
    /// and the other does not yet.
    fn may_have_left_its_source(&self) -> bool {
        let last = self.pipeline.last().0;
        self.copies()
            .any(|source| last.follows(source.copy.queue.queue) && source.is_dropped())
            || self.copies().any(|copy| has_given_way(&copy))
            || self
                .find(Step::Acked, Queue::is_default_dead_letter_queue)
                .is_some()
    }

    /// A message reaches a consumer again after its ack only if something was restarted.
    fn check_copies(&self, violations: &mut Vec<Violation>) {
        let (timeline, pipeline) = (self.timeline, self.pipeline);
        for queue in [self.pipeline.last().0, Queue::Sibling] {
            let acked_at = self
                .find(Step::Acked, |own| own == queue)
                .map_or(NEVER, |own| own.at);
            let mut later = self
                .entries
                .iter()
                .filter(|own| own.queue == queue && own.at > acked_at);
            // "A message that is published while a link starts can arrive twice"
            // (`docs/reference/federation.md`), and a link may start long after its fault.
            let since = if self.pipeline.has_hop(Hop::FederatedExchange) {
                Duration::ZERO
            } else {
                self.published.at.saturating_sub(LINK_MOVE_TIME)
            };
            if let Some(again) = later.find(|own| matches!(own.step, Step::Delivered { .. }))
                && !timeline.excuses(
                    Excuse::ResentPublish,
                    timeline.is_resent(self.published.message),
                )
                && !timeline.excuses(
                    Excuse::InterruptedHop,
                    may_repeat(timeline, pipeline, since..again.at),
                )
                && !timeline.excuses(Excuse::RetriedHop, pipeline.may_duplicate())
            {
                let text = "was delivered again after its ack, although nothing has failed";
                violations.push(Violation::of_message(Check::Duplicate, again, text));
            }
        }
    }

    fn check_delays(&self, violations: &mut Vec<Violation>) {
        let delays = self.pipeline.stages.iter().map(|stage| {
            let expires = stage.hop == Some(Hop::Expiry)
                && !stage.has(Setting::DropHead)
                && !stage.has(Setting::RejectPublishDlx);
            u32::from(expires) + u32::from(stage.entrance == Entrance::DelayedExchange)
        });
        let mut earliest = self.published.at + DELAY * delays.sum();
        // A scheduled message that a length limit dead-letters is not scheduled again.
        let copies = self
            .timeline
            .queues
            .copies_of(self.published.message)
            .iter();
        let mut steps = copies.flat_map(|copy| &copy.steps);
        let has_overflowed =
            steps.any(|seen| seen.step == CopyStep::Died(RemovalReason::MaxLength));
        // The time of a transaction's message counts from before its commit. The prober gives none.
        if self.pipeline.stages[0].has(Setting::Scheduled)
            && !has_overflowed
            && !self.timeline.connection(self.published).is_prober()
        {
            earliest = earliest.max(self.entries[0].at + scheduled_delay(self.published.message));
        }
        if let Some(delivery) = self.first_delivery(self.pipeline.last().0)
            && delivery.at + CLOCK_RESOLUTION < earliest
        {
            let text = format!("was delivered {:?} early", earliest - delivery.at);
            violations.push(Violation::of_message(Check::TooEarly, delivery, &text));
        }
    }
}

/// Compares the messages that clients miss with the drops that all processes have counted.
fn check_counts(
    timeline: &Timeline,
    pipeline: &Pipeline,
    fates: &[Fate],
    violations: &mut Vec<Violation>,
) {
    let mut report = |text: String| violations.push(Violation::of_run(Check::Counts, NEVER, text));
    let mut counted = 0;
    for (reason, is_set) in [
        (
            RemovalReason::Expired,
            pipeline.drops_by(Setting::MessageTtl),
        ),
        (
            RemovalReason::MaxLength,
            pipeline.drops_by(Setting::DropHead),
        ),
        (
            RemovalReason::Purged,
            pipeline.actions.contains(&Action::Purge),
        ),
        (RemovalReason::Discarded, false),
    ] {
        let others = timeline.queues.copies().filter(|copy| {
            copy.queue.queue.is_purged() || copy.queue.queue.is_default_dead_letter_queue()
        });
        let others = others
            .flat_map(|copy| &copy.steps)
            .filter(|seen| seen.step == CopyStep::Removed(reason));
        // The counts are of whole nodes, and so include the queues outside the pipeline.
        let messages = timeline
            .removed
            .get(reason)
            .saturating_sub(others.count() as u64);
        counted += messages;
        if messages > 0 && !is_set {
            let name = reason.name();
            report(format!(
                "{messages} messages left as {name}, which the seed has not asked for"
            ));
        }
    }
    let count = |which: fn(Fate) -> bool| fates.iter().filter(|own| which(**own)).count() as u64;
    let (dropped, missing) = (
        count(|own| own == Fate::Dropped),
        count(|own| own != Fate::Arrived),
    );
    if counted < dropped {
        report(format!(
            "{dropped} accepted messages are gone, but the brokers count {counted} drops"
        ));
    }
    let has_copies = || {
        pipeline.may_duplicate()
            || pipeline.may_drop_original()
            || timeline
                .plain_publishes()
                .any(|own| has_second_copy(timeline, own))
            || may_repeat(timeline, pipeline, Duration::ZERO..NEVER)
    };
    if counted > missing && !timeline.excuses(Excuse::DroppedCopy, has_copies()) {
        report(format!(
            "the brokers count {counted} drops, but only {missing} messages are gone"
        ));
    }
}
