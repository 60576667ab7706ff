//! Records cluster membership: the nodes that joined and the nodes that were forgotten.
//!
//! A node's configuration lists only the initial members. Later changes are stored in the metadata,
//! so that all nodes agree on them. A forgotten node is one that was removed from the cluster. It
//! can rejoin only at an operator's request, and not at all if `group_recovery` has barred it.
//!
//! This module also records an operator's changes to replica groups, so that the broker's automatic
//! membership changes do not undo them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::resize::Resize;
use super::zones::NodeLocation;
use super::{GroupId, GroupRecovery, Metadata, NodeId, QueueDeleteReason, QueueId};
use crate::refusal::{Refusal, Result};

/// The membership changes made since the cluster was formed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterMembership {
    /// The address (`host:port`) of each node that joined.
    joined: BTreeMap<NodeId, Box<str>>,
    forgotten: BTreeSet<NodeId>,
    /// Pairs of a replica group and a node that an operator removed from it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    unwanted: BTreeSet<(GroupId, NodeId)>,
    /// The groups from which an operator removed a member since a node last joined or was
    /// forgotten.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    shrunk: BTreeSet<GroupId>,
    /// The groups to which an operator added a member.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    grown: BTreeSet<GroupId>,
    /// The groups that have grown for a queue, with the members that they had before.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    enlarged: BTreeMap<GroupId, Vec<NodeId>>,
    /// The first cluster id that the nodes agreed on.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<Box<str>>,
    /// The name that a node was last configured with, or else that of the first node.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<Box<str>>,
    #[serde(skip_serializing_if = "GroupRecovery::is_unused")]
    pub(super) recovery: GroupRecovery,
    #[serde(skip_serializing_if = "Resize::is_unused")]
    pub(super) resize: Resize,
    /// The location that each node last started with, unless that was empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) locations: BTreeMap<NodeId, NodeLocation>,
}

impl ClusterMembership {
    /// Returns the current nodes and their addresses: the configured and the joined nodes, without
    /// the forgotten ones.
    pub fn nodes<'a>(
        &'a self,
        configured: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> BTreeMap<NodeId, &'a str> {
        let joined = self.joined.iter().map(|(node, at)| (*node, &**at));
        let mut nodes: BTreeMap<NodeId, &str> = configured.chain(joined).collect();
        nodes.retain(|node, _| !self.forgotten.contains(node));
        nodes
    }

    /// Returns whether this node may be added automatically to a replica group with too few
    /// members.
    pub fn may_auto_add(&self, group: GroupId, node: NodeId) -> bool {
        !self.shrunk.contains(&group)
            && !self.unwanted.contains(&(group, node))
            && !self.resize.is_moving(group)
            && !self.resize.is_leaving(node)
    }

    /// Returns whether members may be removed automatically from a replica group with too many.
    pub fn may_auto_remove(&self, group: GroupId) -> bool {
        !self.grown.contains(&group)
            && !self.shrunk.contains(&group)
            && !self.resize.is_moving(group)
    }

    /// Returns whether a replica group has grown for a queue, and has not shrunk again.
    pub fn is_enlarged(&self, group: GroupId) -> bool {
        self.enlarged.contains_key(&group)
    }

    pub(super) fn set_member(&mut self, group: GroupId, node: NodeId, is_wanted: bool) {
        if is_wanted {
            self.unwanted.remove(&(group, node));
            self.grown.insert(group);
        } else {
            self.unwanted.insert((group, node));
            self.shrunk.insert(group);
        }
    }

    /// Returns the latest resize.
    pub fn resize(&self) -> &Resize {
        &self.resize
    }

    /// Returns the cluster id, if one has been assigned.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Returns the name that the nodes have recorded. The global parameter of
    /// [`Metadata::cluster_name`] overrides it.
    pub fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.as_deref()
    }

    pub(super) fn set_cluster_name(&mut self, name: &str, is_configured: bool) {
        if is_configured || self.cluster_name.is_none() {
            self.cluster_name = Some(name.into());
        }
    }

    /// Returns whether the node's address is recorded.
    pub fn has_joined(&self, node: NodeId) -> bool {
        self.joined.contains_key(&node)
    }

    /// Returns whether the node was removed from the cluster.
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.forgotten.contains(&node)
    }

    /// Returns whether any node was removed from the cluster.
    pub fn has_forgotten_nodes(&self) -> bool {
        !self.forgotten.is_empty()
    }
}

impl Metadata {
    /// Returns the recorded cluster membership.
    pub fn membership(&self) -> &ClusterMembership {
        &self.membership
    }

    /// Returns the original members of an enlarged group, once none of its queues asks for more.
    pub fn members_to_restore(&self, group: GroupId) -> Option<&[NodeId]> {
        let original = self.membership.enlarged.get(&group)?;
        let own = self
            .group_demands()
            .find(|demand| Some(demand.group) == group.index());
        let largest = own.and_then(|demand| demand.sizes.into_iter().flatten().max());
        (largest.unwrap_or(0) as usize <= original.len()).then_some(original.as_slice())
    }

    /// A late change neither replaces the original members nor drops them while a queue needs more.
    pub(super) fn record_enlargement(&mut self, group: GroupId, original: Option<&[NodeId]>) {
        if let Some(original) = original {
            let entry = self.membership.enlarged.entry(group);
            entry.or_insert_with(|| original.to_vec());
        } else if self.members_to_restore(group).is_some() {
            self.membership.enlarged.remove(&group);
        }
    }

