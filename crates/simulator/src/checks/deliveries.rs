//! The rules for a message that is delivered more than once.

use std::cmp::Ordering;
use std::time::Duration;

use super::Violation;
use super::jobs::Deferral;
use super::timeline::{Entry, NEVER, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, Step};
use crate::queues::{ACK_TIMEOUT, Failing, Queue};

/// How long a healthy cluster may take to commit a settlement.
const COMMITTED_AFTER: Duration = Duration::from_secs(1);
/// How long a healthy cluster may take to record a delivery, so that a crash counts: up to
/// 200 ms until the periodic check finds it, and then a commit, which takes up to 300 ms on the
/// slowest links and disks.
const RECORDED_AFTER: Duration = Duration::from_millis(500);
/// How long a healthy cluster may take from the seal of a conversion to its switch.
pub(super) const SEALED_FOR: Duration = Duration::from_secs(2);
/// How long a message that is rejected beyond the limit may wait for an older delivery of its channel.
const CLOSING_REJECT_WAIT: Duration = Duration::from_secs(1);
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
        let limit = next.entry.queue.delivery_limit().unwrap_or(u32::MAX);
        if next.count > limit && !excuses_suspect(timeline, &entries[0], &deliveries[..at], next) {
            let text = format!("was delivered with count {}", next.count);
            violations.push(Violation::of_message(
                Check::DeliveryLimit,
                next.entry,
                &text,
            ));
        }
        let found = judge(timeline, &deliveries[..at], next);
        if !found.is_empty() && !excuses_second_copy(timeline, &entries[0], next.entry) {
            violations.extend(found);
        }
    }
}

/// Returns whether the end of a channel can have raised the count to that of `next`, or a failover has ended the
/// wait of a reject.
fn excuses_suspect(
    timeline: &Timeline,
    publish: &Entry,
    earlier: &[Delivery<'_>],
    next: &Delivery<'_>,
) -> bool {
    let lower = earlier.iter().rfind(|own| own.count < next.count);
    let since = lower.map_or(publish.at, |own| own.entry.at);
    let queue = next.entry.queue;
    let settled = lower.and_then(|own| own.settled);
    let reject = settled.filter(|settled| settled.step == Step::Requeued);
    let wait = |reject: &Entry| reject.at..reject.at + CLOSING_REJECT_WAIT + COMMITTED_AFTER;
    // For the leader, a channel also ends when the cluster gives up on its node.
    let has_ended = timeline.has_ended_channel(queue, since..next.entry.at)
        || reject.is_some_and(|reject| timeline.is_disturbed(reject, wait(reject)));
    timeline.excuses(Excuse::Suspect, has_ended)
        || timeline.excuses(
            Excuse::ForgottenFailures,
            reject.is_some_and(|reject| timeline.has_failover(queue, wait(reject))),
        )
}

/// Returns whether the delivery may be that of another copy, which clients cannot tell from the first.
fn excuses_second_copy(timeline: &Timeline, publish: &Entry, delivery: &Entry) -> bool {
    let (source, queue, message) = (publish.queue, delivery.queue, delivery.message);
    let time = publish.at..delivery.at;
    // A target's failover nacks what it may have stored.
    let has_failover = timeline.has_failover(source, time.clone())
        || timeline.has_failover(queue, time.clone())
        || timeline.may_lack_majority(time);
    let is_kept = queue.is_default_dead_letter_queue();
    let is_deleted = source.source().is_some() && timeline.queues.has_deletion(source, delivery.at);
    // `plain` judges whether a message may be sent again.
    timeline.excuses(Excuse::ResentPublish, timeline.is_resent(message))
        || timeline.excuses(
            Excuse::RolledBack,
            is_kept && timeline.rolled_back.contains(&message),
        )
        || timeline.excuses(
            Excuse::DeadLetterInFailover,
            queue.is_dead_letter_target() && has_failover,
        )
        || timeline.excuses(Excuse::DeadLetterAtDeletion, is_kept && is_deleted)
}

/// Judges a delivery by the earlier ones of its message.
fn judge(timeline: &Timeline, earlier: &[Delivery<'_>], next: &Delivery<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut report = |check, text: &str| found.push(Violation::of_message(check, next.entry, text));
    let (queue, count) = (next.entry.queue, next.count);
    // The deliveries include this one.
    if count > 0
        && timeline.was_delivered(next.entry.message, count as usize + 1, next.entry.at)
            == Some(false)
    {
        report(
            Check::ExtraCount,
            &format!("has the count {count} without so many earlier deliveries"),
        );
    }
    let earlier = Vec::from_iter(earlier.iter().filter(|own| own.entry.queue == queue));
    if !next.redelivered && earlier.iter().any(|own| !own.redelivered) {
        report(
            Check::RedeliveredFlag,
            "was delivered twice without the flag",
        );
    }
    let Some(previous) = earlier.last() else {
        return found;
    };
    let holder = previous.entry.connection;
    if is_duplicate(timeline, previous, next) {
        let text = format!("was delivered again, although c{holder} held or had settled it");
        report(Check::Duplicate, &text);
    }
    if follows_prompt_close(timeline, previous, next) {
        let text = format!("was delivered again, although c{holder} settled it and closed");
        report(Check::AckBeforeClose, &text);
    }
    let (check, why) = match count.cmp(&previous.count) {
        _ if queue.is_classic() => return found,
        Ordering::Less => (Check::DeliveryCount, String::new()),
        Ordering::Equal if was_held_at_crash(timeline, previous, next) => (
            Check::CrashCount,
            format!(", although c{holder} held it in a crash"),
        ),
        Ordering::Greater if was_held_at_stop(timeline, previous, next) => (
            Check::StopCount,
            format!(", although a stop or a drain took it from c{holder}"),
        ),
        _ if has_miscounted_requeue(timeline, previous, next) => (
            Check::RequeueCount,
            format!(", after a requeue by c{holder}"),
        ),
        _ => return found,
    };
    if holder == next.entry.connection || !timeline.excuses_delay(next.entry, previous.entry.at) {
        report(
            check,
            &format!(
                "was delivered with count {}, then {count}{why}",
                previous.count
            ),
        );
    }
    found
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
            timeline.excuses(Excuse::UncommittedAck, is_disturbed)
        }
        Some(settled) => {
            let deferral = Deferral::of(timeline, previous.entry, settled);
            let committed_at = deferral.until.min(to).saturating_add(COMMITTED_AFTER);
            let is_impaired = timeline.is_impaired(settled, settled.queue, from..committed_at);
            timeline.excuses(Excuse::UncommittedAck, is_disturbed && is_impaired)
                || timeline.excuses(Excuse::DeferredAck, deferral.may_requeue(to))
        }
        // The timeout began when the delivery left its queue.
        None if previous.entry.queue == Queue::TimeoutCancel && to - from > ACK_TIMEOUT / 2 => true,
        None => {
            timeline.connection(previous.entry).closing < to
                || timeline.excuses_holder(previous.entry, to)
        }
    };
    !is_explained
        && !timeline.excuses(
            Excuse::HeldAtSwitch,
            was_held_at_switch(timeline, previous, next),
        )
        && !timeline.excuses_delay(next.entry, from)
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
    let Some(settled) = previous.settled.filter(|own| own.step != Step::Requeued) else {
        return false;
    };
    !previous.entry.queue.is_classic()
        && connection.closed < timeline.connection(next.entry).opened
        && !timeline.excuses(
            Excuse::SlowClose,
            connection.closed - connection.closing >= PROMPT_CLOSE,
        )
        && !timeline.excuses(
            Excuse::DeferredAck,
            Deferral::of(timeline, previous.entry, settled).may_requeue(next.entry.at),
        )
}

