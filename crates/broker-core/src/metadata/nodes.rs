//! Which nodes make up the cluster beyond those that its configuration names: who joined, who was
//! forgotten.
//!
//! The configuration of a node says with whom it begins; what is decided later is kept here, so that all
//! nodes agree on it. Knows nothing of links or replica groups.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::{Metadata, NodeId, QueueGone, QueueId};
use crate::refusal::{Refusal, Result};

/// What was decided about nodes since the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    /// Address of each node that joined (`host:port`).
    joined: BTreeMap<NodeId, Box<str>>,
    forgotten: BTreeSet<NodeId>,
    /// Replica groups, and nodes that an operator took out of them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    unwanted: BTreeSet<(u32, NodeId)>,
    /// Groups that lost a member so since a node joined or was forgotten.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    shrunk: BTreeSet<u32>,
    /// Groups that an operator has put a node in.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    grown: BTreeSet<u32>,
    /// The id that the nodes agreed on first.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<Box<str>>,
}

impl Roster {
    /// The nodes of the cluster with their addresses, given those that the configuration names.
    pub fn nodes<'a>(
        &'a self,
        configured: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> BTreeMap<NodeId, &'a str> {
        let joined = self.joined.iter().map(|(node, at)| (*node, &**at));
        let mut nodes: BTreeMap<NodeId, &str> = configured.chain(joined).collect();
        nodes.retain(|node, _| !self.forgotten.contains(node));
        nodes
    }

    /// Whether a replica group with too few members may take this node in unasked.
    pub fn may_take_in(&self, group: u32, node: NodeId) -> bool {
        !self.shrunk.contains(&group) && !self.unwanted.contains(&(group, node))
    }

    /// Whether a replica group with too many members may let some go unasked.
    pub fn may_let_go(&self, group: u32) -> bool {
        !self.grown.contains(&group) && !self.shrunk.contains(&group)
    }

    pub(super) fn set_member(&mut self, group: u32, node: NodeId, is_wanted: bool) {
        if is_wanted {
            self.unwanted.remove(&(group, node));
            self.grown.insert(group);
        } else {
            self.unwanted.insert((group, node));
            self.shrunk.insert(group);
        }
    }

    /// Returns the id that the nodes agreed on, if they have.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Whether no node has joined or been forgotten yet.
    pub fn is_empty(&self) -> bool {
        self.joined.is_empty() && self.forgotten.is_empty()
    }

    /// Whether the node's address is written down.
    pub fn has_joined(&self, node: NodeId) -> bool {
        self.joined.contains_key(&node)
    }

    /// Whether the node was one of the cluster and is none any more.
    pub fn has_forgotten(&self, node: NodeId) -> bool {
        self.forgotten.contains(&node)
    }
}

impl Metadata {
    /// What was decided about the nodes of the cluster.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(super) fn assign_cluster_id(&mut self, id: &str, events: &mut Vec<MetadataEvent>) {
        if self.roster.cluster_id.is_none() {
            self.roster.cluster_id = Some(id.into());
            events.push(MetadataEvent::ClusterIdAssigned);
        }
    }

    pub(super) fn check_join(&self, node: NodeId, recall: bool) -> Result<()> {
        if self.roster.has_forgotten(node) && !recall {
            return Err(Refusal::NodeForgotten { node });
        }
        Ok(())
    }

    /// A node takes part from now on, or has moved to another address.
    pub(super) fn join_node(
        &mut self,
        node: NodeId,
        address: &str,
        recall: bool,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_join(node, recall)?;
        let was_forgotten = self.roster.forgotten.remove(&node);
        let before = self.roster.joined.insert(node, address.into());
        if before.is_none() {
            self.roster.shrunk.clear();
        }
        if was_forgotten || before.as_deref() != Some(address) {
            let address = address.into();
            events.push(MetadataEvent::NodeJoined { node, address });
        }
        Ok(())
    }

    /// A node takes part no more. What lived on it alone is gone.
    pub(super) fn forget_node(&mut self, node: NodeId, events: &mut Vec<MetadataEvent>) {
        self.roster.joined.remove(&node);
        if !self.roster.forgotten.insert(node) {
            return;
        }
        self.roster.shrunk.clear();
        self.roster.unwanted.retain(|(_, other)| *other != node);
        let mut lost: Vec<QueueId> = self
            .queues
            .values()
            .filter(|record| record.lives_on(node))
            .map(|record| record.id)
            .collect();
        lost.sort_unstable();
        for queue in lost {
            self.remove_queue(queue, QueueGone::NodeForgotten, events);
        }
        events.push(MetadataEvent::NodeForgotten { node });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Defaults, MetadataChange};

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
        let nodes = metadata.roster().nodes(configured.into_iter());
        nodes
            .into_iter()
            .map(|(node, at)| (node.0, at.to_owned()))
            .collect()
    }

    #[test]
    fn nodes_that_join_come_to_those_that_are_configured() {
        let mut metadata = Metadata::new(Defaults::default());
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
    fn a_node_that_was_forgotten_comes_back_only_when_an_operator_says_so() {
        let mut metadata = Metadata::new(Defaults::default());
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
        let mut metadata = Metadata::new(Defaults::default());
        let mut after = |change| {
            metadata.apply(&change).unwrap();
            [3, 4].map(|node| metadata.roster().may_take_in(1, NodeId(node)))
        };
        let set = |is_wanted| MetadataChange::SetMember {
            group: 1,
            node: NodeId(3),
            is_wanted,
        };
        assert_eq!(after(set(false)), [false, false]);
        assert_eq!(after(join(4, "d:1", false)), [false, true]);
        assert_eq!(after(set(true)), [true, true]);
    }

    #[test]
    fn what_was_decided_about_nodes_is_stored() {
        let mut metadata = Metadata::new(Defaults::default());
        metadata.apply(&join(4, "d:1", false)).unwrap();
        metadata.apply(&forget(2)).unwrap();
        let restored = Metadata::restore(metadata.snapshot()).unwrap();
        assert_eq!(restored.roster(), metadata.roster());
    }
}
