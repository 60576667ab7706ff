//! The rules for a queue that isolates poison messages: which jobs it may dead-letter, how often it delivers
//! in an outage, and when a message may be overtaken.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::Violation;
use super::timeline::{Entry, MessageCopy, Observation, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, CopyStep, MessageId, Step};
use crate::queues::{Failing, Failure, Order, Queue, Trouble};

/// A queue sees an outage once more messages than this have failed since its last ack. So it is also the most
/// that an outage can cost.
const STREAK_MAX: usize = 10;
/// How often a leader may deliver each message, on average, until the waits of an outage have grown.
const EARLY_ATTEMPTS: usize = 8;
/// How many deliveries an outage may have in each second besides those.
const PROBES_PER_SECOND: f64 = 10.0;

pub(super) fn check(timeline: &Timeline, violations: &mut Vec<Violation>) {
    for queue in timeline.used_queues() {
        if queue.order() == Order::SingleActive {
            check_retry_order(timeline, queue, violations);
        }
        if let Some(failing) = queue.failing() {
            check_deaths(timeline, failing, violations);
            for outage in &timeline.outages {
                violations.extend(hot_loop(timeline, queue, outage));
            }
        }
    }
}

fn death_of(copy: &MessageCopy) -> Option<&Observation> {
    let mut steps = copy.steps.iter();
    steps.find(|seen| matches!(seen.step, CopyStep::Died(_)))
}

/// Reports the first healthy job that is dead-lettered beyond what the trouble may cost.
fn check_deaths(timeline: &Timeline, failing: Failing, violations: &mut Vec<Violation>) {
    let queue = Queue::Failing(failing);
    let is_evidence = failing.failure != Failure::Nack || failing.set_limit.is_some();
    let allowed = if failing.trouble == Trouble::Outage && is_evidence {
        STREAK_MAX
    } else {
        0
    };
    let limit = queue.delivery_limit().unwrap_or(u32::MAX) as usize;
    let deaths = timeline.queues.copies().filter_map(|copy| {
        let at = death_of(copy)?.at;
        // A crash of a node counts against all that it held, and against a redelivery that it had not sent.
        let is_by_faults = 2 * timeline.faults_during(copy.arrived..at) > limit;
        let is_healthy = copy.queue.queue == queue && timeline.poison_job != Some(copy.message);
        (is_healthy && !timeline.excuses(Excuse::DeathByFaults, is_by_faults)).then_some((at, copy))
    });
    if let Some((at, copy)) = BTreeMap::from_iter(deaths).into_iter().nth(allowed) {
        let text = format!("was dead-lettered as healthy job {}", allowed + 1);
        violations.push(Violation::of_copy(Check::HealthyJob, at, copy, &text));
    }
}

fn hot_loop(timeline: &Timeline, queue: Queue, outage: &Range<Duration>) -> Option<Violation> {
    let deliveries = Vec::from_iter(timeline.entries.iter().filter(|entry| {
        entry.queue == queue
            && outage.contains(&entry.at)
            && matches!(entry.step, Step::Delivered { .. })
    }));
    let last = deliveries.last()?;
    // The outage of a script that has failed has no end.
    let time = outage.start..last.at;
    let length = last.at - outage.start;
    let messages = BTreeSet::from_iter(deliveries.iter().map(|entry| entry.message)).len();
    // Each leader begins anew, also one that has stepped down without an election.
    let changes = timeline.election_count(queue, &time);
    let leaders = 1 + changes.max(timeline.faults_during(time));
    let probes = (PROBES_PER_SECOND * length.as_secs_f64()) as usize;
    let (count, allowed) = (
        deliveries.len(),
        leaders * messages * EARLY_ATTEMPTS + probes,
    );
    (count > allowed).then(|| {
        let text =
            format!("was delivery {count} in {length:.1?} of an outage, which allows {allowed}");
        Violation::of_message(Check::HotLoop, last, &text)
    })
}

/// A single active consumer gets a message only while it holds all earlier ones. So fewer of those than its
/// prefetch can be unfinished.
fn check_retry_order(timeline: &Timeline, queue: Queue, violations: &mut Vec<Violation>) {
    let publisher_of = |entry: &Entry| timeline.by_message[&entry.message][0].connection;
    // The latest delivery of each message that has not been acknowledged since.
    let mut unfinished: BTreeMap<MessageId, &Entry> = BTreeMap::new();
    for entry in timeline.entries.iter().filter(|entry| entry.queue == queue) {
        if entry.step == Step::Acked {
            unfinished.remove(&entry.message);
        }
        if !matches!(entry.step, Step::Delivered { .. }) {
            continue;
        }
        let earlier = unfinished.range(..entry.message).filter(|(_, earlier)| {
            earlier.connection == entry.connection
                && publisher_of(earlier) == publisher_of(entry)
                && !timeline.is_disturbed(entry, earlier.at..entry.at)
                && !may_be_overtaken(timeline, earlier.message, entry)
        });
        let count = earlier.count();
        if count >= queue.prefetch() {
            let text = format!("has overtaken a retry: {count} earlier messages were unfinished");
            violations.push(Violation::of_message(Check::RetryOrder, entry, &text));
        }
        unfinished.insert(entry.message, entry);
    }
}

/// Returns whether a message was dead at the time of this delivery, or would have been with plain counting.
pub(super) fn may_be_overtaken(timeline: &Timeline, message: MessageId, by: &Entry) -> bool {
    let limit = by.queue.delivery_limit().unwrap_or(u32::MAX) as usize;
    let mut copies = timeline.queues.copies_of(message).iter();
    copies.any(|copy| {
        let attempts = copy.dispatches().filter(|seen| seen.at < by.at).count();
        copy.queue.queue == by.queue
            && (death_of(copy).is_some_and(|seen| seen.at < by.at)
                || timeline.excuses(Excuse::OvertakenFailure, attempts > limit))
    })
}

/// Returns whether a first delivery may have been sent in an outage, in which a queue without a promised order
/// also tries its newest message.
pub(super) fn may_be_probe(timeline: &Timeline, delivery: &Entry) -> bool {
    let queue = delivery.queue;
    if !timeline.isolates_poison_messages(queue) || queue.order() != Order::Any {
        return false;
    }
    let copies = timeline.queues.copies();
    let copies = Vec::from_iter(copies.filter(|copy| copy.queue.queue == queue));
    let of_message = copies
        .iter()
        .filter(|copy| copy.message == delivery.message);
    let dispatches = of_message.flat_map(|copy| copy.dispatches());
    let Some(sent) = dispatches.take_while(|seen| seen.at < delivery.at).last() else {
        return false;
    };
    let acks = copies.iter().flat_map(|copy| &copy.steps).filter(|seen| {
        seen.step == CopyStep::Removed(RemovalReason::Acked)
            && seen.node == sent.node
            && seen.at < sent.at
    });
    let last_ack = acks.map(|seen| seen.at).max().unwrap_or_default();
    let may_have_failed = copies.iter().filter(|copy| {
        let removal = copy.removals().next_back();
        copy.dispatches().any(|seen| seen.at < sent.at)
            && removal.is_none_or(|last| last.at > last_ack)
    });
    may_have_failed.count() > STREAK_MAX
}
