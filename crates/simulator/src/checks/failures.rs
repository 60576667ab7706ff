//! The rules for failed deliveries: which jobs a queue may dead-letter, how often a poison job crashes its workers,
//! how an endless loop is slowed, and that nothing overtakes a retry. `deliveries` judges the counts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Violation;
use super::timeline::{Entry, MessageCopy, Observation, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, CopyStep, Event, MessageId, Record, Step};
use crate::queues::{Failing, Failure, Order, Queue, Trouble};

/// After so many deliveries, a message has had 100 requeues and its wait has doubled to [`LOOP_PERIOD`].
const SLOWED_AFTER: usize = 108;
const LOOP_PERIOD: Duration = Duration::from_secs(1);
/// How often a slowed message may be delivered in one period. All waits end with the first one, which can be early
/// in that of another.
const DELIVERIES_PER_PERIOD: usize = 3;

pub(super) fn check(timeline: &Timeline, violations: &mut Vec<Violation>) {
    for queue in timeline.used_queues() {
        if queue.order() == Order::SingleActive {
            check_retry_order(timeline, queue, violations);
        }
        let Some(failing) = queue.failing() else {
            continue;
        };
        if failing.trouble == Trouble::PoisonJob || !failing.counts_failures() {
            violations.extend(dead_healthy_job(timeline, failing));
        }
        if failing.trouble == Trouble::Outage && !failing.counts_failures() {
            violations.extend(hot_loop(timeline, queue));
            violations.extend(overtaken_in_outage(timeline, queue));
        }
        violations.extend(surviving_poison_job(timeline, queue));
    }
}

fn death_of(copy: &MessageCopy) -> Option<&Observation> {
    let mut steps = copy.steps.iter();
    steps.find(|seen| matches!(seen.step, CopyStep::Died(_)))
}

fn is_delivery(entry: &Entry) -> bool {
    matches!(entry.step, Step::Delivered { .. })
}

/// Reports a job that is dead-lettered although its workers have never failed on it in a way that counts.
fn dead_healthy_job(timeline: &Timeline, failing: Failing) -> Option<Violation> {
    let queue = Queue::Failing(failing);
    let limit = queue.delivery_limit()? as usize;
    let copies = timeline.queues.copies();
    let mut healthy = copies
        .filter(|copy| copy.queue.queue == queue && timeline.poison_job != Some(copy.message));
    healthy.find_map(|copy| {
        let at = death_of(copy)?.at;
        let sent = copy.dispatches().take_while(|seen| seen.at < at).last();
        let is_by_faults = if failing.failure == Failure::Crash {
            // The crashes of its neighbour have used up its limit, so one more fault is enough.
            timeline.is_touched(queue, sent.map_or(copy.arrived, |seen| seen.at)..at)
        } else {
            // Each fault can count against a delivery, and against a redelivery that was not sent.
            2 * timeline.faults_during(copy.arrived..at) > limit
        };
        let text = "was dead-lettered, although it is a healthy job";
        (!timeline.excuses(Excuse::DeathByFaults, is_by_faults))
            .then(|| Violation::of_copy(Check::HealthyJob, at, copy, text))
    })
}

/// Reports a poison job that crashes a worker after it has used up its limit and its attempt as a suspect.
fn surviving_poison_job(timeline: &Timeline, queue: Queue) -> Option<Violation> {
    let steps = timeline.steps_of(timeline.poison_job?);
    let crashes = Vec::from_iter(steps.iter().filter(|entry| entry.step == Step::Crashed));
    let (last, allowed) = (crashes.last()?, queue.delivery_limit()? as usize + 2);
    let time = crashes[0].at..last.at;
    // Each can lose the count of one crash for each worker, and the suspects.
    let changes = timeline.election_count(queue, &time) + timeline.faults_during(time);
    let is_forgotten = crashes.len() <= allowed + changes * (queue.consumers() + 1);
    let is_wrong =
        crashes.len() > allowed && !timeline.excuses(Excuse::ForgottenFailures, is_forgotten);
    let text = format!("has crashed its workers {} times", crashes.len());
    is_wrong.then(|| Violation::of_message(Check::PoisonJob, last, &text))
}

