//! Decides whether a condition of a script holds, from the history or by asking one node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker::admin::{GroupView, ReplicaStatus};
use broker_core::queue::RemovalReason;
use broker_core::settings::QueueKind;

use crate::checks::{has_slowed_loop, has_suspect};
use crate::clients::conversions;
use crate::cluster::Cluster;
use crate::history::{self, CopyStep, Event, MessageId, Record, Step};
use crate::places;
use crate::plan::Machine;
use crate::plan::operations::GROUP;
use crate::plan::script::Condition;
use crate::queues::Queue;

/// Succeeds if the condition holds now. Otherwise says what is the case instead.
pub(super) fn check(cluster: &Cluster, queue: Queue, condition: Condition) -> Result<(), String> {
    match condition {
        Condition::Confirms(count) => {
            let confirms = count_client_steps(queue, |step| step == Step::Confirmed);
            require("the number of confirms", confirms, count)
        }
        Condition::MedianConfirmBelow(time_max) => match median_confirm_time(queue) {
            Some(time) if time < time_max => Ok(()),
            time => Err(format!("the median confirm took {time:?}")),
        },
        Condition::ConfirmsWithin(count, time) => {
            let steps = client_steps(queue);
            let end = steps
                .first()
                .map_or(time, |(first_at, ..)| *first_at + time);
            let confirms = steps
                .iter()
                .filter(|(at, _, step)| *step == Step::Confirmed && *at < end);
            require("the number of confirms", confirms.count().min(count), count)
        }
        Condition::Deliveries(count) => {
            let deliveries = count_client_steps(queue, |step| {
                matches!(step, Step::Delivered { .. } | Step::Read { .. })
            });
            require("the number of deliveries", deliveries, count)
        }
        Condition::FailuresAtLeast(count) => {
            let failures =
                count_client_steps(queue, |step| matches!(step, Step::Requeued | Step::Crashed));
            require("the number of failures", failures.min(count), count)
        }
        Condition::Slowed => {
            history::read(|records| has_slowed_loop(since_fault(records).unwrap_or(records), queue))
                .ok_or_else(|| "no loop has been slowed".to_owned())
        }
        Condition::Suspect => history::read(|records| has_suspect(records, queue))
            .ok_or_else(|| "no suspect has been delivered".to_owned()),
        Condition::Arrivals(count) => {
            let arrivals = count_queue_steps(queue, |step| step == CopyStep::Arrived);
            require("the number of arrivals", arrivals, count)
        }
        Condition::Deaths(count) => require("the number of deaths", dead_messages(queue), count),
        Condition::Closes(count) => {
            let closes = count_events(|event| matches!(event, Event::Failed(_)));
            require("the number of closes", closes, count)
        }
        Condition::Messages(machine, count) => {
            let messages = replica_on(cluster, machine, queue)?.messages;
            require("the number of messages", messages, count)
        }
        Condition::HasJobOrResult(machine) => {
            let results = queue.result_queue().ok_or("its jobs have no results")?;
            let messages = replica_on(cluster, machine, queue)?.messages
                + replica_on(cluster, machine, results)?.messages;
            (messages > 0).ok_or_else(|| "the job is gone, and has no result".to_owned())
        }
        Condition::CountedAcks(machine, count) => {
            let acks = cluster.query_machine(machine, move |broker| async move {
                counted_acks(&broker, queue)
            })?;
            require("the number of counted acks", acks, Some(count))
        }
        Condition::Conversion(machine, phase) => {
            let state = conversion_on(cluster, machine, queue)?;
            require("its state", state, Some((QueueKind::Classic, phase)))
        }
        Condition::IsQuorum(machine) => {
            let state = conversion_on(cluster, machine, queue)?;
            require("its state", state, Some((QueueKind::Quorum, None)))
        }
        Condition::Failover => {
            has_election_since_fault().ok_or_else(|| "no leader has been elected".to_owned())
        }
        Condition::Follows(machine, leader) => {
            let seen = group_on(cluster, machine)?.leader;
            require("the leader", seen, Some(cluster.number_of(leader)))
        }
        Condition::Members(machine, nodes) => {
            let members = group_on(cluster, machine)?.members;
            require("the list of members", &members[..], nodes)
        }
        Condition::Behind(machine) => {
            let replica = replica_on(cluster, machine, queue)?;
            (replica.applied_index > 0 && !replica.is_voter)
                .ok_or_else(|| format!("the member reports {replica:?}"))
        }
        Condition::JournalWithinCap(machine) => {
            let journal =
                cluster.query_machine(machine, |broker| async move { broker.journal() })?;
            let cap = cluster
                .plan
                .settings_of(cluster.number_of(machine))
                .journal_cap_bytes();
            (journal.bytes <= cap).ok_or_else(|| format!("the journal has {} bytes", journal.bytes))
        }
        Condition::WriteFailed(machine) => require(
            "the wait for a write to fail",
            cluster.nodes[machine].disk.awaits_failing_sync(),
            false,
        ),
        Condition::Votes(machine) => require(
            "its right to vote",
            replica_on(cluster, machine, queue)?.is_voter,
            true,
        ),
        Condition::DiskAlarm(machine, is_raised) => {
            let alarms = cluster.query_machine(machine, |broker| async move { broker.alarms() })?;
            require("the disk alarm", alarms.disk, is_raised)
        }
        Condition::CutOff(machine) => {
            is_cut_off(cluster, machine)?.ok_or_else(|| "the node is not cut off".to_owned())
        }
        Condition::NotCutOff(machine) => {
            (!is_cut_off(cluster, machine)?).ok_or_else(|| "the node is cut off".to_owned())
        }
    }
}

