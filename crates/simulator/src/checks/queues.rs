//! The rules that relate different messages of a queue: order, length and the active consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::Violation;

use super::timeline::{Entry, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, CopyStep, MessageId, Step};
use crate::queues::{LENGTH_LIMIT, Order, PREFETCH, PUBLISH_WINDOW, Queue};

pub(super) fn check(timeline: &Timeline, violations: &mut Vec<Violation>) {
    check_order(timeline, violations);
    for queue in timeline.used_queues() {
        if queue.order() == Order::SingleActive {
            check_single_active(timeline, queue, violations);
        }
    }
    check_length(timeline, Queue::Capacity, violations);
    check_length(timeline, Queue::Retried, violations);
    check_length(timeline, Queue::MaxLength, violations);
}

/// Each consumer gets the new messages of each publisher in order, even those that were nacked.
fn check_order(timeline: &Timeline, violations: &mut Vec<Violation>) {
    let mut received: BTreeMap<_, Vec<&Entry>> = BTreeMap::new();
    for entry in timeline
        .entries
        .iter()
        .filter(|own| !own.queue.is_dead_letter_target())
        // These reorder messages on purpose, or get them again.
        .filter(|own| {
            !matches!(
                own.queue,
                Queue::Scheduled | Queue::Deduplicated | Queue::GroupLength | Queue::KeepUpdate
            ) && own.queue.order() != Order::Groups
        })
    {
        let Step::Delivered {
            redelivered: false, ..
        } = entry.step
        else {
            continue;
        };
        let publisher = timeline.by_message[&entry.message][0].connection;
        let earlier = received.entry((publisher, entry.connection)).or_default();
        // `plain` judges the order in which messages first arrive that are sent again.
        let is_resent = |own: &Entry| timeline.is_resent(own.message);
        let latest = earlier.iter().rev().copied();
        let mut latest = latest.take_while(|own| own.message > entry.message || is_resent(own));
        let before = latest.find(|own| {
            own.message > entry.message
                && !timeline.excuses(Excuse::ResentPublish, is_resent(entry) || is_resent(own))
        });
        earlier.push(entry);
        if let Some(before) = before.map(|own| own.message) {
            let text = format!("was delivered after m{before}, which c{publisher} published later");
            violations.push(Violation::of_message(Check::Order, entry, &text));
        }
    }
}

/// Deliveries move to another consumer only if the active one ends or is disturbed.
fn check_single_active(timeline: &Timeline, queue: Queue, violations: &mut Vec<Violation>) {
    let is_delivery =
        |own: &&Entry| own.queue == queue && matches!(own.step, Step::Delivered { .. });
    let deliveries = timeline.entries.iter().filter(is_delivery);
    for (previous, next) in deliveries.clone().zip(deliveries.skip(1)) {
        let is_ending = |entry| timeline.connection(entry).closing < next.at;
        if previous.connection != next.connection
            && !is_ending(previous)
            && !is_ending(next)
            && !timeline.excuses_holder(previous, next.at)
            && !timeline.excuses_delay(next, previous.at)
        {
            let (from, to) = (previous.connection, next.connection);
            violations.push(Violation {
                connection: Some(from),
                ..Violation::of_message(
                    Check::SingleActive,
                    next,
                    &format!("went to c{to} while c{from} was active"),
                )
            });
        }
    }
}

fn is_purged(timeline: &Timeline, message: MessageId, before: Duration) -> bool {
    let mut steps = timeline
        .queues
        .copies_of(message)
        .iter()
        .flat_map(|copy| &copy.steps);
    steps.any(|seen| seen.step == CopyStep::Removed(RemovalReason::Purged) && seen.at < before)
}

/// Counts the messages that are confirmed and not acknowledged, which the queue certainly holds.
fn check_length(timeline: &Timeline, queue: Queue, violations: &mut Vec<Violation>) {
    let (mut held, mut gone) = (BTreeSet::new(), BTreeSet::new());
    for entry in timeline.entries.iter().filter(|own| own.queue == queue) {
        match entry.step {
            Step::Confirmed if !gone.contains(&entry.message) => {
                held.insert(entry.message);
            }
            Step::Acked | Step::Returned => {
                held.remove(&entry.message);
                gone.insert(entry.message);
            }
            _ => {}
        }
        if timeline.queues.has_deletion(queue, entry.at) {
            return;
        }
        held.retain(|message| !is_purged(timeline, *message, entry.at));
        let (check, margin) = match queue {
            // Each node admits publishes by the last size that it has heard of.
            Queue::Capacity => (Check::Capacity, 1 + queue.publishers() * PUBLISH_WINDOW),
            // A worker may add one message for each delivery that it holds.
            Queue::Retried => (
                Check::Capacity,
                1 + queue.publishers() * PUBLISH_WINDOW + PREFETCH,
            ),
            // The limit applies to ready messages. A leader may not know yet that earlier consumers
            // are gone.
            _ => {
                let time = timeline.by_message[&entry.message][0].at..entry.at;
                (
                    Check::LengthLimit,
                    timeline.possible_consumers(queue, time) * PREFETCH,
                )
            }
        };
        if matches!(entry.step, Step::Confirmed) && held.len() > LENGTH_LIMIT + margin {
            let text = format!(
                "was confirmed as message {} with a limit of {LENGTH_LIMIT}",
                held.len()
            );
            violations.push(Violation {
                connection: Some(entry.connection),
                ..Violation::of_message(check, entry, &text)
            });
            return;
        }
    }
}
