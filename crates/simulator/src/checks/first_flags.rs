//! Bounds the `redelivered` flags of messages that their queue delivers for the first time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Violation;
use super::timeline::{Entry, MessageCopy, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, MessageId, Step};
use crate::queues::Queue;

/// A queue that has been idle for this long flags nothing that it has not delivered.
const IDLE_AFTER: Duration = Duration::from_secs(2);

pub(super) fn check(timeline: &Timeline, violations: &mut Vec<Violation>) {
    let mut flagged: BTreeMap<Queue, Vec<(&Entry, Range<Duration>)>> = BTreeMap::new();
    for entry in &timeline.entries {
        if let Some(waited) = first_wait_if_flagged(timeline, entry) {
            flagged
                .entry(entry.queue)
                .or_default()
                .push((entry, waited));
        }
    }
    for (queue, flagged) in flagged {
        let copies = timeline.queues.copies();
        let copies = Vec::from_iter(copies.filter(|copy| copy.queue.queue == queue));
        let crashes = timeline.unplanned_changes(queue).into_iter();
        let allowance = |crash: &_| allowance(timeline, queue, &copies, last_moments(crash));
        let mut allowances = Vec::from_iter(crashes.map(|crash| (allowance(&crash), crash)));
        for (entry, waited) in flagged {
            let mut crashes = allowances.iter_mut();
            let found = crashes.find(|(left, crash)| {
                let may_be_stored = waited.start <= crash.end
                    || is_published_in(timeline, entry.message, &last_moments(crash));
                *left > 0 && may_be_stored && crash.start <= waited.end
            });
            match found {
                Some((left, _)) => { *left -= 1; timeline.count(Excuse::FlagAfterCrash); }
                None => violations.push(Violation::of_message(
                    Check::UnfoundedFlag,
                    entry,
                    "was flagged on its first delivery, although no consumer had credit for it in a crash",
                )),
            }
        }
    }
}

fn last_moments(crash: &Range<Duration>) -> Range<Duration> {
    crash.start.saturating_sub(IDLE_AFTER)..crash.end
}

/// A message that was logged just before a crash is seen to arrive only when the log is replayed.
fn is_published_in(timeline: &Timeline, message: MessageId, time: &Range<Duration>) -> bool {
    let first = timeline.steps_of(message).first();
    first.is_some_and(|own| time.contains(&own.at))
}

/// Returns the time from a message's arrival to this delivery, if it is the first and has the flag.
fn first_wait_if_flagged(timeline: &Timeline, entry: &Entry) -> Option<Range<Duration>> {
    let is_flagged = matches!(
        entry.step,
        Step::Delivered {
            redelivered: true,
            ..
        }
    );
    let copies = timeline.queues.copies_of(entry.message).iter();
    let copies = Vec::from_iter(copies.filter(|copy| copy.queue.queue == entry.queue));
    let [copy] = copies[..] else { return None };
    let mut steps = timeline.steps_of(entry.message).iter();
    let was_received = steps.any(|own| {
        own.queue == entry.queue && own.at < entry.at && matches!(own.step, Step::Delivered { .. })
    });
    // A dead letter brings the counts of its earlier deliveries.
    (is_flagged
        && !was_received
        && timeline.dispatches_before(entry) == 1
        && !entry.queue.is_dead_letter_target())
    .then_some(copy.arrived..entry.at)
}

/// Returns how many messages the queue's clients may have had credit for in this time.
fn allowance(
    timeline: &Timeline,
    queue: Queue,
    copies: &[&MessageCopy],
    time: Range<Duration>,
) -> usize {
    let dispatches = copies.iter().flat_map(|copy| copy.dispatches());
    let dispatches = dispatches.filter(|seen| time.contains(&seen.at)).count();
    let has_arrival = copies
        .iter()
        .any(|copy| time.contains(&copy.arrived) || is_published_in(timeline, copy.message, &time));
    let (clients, has_new_client) = timeline.takers_of(queue, &time);
    if dispatches == 0 && !has_arrival && !has_new_client {
        0
    } else if queue.is_classic() || queue.has_automatic_acks() {
        usize::MAX
    } else {
        clients * queue.prefetch() + 2 * dispatches
    }
}
