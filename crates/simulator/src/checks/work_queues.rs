//! The rules of scheduled messages, discarding, groups and limits on deliveries.
//!
//! `keep: first` needs no rule of its own. A repeated publish has the id of its original, so a second
//! copy breaks the rules in `deliveries`, and a wrongly dropped one is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Violation;
use super::conservation::CLOCK_RESOLUTION;
use super::failures::is_dead;
use super::timeline::{Entry, MessageCopy, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, Step};
use crate::queues::{
    DELIVERY_BURST, DELIVERY_RATE, GROUP_COUNT, MAX_UNACKED, Order, Queue, scheduled_delay,
};

/// What the delivery rate allows for late timers.
const RATE_TOLERANCE: Duration = Duration::from_millis(5);
/// How long a fault must have lasted for 5 s to pass without a commit. The last commit precedes it.
const STALLED_AFTER: Duration = Duration::from_secs(4);

pub(super) fn check(timeline: &Timeline, violations: &mut Vec<Violation>) {
    check_scheduled(timeline, violations);
    for queue in timeline.used_queues() {
        if queue.order() == Order::Groups {
            check_group_order(timeline, queue, violations);
            check_in_progress(timeline, (queue, GROUP_COUNT, 1), violations);
        }
    }
    check_no_return(timeline, Queue::Grouped, Check::GroupRepeat, violations);
    check_no_return(timeline, Queue::KeepLast, Check::LastValue, violations);
    check_no_return(timeline, Queue::KeepUpdate, Check::LastValue, violations);
    check_in_progress(timeline, (Queue::Throttled, 1, MAX_UNACKED), violations);
    check_rate(timeline, violations);
}

fn deliveries(timeline: &Timeline, queue: Queue) -> impl Iterator<Item = &Entry> {
    let entries = timeline.entries.iter();
    entries.filter(move |own| own.queue == queue && matches!(own.step, Step::Delivered { .. }))
}

/// Returns what the queue has sent, by time, except on a node that had been replaced as its leader.
fn sent_by_leaders(timeline: &Timeline, queue: Queue) -> BTreeMap<Duration, &MessageCopy> {
    let mut sent = BTreeMap::new();
    let copies = timeline.queues.copies();
    for copy in copies.filter(|copy| copy.queue.queue == queue) {
        for seen in copy.dispatches() {
            if !timeline.is_deposed(seen.node, queue, seen.at) {
                sent.insert(seen.at, copy);
            }
        }
    }
    sent
}

fn check_scheduled(timeline: &Timeline, violations: &mut Vec<Violation>) {
    for delivery in deliveries(timeline, Queue::Scheduled) {
        let entries = &timeline.by_message[&delivery.message];
        let due = entries[0].at + scheduled_delay(delivery.message);
        if delivery.at + CLOCK_RESOLUTION < due {
            let text = format!("was delivered {:?} early", due - delivery.at);
            violations.push(Violation::of_message(Check::TooEarly, delivery, &text));
        }
        let discarded = entries.iter().find(|own| own.step == Step::Discarded);
        if discarded
            .is_some_and(|own| own.at < delivery.at && !timeline.excuses_delay(delivery, own.at))
        {
            violations.push(Violation::of_message(
                Check::Discarded,
                delivery,
                "was delivered after it was discarded",
            ));
        }
    }
}

fn check_group_order(timeline: &Timeline, queue: Queue, violations: &mut Vec<Violation>) {
    for delivery in deliveries(timeline, queue) {
        let publisher = timeline.by_message[&delivery.message][0].connection;
        let earlier = timeline.by_message.range(..delivery.message).rev();
        let mut earlier = earlier.filter(|(message, entries)| {
            *message % GROUP_COUNT == delivery.message % GROUP_COUNT
                && entries[0].connection == publisher
                && entries.iter().any(|own| own.step == Step::Confirmed)
        });
        if let Some((message, entries)) = earlier.next()
            && !entries
                .iter()
                .any(|own| own.step == Step::Acked && own.at < delivery.at)
            && !is_dead(timeline, *message, delivery)
        {
            let text = format!("was delivered before m{message} of its group was acknowledged");
            violations.push(Violation::of_message(Check::GroupOrder, delivery, &text));
        }
    }
}