/// Reports a message that is delivered too often in an outage, in a period in which the queue has delivered only
/// slowed ones.
fn hot_loop(timeline: &Timeline, queue: Queue) -> Option<Violation> {
    let mut times: BTreeMap<MessageId, Vec<Duration>> = BTreeMap::new();
    let mut slowed_since = Duration::ZERO;
    for entry in timeline
        .entries
        .iter()
        .filter(|entry| entry.queue == queue && is_delivery(entry))
    {
        let earlier = times.entry(entry.message).or_default();
        let start = earlier.iter().nth_back(DELIVERIES_PER_PERIOD - 1).copied();
        earlier.push(entry.at);
        if earlier.len() <= SLOWED_AFTER
            || !timeline
                .outages
                .iter()
                .any(|outage| outage.contains(&entry.at))
        {
            slowed_since = entry.at;
        }
        if let Some(start) =
            start.filter(|start| slowed_since < *start && entry.at < *start + LOOP_PERIOD)
            && !timeline.excuses(
                Excuse::ForgottenFailures,
                timeline.is_touched(queue, start..entry.at),
            )
        {
            let text = format!(
                "was delivered {} times in {:.1?} of an endless loop",
                DELIVERIES_PER_PERIOD + 1,
                entry.at - start
            );
            return Some(Violation::of_message(Check::HotLoop, entry, &text));
        }
    }
    None
}

/// Requeued messages keep their credit, so the queue does not run through its backlog while its workers nack
/// everything. Reports a first delivery beyond their prefetch.
fn overtaken_in_outage(timeline: &Timeline, queue: Queue) -> Option<Violation> {
    let mut unfinished: BTreeMap<MessageId, Duration> = BTreeMap::new();
    for entry in timeline.entries.iter().filter(|entry| entry.queue == queue) {
        if entry.step == Step::Acked {
            unfinished.remove(&entry.message);
        }
        if !is_delivery(entry) || unfinished.insert(entry.message, entry.at).is_some() {
            continue;
        }
        let since = unfinished.values().copied().min().unwrap_or(entry.at);
        let credit = timeline.possible_consumers(queue, since..entry.at) * queue.prefetch();
        let is_disturbed = || timeline.is_disturbed(entry, since..entry.at);
        if unfinished.len() > credit && !timeline.excuses(Excuse::DisturbedHolder, is_disturbed()) {
            let text = format!(
                "has overtaken a retry: {} messages were unfinished",
                unfinished.len()
            );
            return Some(Violation::of_message(Check::RetryOrder, entry, &text));
        }
    }
    None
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
        if !is_delivery(entry) {
            continue;
        }
        let earlier = unfinished
            .range(..entry.message)
            .map(|(_, earlier)| *earlier)
            .filter(|earlier| {
                earlier.connection == entry.connection
                    && publisher_of(earlier) == publisher_of(entry)
                    && !is_dead(timeline, earlier.message, entry)
            });
        let mut earlier = Vec::from_iter(earlier);
        if earlier.len() >= queue.prefetch() {
            earlier.retain(|earlier| !timeline.excuses_holder(earlier, entry.at));
        }
        let count = earlier.len();
        if count >= queue.prefetch() {
            let text = format!("has overtaken a retry: {count} earlier messages were unfinished");
            violations.push(Violation::of_message(Check::RetryOrder, entry, &text));
        }
        unfinished.insert(entry.message, entry);
    }
}

/// A queue reports the deaths of one step after its deliveries, but within this time.
const STEP_TIME: Duration = Duration::from_micros(2);

/// Returns whether a message had died in the queue of this delivery by its time.
pub(super) fn is_dead(timeline: &Timeline, message: MessageId, at: &Entry) -> bool {
    let mut copies = timeline.queues.copies_of(message).iter();
    copies.any(|copy| {
        copy.queue.queue == at.queue
            && death_of(copy).is_some_and(|seen| seen.at < at.at + STEP_TIME)
    })
}

/// Returns the time, the message and the count of each delivery from the queue.
fn deliveries_in(
    records: &[Record],
    of: Queue,
) -> impl Iterator<Item = (Duration, MessageId, u32)> {
    records.iter().filter_map(move |record| match record.event {
        Event::Message {
            queue,
            message,
            step: Step::Delivered { count, .. },
            ..
        } if queue == of => Some((record.at, message, count)),
        _ => None,
    })
}

/// Returns whether the queue has delivered a message twice in a row after the longest wait of an endless loop.
pub(crate) fn has_slowed_loop(records: &[Record], queue: Queue) -> bool {
    let about_a_period = LOOP_PERIOD * 9 / 10..LOOP_PERIOD * 12 / 10;
    let mut times: BTreeMap<MessageId, Vec<Duration>> = BTreeMap::new();
    deliveries_in(records, queue).any(|(at, message, _)| {
        let earlier = times.entry(message).or_default();
        earlier.push(at);
        matches!(earlier[..], [.., first, second, third]
            if about_a_period.contains(&(second - first)) && about_a_period.contains(&(third - second)))
    })
}

/// Returns whether the queue has delivered a message that was beyond its limit.
pub(crate) fn has_suspect(records: &[Record], queue: Queue) -> bool {
    let limit = queue.delivery_limit().unwrap_or(u32::MAX);
    queue.order() != Order::SingleActive
        && deliveries_in(records, queue).any(|(.., count)| count > limit)
}
