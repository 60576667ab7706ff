//! Agrees on the number of replica groups, and raises it.
//!
//! `quorum.groups` says how many groups this node *runs*. The metadata says how many are *in use*
//! (`broker_core::metadata::ReplicaGroups`), and only those get queues. Nodes send each other a
//! [`GroupReport`]. From the reports, the metadata leader records the first number, and adds groups
//! once all nodes run them. A node that runs too few stops. `crates/broker/replication.md` explains
//! why this is safe.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use broker_core::metadata::{GroupChange, GroupId, MetadataChange};
use cluster::RaftGroup;
use cluster::{FatalError, NodeId, ReplicaGroup};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Membership;
use crate::base::error::{OpenError, too_few_groups};
use crate::engine::Engine;
use crate::replication::queue_group::ReplicatedGroup;

/// How long a starting node waits for the first number to be recorded.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What a node tells the others about its groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::replication) struct GroupReport {
    /// Its `quorum.groups`.
    pub(in crate::replication) running: u32,
    /// The number of groups, from the first on, that it is no longer trying to initialize.
    pub(in crate::replication) initialized: u32,
    /// The number that its metadata requires of every node. It stops a joining node that runs too
    /// few before that node becomes a voter.
    pub(in crate::replication) required: u32,
}

#[derive(Default)]
pub(crate) struct GroupCounts {
    /// The number of groups in use, copied from the metadata; 0 until it is recorded.
    in_use: AtomicU32,
    has_logged_difference: AtomicBool,
    /// The highest group that has records in the replayed journal.
    replayed: AtomicU32,
}

/// Returns the first number to record, if it is known. All nodes must be configured alike.
///
/// The initial members of a group come from the configuration, so a group that was added after one
/// of them was forgotten can never be initialized. Such groups are left out, and are then planned.
fn first_count(reports: &[GroupReport], has_forgotten_nodes: bool) -> Option<u32> {
    let running = reports.first()?.running;
    let initialized = reports.iter().map(|report| report.initialized).min()?;
    let are_alike = reports.iter().all(|report| report.running == running);
    let is_final = initialized == running || (has_forgotten_nodes && initialized > 0);
    (are_alike && is_final).then_some(initialized)
}

/// Returns the number of groups that all nodes run, once none of them can initialize one any more.
fn common_count(reports: &[GroupReport]) -> Option<u32> {
    let running = reports.iter().map(|report| report.running).min()?;
    let is_final = reports.iter().all(|report| report.initialized >= running);
    is_final.then_some(running)
}

impl GroupCounts {
    pub(super) fn record_replayed(&self, group: GroupId) {
        self.replayed.fetch_max(group.0, Ordering::AcqRel);
    }

    /// Returns the number of groups in use, or `None` until the metadata has it.
    pub(in crate::replication) fn recorded(&self) -> Option<u32> {
        let count = self.in_use.load(Ordering::Acquire);
        (count > 0).then_some(count)
    }

    /// Takes the number of groups from the metadata, and stops this node if it runs too few. Returns
    /// whether the number in use has changed.
    pub(super) fn adopt(&self, engine: &Engine) -> bool {
        let (in_use, required) = {
            let metadata = engine.metadata.read();
            let groups = metadata.replica_groups();
            (groups.in_use().unwrap_or(0), groups.required())
        };
        engine.require_groups(required);
        self.in_use.swap(in_use, Ordering::AcqRel) != in_use
    }

    /// Checks that this node runs the groups that its metadata and its journal have.
    pub(super) fn check(&self, engine: &Engine) -> Result<(), OpenError> {
        let configured = engine.group_count;
        let required = engine.metadata.read().replica_groups().required();
        if required > configured {
            return Err(OpenError::Failed(too_few_groups(configured, required)));
        }
        let needed = self.replayed.load(Ordering::Acquire);
        if needed > configured {
            return Err(OpenError::FewerGroups { configured, needed });
        }
        Ok(())
    }
}

impl Membership {
    /// Returns the queue groups that the cluster has in use.
    pub(crate) fn used_groups(&self) -> impl Iterator<Item = &Arc<RaftGroup<ReplicatedGroup>>> {
        self.local
            .queue_groups()
            .take(self.used_group_count() as usize)
    }

    /// See [`GroupCounts::adopt`].
    pub(in crate::replication) fn adopt_group_count(&self, engine: &Engine) -> bool {
        self.group_counts.adopt(engine)
    }

    pub(in crate::replication) fn record_replayed_group(&self, group: GroupId) {
        self.group_counts.record_replayed(group);
    }

    /// See [`GroupCounts::check`].
    pub(crate) fn check_group_count(&self, engine: &Engine) -> Result<(), OpenError> {
        self.group_counts.check(engine)
    }

    /// Returns the nodes whose other `quorum.groups` keeps the first number from being recorded,
    /// each with its value.
    pub(crate) fn group_conflicts(&self) -> Vec<(NodeId, u32)> {
        if self.group_counts.recorded().is_some() {
            return Vec::new();
        }
        let received = self.gossip.group_reports.peers();
        received
            .iter()
            .filter(|(_, report)| report.running != self.local.engine.group_count)
            .map(|(node, report)| (*node, report.running))
            .collect()
    }

    /// Returns the number of groups in use. Until it is recorded, that is all that this node runs.
    pub(crate) fn used_group_count(&self) -> u32 {
        self.group_counts
            .recorded()
            .unwrap_or(self.local.engine.group_count)
    }

    /// Returns the reports of all nodes, or `None` if one is missing.
    fn all_group_reports(&self) -> Option<Vec<GroupReport>> {
        let (local_report, others) = (self.local.group_report(), self.local.other_nodes());
        let received = self.gossip.group_reports.peers();
        let reports = others.iter().map(|node| received.get(node).copied());
        reports.chain([Some(local_report)]).collect()
    }