/// No leader sends a message after a newer one with its key. Clients cannot judge that: "deliveries
/// that wait in the socket of a paused node still reach their consumer, however late"
/// (`crates/broker/replication-design.md`).
fn check_no_return(
    timeline: &Timeline,
    queue: Queue,
    check: Check,
    violations: &mut Vec<Violation>,
) {
    // For each key, the newest message that was sent, and the newest that was sent while commits came in time.
    let mut newest: BTreeMap<u64, &MessageCopy> = BTreeMap::new();
    let mut committed = newest.clone();
    for (at, copy) in sent_by_leaders(timeline, queue) {
        let key = copy.message % GROUP_COUNT;
        let is_newer = |other: &&&MessageCopy| other.arrived > copy.arrived;
        if let Some(newer) = committed.get(&key).filter(is_newer) {
            let text = format!("was sent after the newer m{} with its key", newer.message);
            violations.push(Violation::of_copy(check, at, copy, &text));
            continue;
        }
        if newest.get(&key).filter(is_newer).is_some() {
            timeline.count(Excuse::StalledGroup);
        }
        newest.insert(key, copy);
        if queue.replaces_messages() || awaits_commits(timeline, queue, at) {
            committed.insert(key, copy);
        }
    }
}

/// "In a cluster", a group "continues when its consumer's ack is committed, or after 5 s without a
/// commit" (`docs/reference/work-queues.md`). Returns whether only the first can apply at this time.
fn awaits_commits(timeline: &Timeline, queue: Queue, at: Duration) -> bool {
    let since = at.saturating_sub(STALLED_AFTER);
    let may_be_stalled = timeline.faults_during(since..since) > 0;
    !(timeline.is_standalone(queue) || may_be_stalled)
}

/// Counts the messages of each of `groups` groups that clients hold, unless a close or a fault may
/// have taken them away.
fn check_in_progress(
    timeline: &Timeline,
    (queue, groups, limit): (Queue, u64, usize),
    violations: &mut Vec<Violation>,
) {
    let mut held: BTreeMap<_, &Entry> = BTreeMap::new();
    for entry in timeline.entries.iter().filter(|own| own.queue == queue) {
        if matches!(entry.step, Step::Acked | Step::Requeued) {
            held.remove(&(entry.message, entry.connection));
        }
        if !matches!(entry.step, Step::Delivered { .. }) {
            continue;
        }
        held.retain(|_, own| timeline.connection(own).closing > entry.at);
        held.insert((entry.message, entry.connection), entry);
        let is_of_group = |own: &Entry| own.message % groups == entry.message % groups;
        if held.values().filter(|own| is_of_group(own)).count() <= limit {
            continue;
        }
        held.retain(|_, own| own.at == entry.at || !timeline.excuses_holder(own, entry.at));
        let of_group = held.values().filter(|own| is_of_group(own));
        let certain =
            of_group.filter(|own| own.at == entry.at || !timeline.excuses_delay(entry, own.at));
        let count = certain.count();
        if count > limit && timeline.connection(entry).closing > entry.at {
            let text =
                format!("was delivered as message {count} in progress, with a limit of {limit}");
            violations.push(Violation::of_message(Check::InProgress, entry, &text));
        }
    }
}

/// "In any time *t* there are at most burst + rate × (*t* + 5 ms) ÷ period deliveries"
/// (`docs/reference/work-queues.md`). They count when a leader assigns them, because a preempted
/// thread or a slow link can bring them closer together.
fn check_rate(timeline: &Timeline, violations: &mut Vec<Violation>) {
    let mut sent = Vec::from_iter(sent_by_leaders(timeline, Queue::Throttled));
    for (at, _) in &mut sent {
        // Each reading of the simulated clock advances it a little.
        let late = timeline
            .late_dispatches
            .range(*at - Duration::from_micros(1)..=*at)
            .next();
        *at -= late.map_or(Duration::ZERO, |(_, time)| *time);
    }
    sent.sort_by_key(|(at, _)| *at);
    for (place, (first, _)) in sent.iter().enumerate() {
        let exceeds = |(count, (last, _)): &(u32, &(Duration, _))| {
            let seconds = (*last - *first + RATE_TOLERANCE).as_secs_f64();
            f64::from(*count) > f64::from(DELIVERY_BURST) + f64::from(DELIVERY_RATE) * seconds
        };
        if let Some((count, (last, copy))) = (1..).zip(&sent[place..]).find(exceeds) {
            let text = format!("was delivery {count} within {:?}", *last - *first);
            return violations.push(Violation::of_copy(Check::DeliveryRate, *last, copy, &text));
        }
    }
}
