//! Adds and removes the members of a replica group, one at a time, until it has its target size.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use broker_core::metadata::GroupId;
use broker_core::placement::Zones;
use cluster::{GroupStatus, MemberChange, NodeId, ReplicaGroup};

use super::Membership;
use super::group_size::reserved_groups;
use crate::replication::Replication;

/// Returns the next membership change for a group. Members that have left the cluster are removed
/// first. Then the placement rule adds an eligible node, if the group is smaller than `size`.
pub(super) fn next_change(
    status: &GroupStatus,
    nodes: &[NodeId],
    size: usize,
    may_join: impl Fn(NodeId) -> bool,
    load: impl Fn(NodeId) -> usize,
    zones: &Zones,
) -> Option<MemberChange> {
    let gone = status.members.iter().find(|node| !nodes.contains(node));
    if let Some(gone) = gone.filter(|_| status.members.len() > 1) {
        return Some(MemberChange::Remove(*gone));
    }
    if status.members.len() >= size.min(nodes.len()) {
        return None;
    }
    let members = BTreeSet::from_iter(status.members.iter().copied());
    let eligible = nodes.iter().copied().filter(|node| may_join(*node));
    zones
        .next_member(&members, eligible, load)
        .map(MemberChange::Add)
}

impl Membership {
    /// Returns the next membership change for a queue group. This includes shrinking a reserved
    /// group that has more members than its queues ask for.
    pub(super) fn next_member_change(
        &self,
        replication: &Replication,
        number: GroupId,
    ) -> Option<MemberChange> {
        let status = replication.group(number)?.status();
        let demand = self.group_targets(replication).get(&number).copied();
        let size = demand.map_or(self.effective_group_size(replication, None), |demand| {
            demand.size
        });
        let roster = replication.engine.metadata.read().membership().clone();
        let may_join = |other: NodeId| {
            !replication.is_unreachable(other) && roster.may_auto_add(number, other)
        };
        let load = |other| {
            replication
                .queue_groups()
                .filter(|group| group.status().members.contains(&other))
                .count()
        };
        let zones = replication.engine.metadata.read().zones();
        next_change(&status, &self.nodes.ids(), size, may_join, load, &zones).or_else(|| {
            let is_spare =
                reserved_groups(self.used_group_count(replication)).contains(&number.index()?);
            let has_surplus =
                size < self.effective_group_size(replication, None) && status.members.len() > size;
            let home = demand
                .filter(|_| is_spare && has_surplus && roster.may_auto_remove(number))?
                .home;
            let worth = |member: &NodeId| {
                (
                    *member == replication.me() || self.can_lead(replication, *member),
                    *member == home,
                    Reverse(zones.peers(*member, &status.members)),
                    Some(*member) == status.leader,
                )
            };
            status
                .members
                .iter()
                .copied()
                .min_by_key(worth)
                .map(MemberChange::Remove)
        })
    }

    /// Returns whether reconciliation would undo a change that leaves a queue group with this many
    /// members, or interfere with it.
    pub(crate) fn resists_member_count(
        &self,
        replication: &Replication,
        number: GroupId,
        count: usize,
    ) -> bool {
        let usual = self.effective_group_size(replication, None);
        let target = self.group_targets(replication).get(&number).copied();
        let size = target.map_or(usual, |target| target.size);
        let metadata = replication.engine.metadata.read();
        let would_shrink = metadata.members_to_restore(number).is_some()
            || (count > size && metadata.membership().is_enlarged(number));
        count < size || size < usual || would_shrink
    }

    /// Starts a membership change. A leader that is to be removed only transfers its leadership,
    /// and the next leader removes it.
    pub(super) fn start_member_change<C>(
        &self,
        replication: &Replication,
        what: &str,
        group: &dyn ReplicaGroup<C>,
        change: MemberChange,
    ) {
        if change == MemberChange::Remove(replication.me()) {
            self.start_transfer(replication, group);
            return;
        }
        tracing::info!(
            group = what,
            ?change,
            "changing the members of a replica group"
        );
        if let Err(error) = group.change_members(change) {
            tracing::warn!(group = what, %error, "failed to change the members of a replica group");
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::Role;

    use super::*;

    fn led(members: &[u64]) -> GroupStatus {
        GroupStatus {
            role: Role::Leader,
            leader: Some(NodeId(1)),
            term: 1,
            votes: true,
            members: members.iter().copied().map(NodeId).collect(),
            last_index: 9,
            applied_index: 9,
        }
    }

    fn change(members: &[u64], nodes: &[u64], size: usize) -> Option<MemberChange> {
        let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
        // Node 5 is down, and node 2 has a higher load than the others.
        let load = |node: NodeId| usize::from(node.0 == 2);
        let zones = Zones::from_iter([6, 7].map(|node| (NodeId(node), Box::<str>::from("a"))));
        next_change(
            &led(members),
            &nodes,
            size,
            |node| node.0 != 5,
            load,
            &zones,
        )
    }

    #[test]
    fn another_zone_counts_for_more_than_a_lower_load() {
        let added = |node| Some(MemberChange::Add(NodeId(node)));
        assert_eq!(change(&[1, 6], &[1, 2, 6, 7], 3), added(2));
        assert_eq!(change(&[1, 6], &[1, 5, 6, 7], 3), added(7));
    }

    #[test]
    fn a_single_member_group_adds_the_least_loaded_nodes() {
        let added = |node| Some(MemberChange::Add(NodeId(node)));
        assert_eq!(change(&[1], &[1, 2, 3], 3), added(3));
        assert_eq!(change(&[1, 3], &[1, 2, 3], 3), added(2));
        assert_eq!(change(&[1, 2, 3], &[1, 2, 3, 4], 3), None);
        assert_eq!(change(&[1], &[1, 5], 3), None);
    }

    #[test]
    fn a_forgotten_node_leaves_its_groups_before_others_come() {
        let removed = Some(MemberChange::Remove(NodeId(3)));
        assert_eq!(change(&[1, 2, 3], &[1, 2, 4], 3), removed);
        assert_eq!(change(&[1, 2, 3], &[1, 2, 4], 0), removed);
        assert_eq!(change(&[1, 2], &[1, 2, 4], 0), None);
    }
}
