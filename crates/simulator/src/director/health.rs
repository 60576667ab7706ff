//! Decides whether a cluster has recovered from its faults.

use std::time::Duration;

use broker::Broker;
use broker::admin::GroupView;
use broker_core::metadata::{ConversionPhase, Feature};

use super::announcements::compare_announcements;
use super::{Unmet, not_live};
use crate::checks::stalls;
use crate::clients::conversions;
use crate::cluster::{Cluster, Status};
use crate::environment::scheduler::now;
use crate::history::{self, Check, Event, Place, Step};
use crate::pipeline::{Pipeline, REMOTE_NODE, Setting};
use crate::plan::Plan;
use crate::queues::Queue;

/// In a healthy cluster, no publisher has waited longer than this for a confirm.
const STALL_MAX: Duration = Duration::from_millis(500);
/// A link "goes on reading after two seconds" (`crates/bridge/link-rules.md`).
const UNREAD_MAX: Duration = Duration::from_millis(2_500);

/// Succeeds if the links read their connections to the other broker. RabbitMQ closes one that is not
/// read, which counts as a delivery of all that it holds.
pub(super) fn is_source_read(cluster: &Cluster) -> Result<(), Unmet> {
    let unread = cluster.network.unread_time(REMOTE_NODE);
    let text = || format!("a link has not read from its source for {unread:.1?}");
    (unread <= UNREAD_MAX).ok_or_else(|| (Check::WaitCount, text()))
}

/// Succeeds if two nodes agree on a group that has a leader and this many reachable members.
fn judge_group(
    (node, group): (u64, &GroupView),
    (other, theirs): (u64, &GroupView),
    size: usize,
) -> Result<(), Unmet> {
    let agrees = (&group.members, group.leader) == (&theirs.members, theirs.leader);
    if !agrees || group.online != group.members || group.leader.is_none() {
        return Err(not_live(format!(
            "node {node} sees {group:?}, and node {other} {theirs:?}"
        )));
    }
    (group.members.len() == size)
        .ok_or_else(|| (Check::GroupSize, format!("node {node} sees {group:?}")))
}

/// Returns the status on which all nodes agree, if the cluster is ready for another fault.
pub(super) fn health(cluster: &Cluster) -> Result<Status, Unmet> {
    if let Some(command) = cluster.operator.pending() {
        return Err(not_live(format!("{command:?} has not succeeded")));
    }
    let mut statuses = cluster.query(Status::of).map_err(not_live)?;
    cluster.query_remote(Status::of).map_err(not_live)?;
    let numbers = cluster.numbers();
    let stages = cluster.plan.pipeline.iter().flat_map(Pipeline::stages);
    let wide = Vec::from_iter(
        stages
            .filter(|(_, own)| own.has(Setting::MoreReplicas))
            .map(|own| own.0),
    );
    let places = statuses[0]
        .places
        .iter()
        .filter(|(queue, _)| wide.contains(queue));
    let reserved = Vec::from_iter(places.map(|(_, place)| *place));
    for (node, status) in numbers.iter().zip(&statuses) {
        if let Err(why) = status.readiness {
            return Err(not_live(format!("node {node} is not ready: {why}")));
        }
        for (group, first) in status.groups.iter().zip(&statuses[0].groups) {
            // A group that is reserved for queues with more replicas has one on every node.
            let has_all_nodes = reserved.contains(&Place::Group(group.group));
            let size = if group.group == 0 {
                cluster.plan.metadata_voters(numbers.len())
            } else if has_all_nodes {
                numbers.len()
            } else {
                cluster.plan.group_size
            };
            judge_group((*node, group), (numbers[0], first), size)?;
            let members = group.members.iter();
            let zones = Vec::from_iter(members.filter_map(|own| cluster.plan.zone_of(*own)));
            let count = |zone: u64| zones.iter().filter(|own| **own == zone).count();
            if let Some(zone) = zones.iter().find(|zone| count(**zone) * 2 >= size) {
                return Err(not_live(format!("{group:?} depends on zone {zone}")));
            }
        }
    }
    if !cluster.network.is_full_mesh(&numbers) {
        return Err(not_live("some links are missing or relayed".to_owned()));
    }
    compare_announcements(cluster)?;
    let mut stalls = history::read(|records| stalls(records, now()));
    // A scripted publisher does not publish again after a nack.
    stalls.retain(|_| !cluster.plan.has_scripted_clients());
    match stalls
        .iter()
        .find(|stall| stall.is_open && stall.length() > STALL_MAX)
    {
        Some(stall) => Err(not_live(format!("c{} gets no confirm", stall.connection))),
        None => Ok(statuses.swap_remove(0)),
    }
}

/// Succeeds once all nodes have this release's flag.
pub(super) fn has_release_flag(cluster: &Cluster) -> Result<(), Unmet> {
    let has_flag: fn(&Broker, &Plan) -> bool =
        |broker, _| broker.metadata().has_feature(Feature::ExactRules);
    let flags = cluster.query(has_flag).map_err(not_live)?;
    let is_on = !flags.contains(&false);
    is_on.ok_or_else(|| not_live("a node lacks the flag of this release".to_owned()))
}

/// Returns what each node knows of the type of [`Queue::Converted`], and of its conversion.
fn conversion_states(cluster: &Cluster) -> Result<Vec<Option<conversions::State>>, Unmet> {
    let state: fn(&Broker, &Plan) -> Option<conversions::State> =
        |broker, _| conversions::state_of(broker, Queue::Converted);
    cluster.query(state).map_err(not_live)
}

/// Succeeds if no node knows of a conversion that has neither ended nor failed.
pub(super) fn has_no_open_conversion(cluster: &Cluster) -> Result<(), Unmet> {
    let states = conversion_states(cluster)?;
    let mut phases = states.iter().flatten().filter_map(|(_, phase)| *phase);
    let has_ended = phases.all(|phase| phase == ConversionPhase::Failed);
    has_ended.ok_or_else(|| not_live(format!("a conversion does not end: {states:?}")))
}

/// Succeeds if this has happened in the queue to a message that was published after `since`.
pub(super) fn has_new_message(queue: Queue, step: Step, since: Duration) -> Result<(), Unmet> {
    let is_reached = history::read(|records| {
        let later = &records[records.partition_point(|record| record.at < since)..];
        let mut published = Vec::new();
        later.iter().any(|record| match record.event {
            Event::Message {
                message,
                step: Step::Published,
                ..
            } => {
                published.push(message);
                false
            }
            Event::Message {
                message,
                step: own_step,
                queue: own,
                ..
            } => (own, own_step) == (queue, step) && published.contains(&message),
            _ => false,
        })
    });
    let text = || not_live(format!("no new message of {} is {step:?}", queue.name()));
    is_reached.ok_or_else(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::broken;

    #[test]
    fn a_healthy_group_has_one_leader_and_the_size_that_was_asked_for() {
        let led_by = |leader| GroupView {
            group: 1,
            members: vec![1, 2],
            online: vec![1, 2],
            leader: Some(leader),
            term: 1,
            last_index: 0,
            applied_index: 0,
        };
        let judged =
            |leader, size| broken(judge_group((2, &led_by(leader)), (1, &led_by(1)), size));
        assert_eq!(judged(1, 2), None);
        assert_eq!(judged(2, 2), Some(Check::Liveness));
        assert_eq!(judged(1, 3), Some(Check::GroupSize));
    }
}
