//! The rules for failed deliveries.

use std::ops::RangeInclusive;

use broker_core::queue::RemovalReason;

use super::{History, again};
use crate::checks::{has_slowed_loop, has_suspect};
use crate::history::CopyStep::{Died, Dispatched};
use crate::history::Step::{Acked, Crashed, Requeued};
use crate::history::{Check, Event, MessageId};
use crate::queues::Failure::{Crash, Nack, Reject};
use crate::queues::Trouble::{BrokenWorker, Outage, PoisonJob};
use crate::queues::{Failing, Order, PREFETCH, Queue};

fn failing(failing: Failing) -> History {
    History::of(Queue::Failing(failing))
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

/// A message that has arrived exceeds the delivery limit.
fn exhausted(history: History, message: MessageId) -> History {
    let limit = history.queue.delivery_limit().expect("it has a limit");
    dispatched(history, message, limit + 1).copy_step(message, Died(RemovalReason::DeliveryLimit))
}

#[test]
fn nacks_under_the_default_limit_cost_no_job() {
    for trouble in [Outage, BrokenWorker] {
        let died = |queue| exhausted(failing(queue).stored(1), 1);
        let nacks = Failing::new(trouble, Nack);
        died(nacks).violates(&[Check::HealthyJob]);
        died(Failing {
            set_limit: Some(2),
            ..nacks
        })
        .violates(&[]);
        died(Failing::new(trouble, Reject)).violates(&[]);
    }
}

#[test]
fn only_the_poison_job_is_dead_lettered() {
    let poisoned = |failure| {
        failing(Failing::new(PoisonJob, failure))
            .stored(1)
            .stored(2)
            .then(Event::PoisonJob(1))
    };
    exhausted(poisoned(Crash), 1).violates(&[]);
    exhausted(poisoned(Crash), 2).violates(&[Check::HealthyJob]);
    exhausted(poisoned(Crash).fault(4), 2).violates(&[Check::HealthyJob]);
    exhausted(poisoned(Crash).fault(2), 2).violates(&[]);
    exhausted(poisoned(Reject).fault(2).fault(3), 2).violates(&[Check::HealthyJob]);
    exhausted(poisoned(Reject).fault(2).fault(3).fault(4), 2).violates(&[]);
}

#[test]
fn a_poison_job_crashes_once_more_than_its_limit_allows() {
    let poisoned = || failing(Failing::new(PoisonJob, Crash)).then(Event::PoisonJob(1));
    let crashed = |history: History, times| history.steps(2, 1, &vec![Crashed; times]);
    crashed(poisoned(), 6).violates(&[]);
    crashed(poisoned(), 7).violates(&[Check::PoisonJob]);
    crashed(poisoned().fault(1), 9).violates(&[]);
    crashed(poisoned().fault(1), 10).violates(&[Check::PoisonJob]);
}

#[test]
fn only_the_end_of_a_channel_leaves_a_message_beyond_its_limit() {
    let queue = Failing::new(PoisonJob, Crash);
    let held = || failing(queue).confirmed(1).steps(2, 1, &[again(4)]);
    let redelivered = |history: History| history.steps(3, 1, &[again(5)]);
    let suspected = redelivered(held().then(Event::Closing(2)));
    suspected.violates(&[]);
    assert!(has_suspect(&suspected.records, suspected.queue));
    assert!(!has_suspect(&held().records, suspected.queue));
    redelivered(held().steps(2, 1, &[Requeued])).violates(&[Check::DeliveryLimit]);
    redelivered(held().fault(2).then(Event::Ended(2))).violates(&[Check::DeliveryLimit]);
}

#[test]
fn a_requeue_counts_once_unless_it_is_a_nack_under_the_default_limit() {
    let requeued = |failure| {
        failing(Failing::new(Outage, failure))
            .confirmed(1)
            .steps(2, 1, &[again(1), Requeued])
    };
    let redelivered = |history: History, count| history.steps(3, 1, &[again(count)]);
    redelivered(requeued(Reject), 1).violates(&[Check::RequeueCount]);
    redelivered(requeued(Reject), 2).violates(&[]);
    redelivered(requeued(Reject), 3).violates(&[Check::RequeueCount]);
    redelivered(requeued(Nack), 1).violates(&[]);
    redelivered(requeued(Nack), 2).violates(&[Check::RequeueCount]);
    redelivered(requeued(Nack).then(Event::Closing(1)), 2).violates(&[]);
}

#[test]
fn an_endless_loop_slows_down_unless_a_newer_message_is_delivered() {
    let retried = |history: History, times, ms| {
        (0..times).fold(history, |history, _| {
            history.steps(2, 1, &[again(0), Requeued]).wait(ms)
        })
    };
    let outage = failing(Failing::new(Outage, Nack))
        .confirmed(1)
        .then(Event::Outage(true));
    let looping = retried(outage, 108, 0);
    looping.violates(&[]);
    assert!(!has_slowed_loop(&looping.records, looping.queue));
    let slowed = retried(looping.clone(), 5, 1_000);
    slowed.violates(&[]);
    assert!(has_slowed_loop(&slowed.records, slowed.queue));
    retried(looping.clone(), 4, 100).violates(&[Check::HotLoop]);
    let newer = retried(looping, 2, 100)
        .confirmed(2)
        .steps(2, 2, &[again(0)]);
    retried(newer, 2, 100).violates(&[]);
}

#[test]
fn a_count_needs_as_many_deliveries() {
    let redelivered = |history: History| history.copy_step(1, Dispatched).steps(3, 1, &[again(2)]);
    let requeued = || failed(History::of(Queue::Work).stored(1), 1..=1);
    redelivered(requeued()).violates(&[Check::ExtraCount]);
    redelivered(dispatched(requeued(), 1, 1)).violates(&[]);
    redelivered(requeued().fault(1)).violates(&[]);
}

#[test]
fn an_outage_does_not_run_through_the_backlog() {
    // The history has three consumers.
    let credit = 3 * PREFETCH as MessageId;
    let stored = || (1..=credit + 1).fold(failing(Failing::new(Outage, Nack)), History::stored);
    failed(stored(), 1..=credit).violates(&[]);
    failed(stored(), 1..=credit + 1).violates(&[Check::RetryOrder]);
}

#[test]
fn a_single_active_consumer_gets_retries_first_until_they_are_dead() {
    let queue = Failing {
        order: Order::SingleActive,
        ..Failing::new(Outage, Reject)
    };
    let prefetch = PREFETCH as MessageId;
    let stored = || (1..=prefetch + 2).fold(failing(queue), History::stored);
    let requeued = || failed(stored(), 1..=prefetch);
    let next = |history: History| history.delivered(prefetch + 1);
    next(requeued()).violates(&[Check::RetryOrder]);
    next(dispatched(requeued(), 1, 30)).violates(&[Check::RetryOrder]);
    next(exhausted(requeued(), 1)).violates(&[]);
    next(dispatched(requeued(), 1, 1).steps(2, 1, &[again(1), Acked])).violates(&[]);
}

#[test]
fn a_group_waits_behind_its_failing_message_until_that_is_dead() {
    let queue = Failing {
        order: Order::Groups,
        ..Failing::new(Outage, Reject)
    };
    let requeued = || failed(failing(queue).stored(1).stored(4), 1..=1);
    dispatched(requeued(), 1, 30)
        .delivered(4)
        .violates(&[Check::GroupOrder]);
    exhausted(requeued(), 1).delivered(4).violates(&[]);
}