fn counted_acks(broker: &Broker, queue: Queue) -> Option<u64> {
    let records = Vec::from_iter(broker.metadata().queues().cloned());
    let mut records = records.iter();
    let record = records.find(|record| record.name.as_str() == queue.name())?;
    let view = broker.queue_view(record)?;
    Some(view.balance.removed.get(RemovalReason::Acked))
}

fn conversion_on(
    cluster: &Cluster,
    machine: Machine,
    queue: Queue,
) -> Result<Option<conversions::State>, String> {
    cluster.query_machine(machine, move |broker| async move {
        conversions::state_of(&broker, queue)
    })
}

fn require<T: PartialEq + Debug>(subject: &str, actual: T, expected: T) -> Result<(), String> {
    (actual == expected).ok_or_else(|| format!("{subject} is {actual:?}"))
}

fn count_events(is_counted: impl Fn(&Event) -> bool) -> usize {
    history::read(|records| {
        records
            .iter()
            .filter(|record| is_counted(&record.event))
            .count()
    })
}

/// Returns what the clients of a queue have done and received, each with its time.
fn client_steps(of: Queue) -> Vec<(Duration, MessageId, Step)> {
    history::read(|records| {
        let steps = records.iter().filter_map(|record| match record.event {
            Event::Message {
                queue,
                message,
                step,
                ..
            } if queue == of => Some((record.at, message, step)),
            _ => None,
        });
        steps.collect()
    })
}

fn count_client_steps(queue: Queue, is_counted: fn(Step) -> bool) -> usize {
    let steps = client_steps(queue).into_iter();
    steps.filter(|(.., step)| is_counted(*step)).count()
}

fn count_queue_steps(of: Queue, is_counted: fn(CopyStep) -> bool) -> usize {
    count_events(
        |event| matches!(*event, Event::Copy { queue, step, .. } if queue.queue == of && is_counted(step)),
    )
}

/// A death is reported again whenever the message is read from disk.
fn dead_messages(of: Queue) -> usize {
    history::read(|records| {
        let dead = records.iter().filter_map(|record| match record.event {
            Event::Copy {
                queue,
                message,
                step: CopyStep::Died(_),
                ..
            } if queue.queue == of => Some(message),
            _ => None,
        });
        BTreeSet::from_iter(dead).len()
    })
}

fn median_confirm_time(queue: Queue) -> Option<Duration> {
    let (mut published_at, mut times) = (BTreeMap::new(), Vec::new());
    for (at, message, step) in client_steps(queue) {
        match step {
            Step::Published => drop(published_at.insert(message, at)),
            Step::Confirmed => times.push(at - published_at[&message]),
            _ => {}
        }
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

/// Returns the records from the beginning of the latest fault on.
fn since_fault(records: &[Record]) -> Option<&[Record]> {
    let is_fault = |record: &Record| matches!(record.event, Event::FaultBegan { .. });
    Some(&records[records.iter().rposition(is_fault)?..])
}

fn has_election_since_fault() -> bool {
    history::read(|records| {
        let mut later = since_fault(records).into_iter().flatten();
        later.any(|record| matches!(record.event, Event::Elected { group: GROUP, .. }))
    })
}

fn is_cut_off(cluster: &Cluster, machine: Machine) -> Result<bool, String> {
    cluster.query_machine(machine, |broker| async move { broker.is_cut_off() })
}

/// Returns the machine's view of the queues' group.
fn group_on(cluster: &Cluster, machine: Machine) -> Result<GroupView, String> {
    let groups = cluster.query_machine(machine, |broker| async move { broker.queue_groups() })?;
    let group = groups.into_iter().find(|view| view.group == GROUP);
    group.ok_or_else(|| "the node does not know the group".to_owned())
}

fn replica_on(cluster: &Cluster, machine: Machine, queue: Queue) -> Result<ReplicaStatus, String> {
    let node = cluster.number_of(machine);
    let replica = cluster.query_machine(machine, |broker| {
        let plan = Arc::clone(&cluster.plan);
        async move {
            let (_, id, _) = places::of(&broker, &plan, std::iter::once(queue)).pop()?;
            let members = broker.members_of(id).await;
            members.iter().find(|member| member.node == node)?.replica
        }
    })?;
    replica.ok_or_else(|| format!("node {node} has no replica of {}", queue.name()))
}
