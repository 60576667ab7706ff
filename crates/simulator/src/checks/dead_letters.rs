//! The rule that no dead letter is dropped for want of a place, with its one exception.
//!
//! A dead letter is *spare* if AMQP would drop it: it is not at-least-once, has not exceeded a delivery
//! limit, and the application's own routes do not take it. Only such a one may give way, and only while
//! space is short.

use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::Violation;
use super::removals::{Subject, require};
use super::timeline::{Entry, MessageCopy, NEVER, Timeline};
use crate::excuse::Excuse;
use crate::history::{Answer, Check, CopyStep, MessageId, NOTICE_TIME, Request, Step};
use crate::pipeline::{Pipeline, StageKind};
use crate::queues::is_giving_way;

/// How long a healthy cluster may take to commit a death.
const COMMITTED_AFTER: Duration = Duration::from_secs(1);

/// Reports the first publish to a source that has waited without a fault, unless dead letters that must be
/// kept were waiting there. `availability` judges the publishers of the other queues.
pub(super) fn check_blocks(timeline: &Timeline, is_drained: bool, violations: &mut Vec<Violation>) {
    let mut publishes = timeline
        .entries
        .iter()
        .filter(|own| is_drained && own.step == Step::Published);
    let blocked = publishes.find(|own| is_blocked_without_cause(timeline, own));
    let text = "was not confirmed, although no dead letter of its queue had to wait for a place";
    violations.extend(blocked.map(|own| Violation::of_message(Check::DeadLetterBlock, own, text)));
}

fn is_blocked_without_cause(timeline: &Timeline, publish: &Entry) -> bool {
    let Some(source) = publish.queue.source().filter(|own| !own.is_deleted) else {
        return false;
    };
    let mut steps = timeline.steps_of(publish.message).iter();
    let confirmed_at = steps
        .find(|own| own.step == Step::Confirmed)
        .map_or(NEVER, |own| own.at);
    let due = publish.at + NOTICE_TIME + timeline.full_journal_time(publish.at..confirmed_at);
    let time = publish.at.saturating_sub(NOTICE_TIME)..due;
    let is_pending = |copy: &MessageCopy| {
        let mut steps = copy.steps.iter();
        copy.queue.queue == publish.queue
            && steps.any(|seen| matches!(seen.step, CopyStep::Died(_)) && seen.at < time.end)
            && copy
                .removals()
                .next_back()
                .is_none_or(|last| last.at > time.start)
    };
    let ended = confirmed_at.min(timeline.connection(publish).ended());
    publish.at + NOTICE_TIME < ended
        && !timeline.excuses(
            Excuse::StallInFault,
            timeline.faults_during(time.clone()) > 0,
        )
        && !timeline.excuses(Excuse::FullJournal, ended <= due)
        && !timeline.excuses(
            Excuse::PendingDeadLetters,
            source.may_block() && timeline.queues.copies().any(is_pending),
        )
}

/// Returns why a message was not allowed to give way at this time.
pub(super) fn judge_giving_way(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
    message: MessageId,
    at: Duration,
) -> Result<(), &'static str> {
    let is_spare = |copy: &MessageCopy| {
        let queue = copy.queue.queue;
        let stage = pipeline.and_then(|own| own.stage(queue));
        let mut steps = copy.steps.iter().filter(|seen| seen.at <= at);
        stage.map_or(queue.has_spare_dead_letters(), |own| {
            own.has_spare_dead_letters()
        }) && steps.any(
            |seen| matches!(seen.step, CopyStep::Died(why) if why != RemovalReason::DeliveryLimit),
        )
    };
    require(
        timeline.queues.copies_of(message).iter().any(is_spare),
        "it was no dead letter that may give way",
    )?;
    require(
        timeline.excuses(
            Excuse::GivingWay,
            timeline.may_lack_space(at.saturating_sub(NOTICE_TIME)..at),
        ),
        "there was space for it",
    )
}

/// Returns whether the copy was dropped to make room. [`judge_giving_way`] judges that.
pub(super) fn has_given_way(subject: &Subject<'_>) -> bool {
    let is_default = subject.copy.queue.queue.is_default_dead_letter_queue();
    let removal = subject.final_removal();
    removal.is_some_and(|last| is_giving_way(is_default, last.reason))
}

/// Returns whether the deletion of its queue explains that the copy is gone. It does not for a dead letter.
pub(super) fn has_ended_with_queue(timeline: &Timeline, subject: &Subject<'_>) -> bool {
    subject.is_deleted_with_queue() && !was_dead_before_deletion(timeline, subject)
}

/// Returns whether the copy had died before anybody asked for its queue's deletion, and no fault can have
/// undone that.
fn was_dead_before_deletion(timeline: &Timeline, subject: &Subject<'_>) -> bool {
    let (copy, queue) = (subject.copy, subject.copy.queue.queue);
    let Some(lifetime) = timeline.queues.lifetimes.get(&copy.queue) else {
        return false;
    };
    let requests = timeline.queues.requests.iter().filter(|own| {
        own.queue.queue == queue
            && own.kind != Request::Purge
            && own.answer != Some(Answer::Refused)
            && own.time.end > lifetime.start
    });
    let requested_at = requests.fold(lifetime.end, |at, own| at.min(own.time.start));
    // A classic queue need not store a death, because it still has the message after a crash.
    let is_classic = subject
        .stage()
        .map_or(queue.is_classic(), |own| own.kind == StageKind::Classic);
    let has_lasted = |died_at: Duration| {
        let safe_at = if is_classic {
            lifetime.end
        } else {
            died_at + COMMITTED_AFTER
        };
        copy.dispatches().all(|seen| seen.at < died_at)
            && !timeline.has_failover(queue, died_at..safe_at)
            && timeline.faults_during(died_at..safe_at) == 0
    };
    // A death is reported again whenever the message is read from disk.
    let mut deaths = copy
        .steps
        .iter()
        .filter(|seen| matches!(seen.step, CopyStep::Died(_)));
    !queue.is_temporary() && deaths.any(|seen| seen.at < requested_at && has_lasted(seen.at))
}

/// Returns a dead letter of a deleted queue that has not reached a consumer yet, and must do so.
pub(super) fn pending_from_deleted(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
) -> Option<MessageId> {
    let subject = |copy| Subject::new(timeline, pipeline, copy);
    let is_saved = |own: &Subject<'_>| match own.final_removal() {
        Some(last) => last.reason == RemovalReason::DefaultDeadLetterQueue,
        None => was_dead_before_deletion(timeline, own),
    };
    let has_left = |message| {
        let (mut steps, copies) = (
            timeline.steps_of(message).iter(),
            timeline.queues.copies_of(message),
        );
        steps.any(|own| own.step == Step::Acked)
            || copies
                .iter()
                .map(subject)
                .any(|own| own.is_dropped() || has_given_way(&own))
    };
    let mut copies = timeline.queues.copies();
    let pending = copies.find(|copy| {
        timeline.queues.deleted_at(copy.queue) < NEVER
            && is_saved(&subject(*copy))
            && !has_left(copy.message)
    });
    pending.map(|copy| copy.message)
}