    pub(super) fn assign_cluster_id(&mut self, id: &str, events: &mut Vec<MetadataEvent>) {
        if self.membership.cluster_id.is_none() {
            self.membership.cluster_id = Some(id.into());
            events.push(MetadataEvent::ClusterIdAssigned);
        }
    }

    pub(super) fn check_join(&self, node: NodeId, recall: bool) -> Result<()> {
        if self.membership.recovery.is_barred(node) {
            return Err(Refusal::NodeBarred { node });
        }
        if self.membership.is_forgotten(node) && !recall {
            return Err(Refusal::NodeForgotten { node });
        }
        Ok(())
    }

    /// Adds a node to the cluster, or updates its address.
    pub(super) fn join_node(
        &mut self,
        node: NodeId,
        address: &str,
        recall: bool,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_join(node, recall)?;
        let was_forgotten = self.membership.forgotten.remove(&node);
        let before = self.membership.joined.insert(node, address.into());
        if before.is_none() {
            self.membership.shrunk.clear();
        }
        if was_forgotten || before.as_deref() != Some(address) {
            let address = address.into();
            events.push(MetadataEvent::NodeJoined { node, address });
        }
        Ok(())
    }

    /// Removes a node from the cluster, and deletes the queues that existed only on that node.
    pub(super) fn forget_node(&mut self, node: NodeId, events: &mut Vec<MetadataEvent>) {
        self.membership.joined.remove(&node);
        self.membership.locations.remove(&node);
        let is_new = self.membership.forgotten.insert(node);
        self.membership.recovery.bar(&self.membership.forgotten);
        if !is_new {
            return;
        }
        self.membership.shrunk.clear();
        self.membership.unwanted.retain(|(_, other)| *other != node);
        let mut lost: Vec<QueueId> = self
            .queues
            .values()
            .filter(|record| record.is_hosted_on(node))
            .map(|record| record.id)
            .collect();
        lost.sort_unstable();
        for queue in lost {
            self.remove_queue(queue, QueueDeleteReason::NodeForgotten, events);
        }
        events.push(MetadataEvent::NodeForgotten { node });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterDefaults, MetadataChange};

    fn join(node: u64, address: &str, recall: bool) -> MetadataChange {
        MetadataChange::JoinNode {
            node: NodeId(node),
            address: address.into(),
            recall,
        }
    }

    fn forget(node: u64) -> MetadataChange {
        let node = NodeId(node);
        MetadataChange::ForgetNode { node }
    }

    fn nodes(metadata: &Metadata) -> Vec<(u64, String)> {
        let configured = [(NodeId(1), "a:1"), (NodeId(2), "b:1")];
        let nodes = metadata.membership().nodes(configured.into_iter());
        nodes
            .into_iter()
            .map(|(node, at)| (node.0, at.to_owned()))
            .collect()
    }

    #[test]
    fn joined_nodes_are_added_to_the_configured_ones() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        metadata.apply(&join(4, "d:1", false)).unwrap();
        assert_eq!(
            nodes(&metadata),
            [(1, "a:1".into()), (2, "b:1".into()), (4, "d:1".into())]
        );
        let again = metadata.apply(&join(4, "d:1", false)).unwrap();
        assert!(again.is_empty());
        let moved = metadata.apply(&join(2, "b:2", false)).unwrap();
        assert_eq!(moved.events.len(), 1);
        assert_eq!(nodes(&metadata)[1], (2, "b:2".into()));
    }

    #[test]
    fn a_forgotten_node_rejoins_only_when_an_operator_readmits_it() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        metadata.apply(&forget(2)).unwrap();
        assert_eq!(nodes(&metadata), [(1, "a:1".into())]);
        let node = NodeId(2);
        assert_eq!(
            metadata.apply(&join(2, "b:1", false)),
            Err(Refusal::NodeForgotten { node })
        );
        metadata.apply(&join(2, "b:1", true)).unwrap();
        assert_eq!(nodes(&metadata).len(), 2);
    }

    #[test]
    fn a_group_that_was_shrunk_waits_for_a_new_node_and_never_takes_the_old_one_back_unasked() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        let mut after = |change| {
            metadata.apply(&change).unwrap();
            [3, 4].map(|node| metadata.membership().may_auto_add(GroupId(1), NodeId(node)))
        };
        let set = |is_wanted| MetadataChange::SetMember {
            group: GroupId(1),
            node: NodeId(3),
            is_wanted,
        };
        assert_eq!(after(set(false)), [false, false]);
        assert_eq!(after(join(4, "d:1", false)), [false, true]);
        assert_eq!(after(set(true)), [true, true]);
    }

    #[test]
    fn only_a_configured_name_replaces_the_name_of_the_cluster() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        for (name, is_configured, wanted) in [
            ("first", false, "first"),
            ("second", false, "first"),
            ("production", true, "production"),
            ("third", false, "production"),
        ] {
            let name = name.into();
            let change = MetadataChange::NameCluster {
                name,
                is_configured,
            };
            metadata.apply(&change).unwrap();
            assert_eq!(metadata.membership().cluster_name(), Some(wanted));
        }
    }

    #[test]
    fn membership_is_stored() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        metadata.apply(&join(4, "d:1", false)).unwrap();
        metadata.apply(&forget(2)).unwrap();
        let restored = Metadata::restore(metadata.snapshot()).unwrap();
        assert_eq!(restored.membership(), metadata.membership());
    }
}
