//! The rules for a queue that isolates poison messages.

use std::ops::RangeInclusive;

use broker_core::queue::RemovalReason;

use super::{History, again};
use crate::history::CopyStep::{Died, Dispatched};
use crate::history::Step::{Acked, Requeued};
use crate::history::{Check, Event, MessageId};
use crate::queues::Failure::{Crash, Nack, Reject};
use crate::queues::Trouble::{BrokenWorker, Outage, PoisonJob};
use crate::queues::{Failing, Order, Queue};

fn failing(failing: Failing) -> History {
    History::of(Queue::Failing(failing))
}

fn isolating(queue: Queue) -> History {
    History::of(queue).then(Event::IsolatesPoisonMessages)
}

/// Connection 2 gets each of the messages for the first time, and requeues it.
fn failed(history: History, messages: RangeInclusive<MessageId>) -> History {
    messages.fold(history, |history, message| {
        history.delivered(message).steps(2, message, &[Requeued])
    })
}

fn dispatched(history: History, message: MessageId, times: u32) -> History {
    (0..times).fold(history, |history, _| history.copy_step(message, Dispatched))
}

/// Each of the messages arrives and exceeds the delivery limit.
fn exhausted(history: History, messages: RangeInclusive<MessageId>) -> History {
    let limit = history.queue.delivery_limit().expect("it has a limit");
    messages.fold(history, |history, message| {
        dispatched(history.stored(message), message, limit + 1)
            .copy_step(message, Died(RemovalReason::DeliveryLimit))
    })
}

#[test]
fn an_outage_costs_ten_jobs_at_most_and_none_for_nacks_under_the_default_limit() {
    let nacks = Failing::new(Outage, Nack);
    exhausted(failing(nacks), 1..=1).violates(&[Check::HealthyJob]);
    let limited = Failing {
        set_limit: Some(2),
        ..nacks
    };
    for queue in [
        limited,
        Failing::new(Outage, Reject),
        Failing::new(Outage, Crash),
    ] {
        exhausted(failing(queue), 1..=10).violates(&[]);
        exhausted(failing(queue), 1..=11).violates(&[Check::HealthyJob]);
    }
}

#[test]
fn only_the_poison_job_is_dead_lettered() {
    let poisoned = || failing(Failing::new(PoisonJob, Crash)).then(Event::PoisonJob(1));
    exhausted(poisoned(), 1..=1).violates(&[]);
    exhausted(poisoned(), 1..=2).violates(&[Check::HealthyJob]);
    exhausted(poisoned().fault(2).fault(3), 2..=2).violates(&[Check::HealthyJob]);
    exhausted(poisoned().fault(2).fault(3).fault(4), 2..=2).violates(&[]);
}

#[test]
fn a_broken_worker_costs_no_job() {
    let broken = failing(Failing::new(BrokenWorker, Reject));
    exhausted(broken, 1..=1).violates(&[Check::HealthyJob]);
}

#[test]
fn deliveries_slow_down_in_an_outage_and_again_under_the_next_leader() {
    let outage = || {
        let queue = failing(Failing::new(Outage, Nack));
        queue.led_by(1).confirmed(1).then(Event::Outage(true))
    };
    let retried = |history: History, ms| {
        (0..16).fold(history, |history, _| {
            history.steps(2, 1, &[again(0), Requeued]).wait(ms)
        })
    };
    retried(outage(), 0).violates(&[Check::HotLoop]);
    retried(outage(), 100).violates(&[]);
    retried(outage().then(Event::Outage(false)), 0).violates(&[]);
    retried(outage().led_by(3), 0).violates(&[]);
    retried(retried(outage().led_by(3), 0), 0).violates(&[Check::HotLoop]);
}

#[test]
fn a_count_may_stay_below_the_plain_one_but_not_exceed_it() {
    let redelivered = |history: History, count| {
        history
            .copy_step(1, Dispatched)
            .steps(3, 1, &[again(count)])
    };
    let requeued = || failed(isolating(Queue::Retries).stored(1), 1..=1);
    redelivered(requeued(), 0).violates(&[]);
    redelivered(requeued(), 1).violates(&[]);
    redelivered(requeued(), 2).violates(&[Check::ExtraCount]);
    redelivered(requeued().fault(1), 2).violates(&[]);
    let counted = redelivered(requeued(), 1).steps(3, 1, &[Requeued]);
    redelivered(counted, 0).violates(&[Check::DeliveryCount]);
}

#[test]
fn a_crash_counts_under_both_rules() {
    let crashed = |history: History| {
        let held = history.stored(1).delivered(1).wait(500);
        let lost = held.fault(2).then(Event::Ended(2));
        lost.copy_step(1, Dispatched).steps(3, 1, &[again(0)])
    };
    crashed(History::of(Queue::Retries)).violates(&[Check::CrashCount]);
    crashed(isolating(Queue::Retries)).violates(&[Check::CrashCount]);
}

#[test]
fn the_newest_message_comes_first_only_in_an_outage() {
    let failures = |history, count| failed((1..=14).fold(history, History::stored), 1..=count);
    let probed = |history| failed(failed(history, 14..=14), 13..=13);
    probed(failures(isolating(Queue::Work), 11)).violates(&[]);
    probed(failures(isolating(Queue::Work), 10)).violates(&[Check::Order]);
    probed(failures(History::of(Queue::Work), 11)).violates(&[Check::Order]);
    let acked = failures(isolating(Queue::Work), 11)
        .copy_step(1, Dispatched)
        .steps(2, 1, &[again(0), Acked])
        .removed(1, RemovalReason::Acked);
    probed(acked).violates(&[Check::Order]);
}

#[test]
fn a_single_active_consumer_gets_retries_first_until_they_are_beyond_the_limit() {
    let queue = Queue::Failing(Failing {
        order: Order::SingleActive,
        ..Failing::new(Outage, Nack)
    });
    let prefetch = queue.prefetch() as MessageId;
    let stored = || (1..=prefetch + 2).fold(History::of(queue), History::stored);
    let requeued = || failed(stored(), 1..=prefetch);
    let next = |history: History| history.delivered(prefetch + 1);
    next(requeued()).violates(&[Check::RetryOrder]);
    next(dispatched(requeued(), 1, 19)).violates(&[Check::RetryOrder]);
    next(dispatched(requeued(), 1, 20)).violates(&[]);
    next(dispatched(requeued(), 1, 1).steps(2, 1, &[again(0), Acked])).violates(&[]);
}

#[test]
fn a_group_waits_behind_its_failing_message_until_that_is_beyond_the_limit() {
    let queue = Failing {
        order: Order::Groups,
        ..Failing::new(Outage, Nack)
    };
    let overtaken_after = |retries| {
        let requeued = failed(failing(queue).stored(1).stored(4), 1..=1);
        dispatched(requeued, 1, retries).delivered(4)
    };
    overtaken_after(19).violates(&[Check::GroupOrder]);
    overtaken_after(20).violates(&[]);
}
