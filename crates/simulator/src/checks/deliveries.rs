//! The rules for a message that is delivered more than once.

use std::time::Duration;

use super::Violation;
use super::jobs::Deferral;
use super::plain::may_repeat_file;
use super::timeline::{Entry, Timeline};
use crate::history::{Check, Step};
use crate::queues::{ACK_TIMEOUT, Queue};

/// How long a healthy cluster may take to commit a settlement.
const COMMITTED_AFTER: Duration = Duration::from_secs(1);
/// How long a healthy cluster may take to record a delivery, so that a crash counts: up to
/// 200 ms until the periodic check finds it, and then a commit, which takes up to 300 ms on the
/// slowest links and disks.
const RECORDED_AFTER: Duration = Duration::from_millis(500);
/// How long a healthy cluster may take from the seal of a conversion to its switch.
pub(super) const SEALED_FOR: Duration = Duration::from_secs(2);
/// A close that is answered within this time has not run into its timeout of three seconds.
const PROMPT_CLOSE: Duration = Duration::from_millis(2_900);

/// A delivery, and how its client settled it.
struct Delivery<'a> {
    entry: &'a Entry,
    redelivered: bool,
    count: u32,
    settled: Option<&'a Entry>,
}

/// Judges the entries of one message.
pub(super) fn check(timeline: &Timeline, entries: &[Entry], violations: &mut Vec<Violation>) {
    let deliveries = deliveries(entries);
    for (at, next) in deliveries.iter().enumerate() {
        let mut report = |check, text: &str| {
            violations.push(Violation::of_message(check, next.entry, text));
        };
        let queue = next.entry.queue;
        if queue
            .delivery_limit()
            .is_some_and(|limit| next.count > limit)
        {
            report(
                Check::DeliveryLimit,
                &format!("was delivered with count {}", next.count),
            );
        }
        // "A crash or a failover publishes pending dead letters again" (`docs/reference/quorum-queues.md`), and
        // a target's failover nacks what it may have stored.
        let time = entries[0].at..next.entry.at;
        let has_failover = |queue| {
            timeline.has_failover(queue, time.clone()) || timeline.may_lack_majority(time.clone())
        };
        if queue.is_dead_letter_target() && (has_failover(entries[0].queue) || has_failover(queue))
        {
            continue;
        }
        // The deletion of a source does not wait for the outcome of a dead letter that is on its way.
        if queue.is_default_dead_letter_queue()
            && entries[0].queue.source().is_some()
            && timeline
                .queues
                .has_deletion(entries[0].queue, next.entry.at)
        {
            continue;
        }
        // Clients cannot tell two copies apart. `plain` judges whether there may be two.
        if timeline.is_resent(next.entry.message)
            || may_repeat_file(timeline, next.entry)
            || queue.is_default_dead_letter_queue()
                && timeline.rolled_back.contains(&next.entry.message)
        {
            continue;
        }
        if timeline.isolates_poison_messages(queue) && exceeds_plain_count(timeline, next) {
            let text = format!(
                "has the count {} without so many earlier deliveries",
                next.count
            );
            report(Check::ExtraCount, &text);
        }
        let mut earlier = deliveries[..at]
            .iter()
            .filter(|own| own.entry.queue == queue);
        if !next.redelivered && earlier.clone().any(|own| !own.redelivered) {
            report(
                Check::RedeliveredFlag,
                "was delivered twice without the flag",
            );
        }
        let Some(previous) = earlier.next_back() else {
            continue;
        };
        let holder = previous.entry.connection;
        if is_duplicate(timeline, previous, next) && !was_held_at_switch(timeline, previous, next) {
            let text = format!("was delivered again, although c{holder} held or had settled it");
            report(Check::Duplicate, &text);
        }
        if follows_prompt_close(timeline, previous, next) {
            let text = format!("was delivered again, although c{holder} settled it and closed");
            report(Check::AckBeforeClose, &text);
        }
        let is_later =
            holder == next.entry.connection || !timeline.may_predate(next.entry, previous.entry.at);
        if queue.is_classic() || !is_later {
            continue;
        }
        let counts = format!(
            "was delivered with count {}, then {}",
            previous.count, next.count
        );
        let mut committed = previous;
        while let Some(before) = earlier.next_back()
            && is_fetched_before_commit(timeline, before, committed)
        {
            committed = before;
        }

        if next.count < previous.count.min(committed.count) {
            report(Check::DeliveryCount, &counts);
        } else if !timeline.isolates_poison_messages(queue)
            && next.count == previous.count
            && was_held_at_crash(timeline, previous, next)
        {
            report(
                Check::CrashCount,
                &format!("{counts}, although c{holder} held it in a crash"),
            );
        } else if next.count > previous.count && was_held_at_stop(timeline, previous, next) {
            report(
                Check::StopCount,
                &format!("{counts}, although a stop or a drain took it from c{holder}"),
            );
        }
    }
}

