//! The rules that tie the fate of one message to its publish.

use super::Violation;
use super::dead_letters::{has_ended_with_queue, has_given_way};
use super::plain::may_be_given_up;
use super::removals::Subject;
use super::timeline::{Entry, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, Step};
use crate::queues::Queue;

/// Judges the entries of one message.
pub(super) fn check(
    timeline: &Timeline,
    entries: &[Entry],
    is_drained: bool,
    violations: &mut Vec<Violation>,
) {
    let mut report =
        |check, entry, text| violations.push(Violation::of_message(check, entry, text));
    let find = |step| entries.iter().find(|entry| entry.step == step);
    let published = find(Step::Published);
    let is_delivery =
        |entry: &&Entry| matches!(entry.step, Step::Delivered { .. } | Step::Read { .. });
    for delivery in entries.iter().filter(is_delivery) {
        match published.filter(|own| own.at < delivery.at) {
            Some(own) if own.queue == delivery.queue => {}
            Some(own) if own.queue.dead_letter_places().contains(&delivery.queue) => {}
            Some(own)
                if delivery.queue == Queue::DefaultDeadLetters
                    && (is_kept_as_unleased(timeline, own)
                        || timeline.excuses(
                            Excuse::RolledBack,
                            timeline.rolled_back.contains(&own.message),
                        )
                        || may_be_given_up(timeline, delivery)) => {}
            None if find(Step::Buffered).is_some() => {
                report(
                    Check::Transaction,
                    delivery,
                    "was delivered without a commit",
                );
            }
            _ => report(Check::Invented, delivery, "was never published to it"),
        }
    }

    let Some(published) = published else {
        return;
    };
    let Some(confirmed) = find(Step::Confirmed) else {
        return;
    };
    let is_missing = is_drained && is_missing(timeline, published, entries);
    let key = entries.iter().find_map(|entry| match entry.step {
        Step::Keyed(key) => Some(key),
        _ => None,
    });
    if let Some(returned) = find(Step::Returned) {
        let is_bound = |key| timeline.is_bound(key, published.at..returned.at) == Some(true);
        let may_be_absent = matches!(published.queue, Queue::Exclusive | Queue::Replies)
            || timeline.queues.has_deletion(published.queue, returned.at);
        if key.is_none_or(is_bound) && !timeline.excuses(Excuse::MissingQueue, may_be_absent) {
            report(
                Check::Topology,
                returned,
                "was returned although it had a route",
            );
        }
        return;
    }
    if key.is_some_and(|key| timeline.is_bound(key, published.at..confirmed.at) == Some(false)) {
        report(
            Check::Topology,
            confirmed,
            "was routed by a removed binding",
        );
    } else if is_missing && published.queue == Queue::Replies {
        if !timeline.excuses_ended_receiver(Queue::Replies, published.at) {
            report(
                Check::ReplyLoss,
                confirmed,
                "was confirmed, but did not reach its requester",
            );
        }
    } else if is_missing
        && timeline.queues.was_deleted_instead(
            published.message,
            published.queue,
            published.at..confirmed.at,
        )
    {
        report(
            Check::DeletedWaiting,
            confirmed,
            "was confirmed at the queue's deletion, without having entered it",
        );
    } else if is_missing {
        report(
            Check::Lost,
            confirmed,
            "was confirmed and is gone, but no consumer acknowledged it",
        );
    }

    let node = timeline.connection(confirmed).node;
    let mut isolations = timeline.isolations.iter().filter(|(own, _)| *own == node);
    if !published.queue.is_classic()
        && isolations.any(|(_, time)| time.contains(&published.at) && time.contains(&confirmed.at))
    {
        report(
            Check::MinorityConfirm,
            confirmed,
            "was confirmed by a node that was cut off",
        );
    }
}

/// Returns whether a consumer has acked what this commit published. Only then may the commit have
/// removed its job.
fn has_next_step(timeline: &Timeline, committing: &Entry) -> bool {
    let published = timeline.entries.iter().find(|own| {
        own.connection == committing.connection
            && own.step == Step::Published
            && own.at >= committing.at
    });
    published.is_some_and(|next| {
        let mut steps = timeline.steps_of(next.message).iter();
        steps.any(|own| own.step == Step::Acked)
    })
}

fn is_kept_as_unleased(timeline: &Timeline, published: &Entry) -> bool {
    let mut copies = timeline.queues.copies_of(published.message).iter();
    copies.any(|copy| copy.kept_as_unleased().is_some())
}

/// Returns whether no client has the message, and no removal explains that.
fn is_missing(timeline: &Timeline, published: &Entry, entries: &[Entry]) -> bool {
    let is_received = entries.iter().any(|entry| match entry.step {
        Step::Delivered { .. } => entry.queue.has_automatic_acks(),
        Step::Committing => has_next_step(timeline, entry),
        step => matches!(step, Step::Acked | Step::Returned),
    });
    let copies = timeline.queues.copies_of(published.message).iter();
    let is_removed = copies
        .map(|copy| Subject::new(timeline, None, copy))
        .any(|copy| {
            copy.is_dropped() || has_given_way(&copy) || has_ended_with_queue(timeline, &copy)
        });
    !(is_received || is_removed || published.queue.is_stream())
}
