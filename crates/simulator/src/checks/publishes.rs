//! The rules that tie the fate of one message to its publish.

use super::Violation;
use super::timeline::{Entry, Timeline};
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
            Some(own) if own.queue.dead_letter_target() == Some(delivery.queue) => {}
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

    let (Some(published), Some(confirmed)) = (published, find(Step::Confirmed)) else {
        return;
    };
    let key = entries.iter().find_map(|entry| match entry.step {
        Step::Keyed(key) => Some(key),
        _ => None,
    });
    if let Some(returned) = find(Step::Returned) {
        let bound = |key| timeline.bound.get(&key);
        let is_bound =
            |key| bound(key).is_some_and(|own| own.start < published.at && returned.at < own.end);
        if key.is_none_or(is_bound) {
            report(
                Check::Topology,
                returned,
                "was returned although it had a route",
            );
        }
        return;
    }
    let unbound = key.and_then(|key| timeline.unbound.get(&key));
    if unbound.is_some_and(|at| *at < published.at) {
        report(
            Check::Topology,
            confirmed,
            "was routed by a removed binding",
        );
    } else if is_drained
        && !published.queue.is_stream()
        && find(Step::Acked).or(find(Step::Discarding)).is_none()
    {
        report(
            Check::Lost,
            confirmed,
            "was confirmed and is gone, but no consumer acknowledged it",
        );
    }

    let node = timeline.connection(confirmed).node;
    let mut isolations = timeline.isolations.iter().filter(|(own, _)| *own == node);
    if published.queue != Queue::Classic
        && isolations.any(|(_, time)| time.contains(&published.at) && time.contains(&confirmed.at))
    {
        report(
            Check::MinorityConfirm,
            confirmed,
            "was confirmed by a node that was cut off",
        );
    }
}
