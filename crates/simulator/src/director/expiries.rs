//! Judges the expiry times in [`Queue::Backlog`], whose TTL has changed during the faults.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use broker::Broker;
use broker::admin::MessageStateFilter;
use broker_core::VhostName;

use super::{Unmet, not_live};
use crate::clients::message_of;
use crate::clients::ttl_changes::{self, DAY_MS, TtlChange};
use crate::cluster::Cluster;
use crate::history::{self, Check, CopyStep, Event, MessageId, Record, Step};
use crate::plan::Plan;
use crate::queues::{Queue, VHOST};

/// How long a node that has recovered may still lack a change of the metadata.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);

/// What a replica knows of a message, besides its content.
#[derive(Debug, PartialEq, Eq)]
struct Fate {
    message: Option<MessageId>,
    /// The time until it expires, rounded. Runs and jumps of clocks take much less than half a day.
    ttl_days: Option<u64>,
    delivery_count: u32,
    priority: u8,
}

/// Succeeds if the replicas agree, and no message has a shorter TTL than was in force when it was
/// enqueued. The replicas must have the same messages.
pub(super) fn compare_expiries(cluster: &Cluster) -> Result<(), Unmet> {
    let answers = cluster.query(fates).map_err(not_live)?;
    let nodes = cluster.numbers().into_iter().zip(answers);
    let replicas = Vec::from_iter(nodes.filter_map(|(node, own)| Some((node, own?))));
    compare(
        &replicas,
        &ttl_changes::all(),
        &history::read(enqueue_periods),
    )
}

fn compare(
    replicas: &[(u64, Vec<Fate>)],
    changes: &[TtlChange],
    periods: &BTreeMap<MessageId, (Duration, Duration)>,
) -> Result<(), Unmet> {
    let Some(((first, fates), others)) = replicas.split_first() else {
        return Err(not_live("no node has the backlog".to_owned()));
    };
    for (node, theirs) in others {
        if let Some((own, other)) = fates.iter().zip(theirs).find(|(own, other)| own != other) {
            let text = format!("node {first} has {own:?}, but node {node} has {other:?}");
            return Err((Check::Expiry, text));
        }
    }

    for fate in fates {
        let period = fate.message.and_then(|message| periods.get(&message));
        if let (Some(days), Some(&period)) = (fate.ttl_days, period)
            && let shortest = shortest_ttl(changes, period)
            && shortest.is_none_or(|shortest| days < shortest)
        {
            let text = format!("{fate:?} was enqueued in {period:?}, under {shortest:?} days");
            return Err((Check::Expiry, text));
        }
    }
    Ok(())
}

/// Returns `None` if the node has no replica.
fn fates(broker: &Broker, _: &Plan) -> Option<Vec<Fate>> {
    let id = {
        let metadata = broker.metadata();
        let vhost = metadata.vhost(&VhostName::new(VHOST)).ok()?;
        vhost.queue(Queue::Backlog.name())?.id
    };
    if let Some(me) = broker.cluster_node()
        && !broker.group_of(id)?.members.contains(&me)
    {
        return None;
    }
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis() as u64;
    let days_until = |at_ms: u64| (at_ms.saturating_sub(now_ms) + DAY_MS / 2) / DAY_MS;
    let messages = broker.messages(id, MessageStateFilter::All, 0, usize::MAX);
    let fates = messages.iter().map(|own| Fate {
        message: own.with_view(|view| message_of(view.body)),
        ttl_days: own.expires_at_ms.map(days_until),
        delivery_count: own.delivery_count,
        priority: own.priority,
    });
    Some(fates.collect())
}

/// Returns for each message the period whose settings it may have got. That ends with its arrival. It
/// begins before the faults that it has met, because those can hide a change from its nodes.
fn enqueue_periods(records: &[Record]) -> BTreeMap<MessageId, (Duration, Duration)> {
    let mut periods = BTreeMap::new();
    let (mut faults_began, mut faults_matter_until) = (Duration::ZERO, Duration::ZERO);
    for record in records {
        let since = if record.at < faults_matter_until {
            faults_began
        } else {
            record.at.saturating_sub(CATCH_UP_TIME)
        };
        match record.event {
            Event::EpisodeBegan { .. } | Event::FaultBegan { .. } => {
                (faults_began, faults_matter_until) = (since, Duration::MAX);
            }
            Event::Recovered => {
                faults_began = since;
                faults_matter_until = record.at + CATCH_UP_TIME;
            }
            Event::Message {
                queue: Queue::Backlog,
                message,
                step: Step::Published,
                ..
            } => {
                periods.entry(message).or_insert((since, Duration::MAX));
            }
            Event::Copy {
                queue,
                message,
                step: CopyStep::Arrived,
                ..
            } if queue.queue == Queue::Backlog => {
                if let Some((_, until)) = periods.get_mut(&message) {
                    *until = record.at;
                }
            }
            _ => {}
        }
    }
    periods
}

/// Returns the shortest TTL that can have been in force in a period, in days.
fn shortest_ttl(changes: &[TtlChange], (since, until): (Duration, Duration)) -> Option<u64> {
    let is_replaced = |change: &TtlChange| {
        changes.iter().any(|later| {
            later.is_policy == change.is_policy
                && later.acknowledged_at.is_some_and(|at| at < since)
                && change
                    .acknowledged_at
                    .is_some_and(|at| at < later.requested_at)
        })
    };
    let in_force = changes
        .iter()
        .filter(|own| own.requested_at <= until && !is_replaced(own));
    in_force.filter_map(|own| own.days).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::broken;

    #[test]
    fn the_replicas_agree_on_a_ttl_that_was_in_force() {
        let at = Duration::from_secs;
        let changes = [TtlChange {
            is_policy: true,
            days: Some(2),
            requested_at: at(1),
            acknowledged_at: Some(at(2)),
        }];
        let periods = BTreeMap::from([(7, (at(10), at(11)))]);
        let fate = |days| Fate {
            message: Some(7),
            ttl_days: Some(days),
            delivery_count: 0,
            priority: 4,
        };
        let judged = |first, second| {
            let replicas = [(1, vec![fate(first)]), (2, vec![fate(second)])];
            broken(compare(&replicas, &changes, &periods))
        };
        assert_eq!(judged(2, 2), None);
        assert_eq!(judged(2, 3), Some(Check::Expiry));
        assert_eq!(judged(1, 1), Some(Check::Expiry));
    }

    #[test]
    fn a_ttl_is_in_force_from_its_request_until_its_replacement_is_acknowledged() {
        let at = Duration::from_secs;
        let change = |is_policy, days, second, succeeds: bool| TtlChange {
            is_policy,
            days,
            requested_at: at(second),
            acknowledged_at: succeeds.then_some(at(second + 1)),
        };
        let changes = [
            change(true, Some(1), 10, true),
            change(false, Some(3), 20, true),
            change(true, None, 30, true),
            change(true, Some(2), 40, false),
            change(true, None, 50, true),
        ];
        let shortest =
            [5, 10, 25, 30, 35, 60].map(|own| shortest_ttl(&changes, (at(own), at(own))));
        assert_eq!(
            shortest,
            [None, Some(1), Some(1), Some(1), Some(3), Some(2)]
        );
    }
}