    fn describe_conflict(&self, node: NodeId, groups: u32) -> FatalError {
        FatalError::GroupsDiffer(format!(
            "it is {} on this node and {groups} on node {}. The cluster cannot \
             finish its first start or its upgrade like that; set it to the highest value on all \
             nodes",
            self.local.engine.group_count, node.0
        ))
    }

    /// The last step of a start. Waits for the first number to be recorded. The metadata must be up
    /// to date.
    ///
    /// # Errors
    /// This node runs fewer groups than its cluster uses or, while no number is recorded, than
    /// another node runs.
    pub(crate) async fn agree_on_group_count(&self) -> Result<(), OpenError> {
        let end = Instant::now() + RECORD_TIMEOUT;
        loop {
            self.group_counts.check(&self.local.engine)?;
            self.gossip.announce_groups(&*self.local);
            let conflicts = self.group_conflicts();
            if let Some((node, groups)) = conflicts.iter().copied().max_by_key(|other| other.1) {
                if groups > self.local.engine.group_count {
                    return Err(OpenError::Failed(self.describe_conflict(node, groups)));
                }
                return Ok(());
            }
            if self.group_counts.recorded().is_some() || Instant::now() >= end {
                return Ok(());
            }
            self.enable_features().await;
            self.advance_group_count().await;
            sleep(RECORD_POLL_INTERVAL).await;
        }
    }

    /// Runs the periodic work of every node: sends its report, and founds the planned groups that
    /// are assigned to it.
    pub(super) async fn tick_group_count(&self) {
        self.gossip.announce_groups(&*self.local);
        if self.local.context().is_starting() {
            return;
        }
        if let Some((node, groups)) = self.group_conflicts().pop()
            && !self
                .group_counts
                .has_logged_difference
                .swap(true, Ordering::AcqRel)
        {
            tracing::error!("{}", self.describe_conflict(node, groups));
        }
        for group in self
            .local
            .queue_groups()
            .skip(self.used_group_count() as usize)
        {
            group.stop_initializing();
        }
        let groups = self.local.engine.metadata.read().replica_groups().clone();
        let planned: Vec<(GroupId, NodeId)> = groups.planned().collect();
        for (number, founder) in planned {
            if founder != self.local.engine.node_id() || !self.lease.is_up_to_date() {
                continue;
            }
            let Some(group) = self.local.group(number) else {
                return;
            };
            if let Err(error) = group.found(&self.local.other_nodes()).await {
                tracing::warn!(
                    group = number.0,
                    error,
                    "failed to found a replica group; retrying"
                );
                return;
            }
        }
    }

    /// Proposes the next change of the number of groups, if one is due.
    pub(super) async fn advance_group_count(&self) {
        let Some(step) = self.next_group_change() else {
            return;
        };
        tracing::info!(?step, "changing the number of replica groups");
        if let Err(refusal) = self
            .lease
            .commit(&MetadataChange::ChangeGroups { step })
            .await
        {
            tracing::warn!(%refusal, "failed to change the number of replica groups; retrying");
        }
    }

    fn next_group_change(&self) -> Option<GroupChange> {
        let reports = self.all_group_reports()?;
        let metadata = self.local.engine.metadata.read();
        let (groups, roster) = (metadata.replica_groups().clone(), metadata.membership());
        if groups.in_use().is_none() {
            let count = first_count(&reports, roster.has_forgotten_nodes())?;
            return Some(GroupChange::Record { count });
        }
        let lacks_founder = groups.planned().any(|(_, node)| roster.is_forgotten(node));
        drop(metadata);
        let count = common_count(&reports)?;
        if count > groups.required() || lacks_founder {
            let nodes = self.local.node_ids();
            return Some(GroupChange::Plan { count, nodes });
        }
        let (GroupId(count), _) = groups.planned().last()?;
        let are_complete = groups
            .planned()
            .all(|(number, _)| self.has_all_members(number));
        are_complete.then_some(GroupChange::Use { count })
    }

    /// Returns whether a group has a leader and as many members as it should have.
    fn has_all_members(&self, number: GroupId) -> bool {
        let size = self.ask_planner(|view| view.target_size(number));
        self.local.group(number).is_some_and(|group| {
            let status = group.status();
            status.leader.is_some() && status.members.len() >= size
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports(counts: [(u32, u32); 2]) -> [GroupReport; 2] {
        counts.map(|(running, initialized)| GroupReport {
            running,
            initialized,
            required: 0,
        })
    }

    #[test]
    fn the_first_number_needs_equal_nodes_with_initialized_groups() {
        assert_eq!(first_count(&reports([(8, 8), (8, 8)]), false), Some(8));
        assert_eq!(first_count(&reports([(8, 8), (8, 3)]), false), None);
        for has_forgotten_nodes in [false, true] {
            let differing = reports([(8, 8), (16, 16)]);
            assert_eq!(first_count(&differing, has_forgotten_nodes), None);
        }
    }

    #[test]
    fn groups_that_wait_for_a_forgotten_node_are_not_recorded() {
        assert_eq!(first_count(&reports([(12, 8), (12, 12)]), true), Some(8));
        assert_eq!(first_count(&reports([(12, 0), (12, 12)]), true), None);
    }

    #[test]
    fn groups_are_added_up_to_the_lowest_setting() {
        assert_eq!(common_count(&reports([(16, 16), (12, 12)])), Some(12));
        assert_eq!(common_count(&reports([(16, 8), (12, 12)])), None);
    }
}