/// Returns whether a client has requeued `previous`, and `next` has not the count that this gives.
fn has_miscounted_requeue(
    timeline: &Timeline,
    previous: &Delivery<'_>,
    next: &Delivery<'_>,
) -> bool {
    let (queue, time) = (previous.entry.queue, previous.entry.at..next.entry.at);
    // These have a limit, and consumers that never publish, so that flow control cannot hold them.
    if queue.dead_letter_target().is_none()
        || !previous
            .settled
            .is_some_and(|own| own.step == Step::Requeued && own.at < time.end)
    {
        return false;
    }
    let counts = queue.failing().is_none_or(Failing::counts_failures);
    let is_touched = || timeline.is_touched(queue, time.clone());
    match next.count.cmp(&(previous.count + u32::from(counts))) {
        Ordering::Equal => false,
        Ordering::Less => {
            let holder = timeline.connection(previous.entry);
            let is_stopped = holder.closed_by_operator < NEVER || time.contains(&holder.failed);
            next.count >= previous.count
                && !timeline.excuses(Excuse::UncountedRequeue, is_stopped || is_touched())
        }
        Ordering::Greater => !timeline.excuses(
            Excuse::CountBesideRequeue,
            is_touched() || timeline.has_ended_channel(queue, time.clone()),
        ),
    }
}

fn was_held_at_crash(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let (connection, at) = (timeline.connection(previous.entry), previous.entry.at);
    let queue = previous.entry.queue;
    queue.delivery_limit().is_some()
        && !queue.has_automatic_acks()
        && previous.settled.is_none()
        && connection.lost < connection.closing.min(next.entry.at)
        && !timeline.excuses(
            Excuse::UnloggedDelivery,
            timeline.is_impaired(previous.entry, queue, at..at + RECORDED_AFTER),
        )
        && !timeline.excuses(
            Excuse::CrashAtTransfer,
            timeline.has_transfer(queue, at..next.entry.at),
        )
}

/// Returns whether an orderly stop or a drain has ended `previous`, and nothing else can have
/// counted before `next`.
fn was_held_at_stop(timeline: &Timeline, previous: &Delivery<'_>, next: &Delivery<'_>) -> bool {
    let closed_at = timeline.connection(previous.entry).closed_by_operator;
    let (from, to) = (previous.entry.at, next.entry.at);
    let around_close = closed_at.saturating_sub(COMMITTED_AFTER)..to;
    previous.settled.is_none()
        && closed_at < to
        && !timeline.excuses(
            Excuse::CountBesideRequeue,
            timeline.faults_during(from..to) != 1
                || timeline.may_miss_delivery(previous.entry.queue, around_close),
        )
}