fn exceeds_plain_count(timeline: &Timeline, delivery: &Delivery<'_>) -> bool {
    let possible = timeline.possible_deliveries(delivery.entry.message, delivery.entry.at);
    // Those include this delivery.
    possible.is_some_and(|count| delivery.count as usize > count.saturating_sub(1))
}

/// Returns whether `basic.get` took a message whose requeue a fault may have kept from committing.
/// It does not wait for that commit while consumers are waiting.
fn is_fetched_before_commit(
    timeline: &Timeline,
    before: &Delivery<'_>,
    fetched: &Delivery<'_>,
) -> bool {
    timeline.connection(fetched.entry).is_poller()
        && before.settled.is_some_and(|requeue| {
            let committed_at = requeue.at + COMMITTED_AFTER;
            fetched.entry.at < committed_at
                && timeline.has_failover(requeue.queue, requeue.at..committed_at)
        })
}

fn deliveries(entries: &[Entry]) -> Vec<Delivery<'_>> {
    let mut deliveries: Vec<Delivery<'_>> = Vec::new();
    for entry in entries {
        match entry.step {
            Step::Delivered { redelivered, count } => deliveries.push(Delivery {
                entry,
                redelivered,
                count,
                settled: None,
            }),
            Step::Acked | Step::Requeued | Step::Rejected => {
                let mut open = deliveries.iter_mut().filter(|own| own.settled.is_none());
                if let Some(own) = open.find(|own| own.entry.connection == entry.connection) {
                    own.settled = Some(entry);
                }
            }
            _ => {}
        }
    }
    deliveries
}

/// Returns whether nothing explains that the client of `previous` has lost the message.
fn is_duplicate(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let (from, to) = (previous.entry.at, next.entry.at);
    let is_disturbed = timeline.is_disturbed(previous.entry, from..to);
    let is_explained = match previous.settled.filter(|settled| settled.at < to) {
        Some(settled) if settled.step == Step::Requeued => true,
        // A classic queue keeps a dead letter until it has a place, and need not store its death.
        Some(settled) if settled.step == Step::Rejected && settled.queue.is_classic() => {
            is_disturbed
        }
        Some(settled) => {
            let deferral = Deferral::of(timeline, previous.entry, settled);
            let committed_at = deferral.until.min(to).saturating_add(COMMITTED_AFTER);
            deferral.may_requeue(to)
                || is_disturbed && timeline.is_impaired(settled, settled.queue, from..committed_at)
        }
        // The timeout began when the delivery left its queue.
        None if previous.entry.queue == Queue::TimeoutCancel && to - from > ACK_TIMEOUT / 2 => true,
        None => is_disturbed || timeline.connection(previous.entry).closing < to,
    };
    !is_explained && !timeline.may_predate(next.entry, from)
}

/// Returns whether the client may still have held the message when a conversion sealed its queue. It is then
/// delivered again, with its flag.
fn was_held_at_switch(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let switch = timeline.queues.switched_at(next.entry.queue);
    switch.is_some_and(|at| {
        let is_settled_late = |settled: &Entry| {
            at < settled.at + SEALED_FOR || timeline.faults_during(settled.at..at) > 0
        };
        next.redelivered
            && previous.entry.at < at + COMMITTED_AFTER
            && at < next.entry.at
            && previous.settled.is_none_or(is_settled_late)
    })
}

fn follows_prompt_close(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let connection = timeline.connection(previous.entry);
    !previous.entry.queue.is_classic()
        && previous.settled.is_some_and(|own| {
            own.step != Step::Requeued
                && !Deferral::of(timeline, previous.entry, own).may_requeue(next.entry.at)
        })
        && connection.closed < timeline.connection(next.entry).opened
        && connection.closed - connection.closing < PROMPT_CLOSE
}

fn was_held_at_crash(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let (connection, at) = (timeline.connection(previous.entry), previous.entry.at);
    let queue = previous.entry.queue;
    queue.delivery_limit().is_some()
        && !queue.has_automatic_acks()
        && previous.settled.is_none()
        && connection.lost < connection.closing.min(next.entry.at)
        && !timeline.is_impaired(previous.entry, queue, at..at + RECORDED_AFTER)
        // A leader that was appointed by a transfer counts no lost deliveries.
        && !timeline.has_transfer(queue, at..next.entry.at)
}

/// Returns whether an orderly stop or a drain has ended `previous`, and nothing else can have
/// counted before `next`.
fn was_held_at_stop(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let closed_at = timeline.connection(previous.entry).closed_by_operator;
    let (from, to) = (previous.entry.at, next.entry.at);
    let around_close = closed_at.saturating_sub(COMMITTED_AFTER)..to;
    previous.settled.is_none()
        && closed_at < to
        && timeline.faults_during(from..to) == 1
        && !timeline.may_miss_delivery(previous.entry.queue, around_close)
}
