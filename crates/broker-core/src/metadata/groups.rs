//! Records how many replica groups a cluster has for its quorum queues and streams.
//!
//! The number only grows, in two steps. New groups are first *planned*, each with the one node that
//! may found it. They are *in use*, and get queues, once they have their members.

use serde::{Deserialize, Serialize};

use super::{GroupId, Metadata, NodeId};

/// The maximum number of replica groups for queues.
pub const GROUPS_MAX: u32 = 256;

/// A change of the number of replica groups. It does nothing if it is out of date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum GroupChange {
    /// Records the groups that the cluster was created with, unless a number is recorded.
    Record { count: u32 },
    /// Plans the groups up to `count`. Each one that has no founder, or a forgotten one, gets one of
    /// `nodes`.
    Plan { count: u32, nodes: Vec<NodeId> },
    /// Puts the planned groups up to `count` into use.
    Use { count: u32 },
}

/// The replica groups of a cluster. Their numbers start at 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaGroups {
    /// The number of groups in use; 0 until it is recorded.
    count: u32,
    /// The founder of each planned group, in order.
    founders: Vec<NodeId>,
}

impl ReplicaGroups {
    /// Returns the number of groups in use, or `None` until it is recorded.
    pub fn in_use(&self) -> Option<u32> {
        (self.count > 0).then_some(self.count)
    }

    /// Returns the number of groups that every node must run: those in use and the planned ones.
    pub fn required(&self) -> u32 {
        self.count + self.founders.len() as u32
    }

    /// Returns the number and the founder of each planned group.
    pub fn planned(&self) -> impl Iterator<Item = (GroupId, NodeId)> {
        (self.count + 1..)
            .map(GroupId)
            .zip(self.founders.iter().copied())
    }

    pub(super) fn is_unrecorded(&self) -> bool {
        self.count == 0
    }
}

impl Metadata {
    /// Returns the cluster's replica groups.
    pub fn replica_groups(&self) -> &ReplicaGroups {
        &self.replica_groups
    }

    pub(super) fn change_groups(&mut self, change: &GroupChange) {
        let groups = &mut self.replica_groups;
        match change {
            GroupChange::Record { count } => {
                if groups.is_unrecorded() {
                    groups.count = GROUPS_MAX.min(*count);
                }
            }
            GroupChange::Plan { count, nodes } => {
                if groups.is_unrecorded() {
                    return;
                }
                let planned = GROUPS_MAX.min(*count).saturating_sub(groups.count);
                for (index, node) in (0..planned as usize).zip(nodes.iter().cycle()) {
                    match groups.founders.get(index).copied() {
                        None => groups.founders.push(*node),
                        Some(founder) if self.membership.is_forgotten(founder) => {
                            groups.founders[index] = *node;
                        }
                        Some(_) => {}
                    }
                }
            }
            GroupChange::Use { count } => {
                let added = groups.required().min(*count).saturating_sub(groups.count);
                groups.founders.drain(..added as usize);
                groups.count += added;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterDefaults, MetadataChange};

    fn plan(count: u32, nodes: &[u64]) -> GroupChange {
        let nodes = nodes.iter().copied().map(NodeId).collect();
        GroupChange::Plan { count, nodes }
    }

    /// Applies a change, and returns the groups in use and the founders of the planned ones.
    fn after(metadata: &mut Metadata, step: GroupChange) -> (Option<u32>, Vec<u64>) {
        metadata
            .apply(&MetadataChange::ChangeGroups { step })
            .unwrap();
        let groups = metadata.replica_groups();
        let founders = groups.planned().map(|(_, node)| node.0);
        (groups.in_use(), founders.collect())
    }

    #[test]
    fn the_number_is_recorded_once_and_grows_only_by_planned_groups() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        let mut apply = |step| after(&mut metadata, step);
        assert_eq!(apply(plan(4, &[1])), (None, vec![]));
        assert_eq!(apply(GroupChange::Use { count: 4 }), (None, vec![]));
        assert_eq!(apply(GroupChange::Record { count: 2 }), (Some(2), vec![]));
        assert_eq!(apply(GroupChange::Record { count: 9 }), (Some(2), vec![]));
        assert_eq!(apply(plan(5, &[1, 2])), (Some(2), vec![1, 2, 1]));
        assert_eq!(apply(plan(1, &[3])), (Some(2), vec![1, 2, 1]));
        assert_eq!(apply(GroupChange::Use { count: 4 }), (Some(4), vec![1]));
        assert_eq!(apply(GroupChange::Use { count: 1 }), (Some(4), vec![1]));
        assert_eq!(apply(GroupChange::Use { count: 9 }), (Some(5), vec![]));
        apply(plan(u32::MAX, &[1]));
        assert_eq!(metadata.replica_groups().required(), GROUPS_MAX);
    }

    #[test]
    fn a_founder_is_stored_and_is_replaced_only_after_it_was_forgotten() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        after(&mut metadata, GroupChange::Record { count: 1 });
        after(&mut metadata, plan(3, &[1, 2]));
        let mut metadata = Metadata::restore(metadata.snapshot()).unwrap();
        assert_eq!(after(&mut metadata, plan(3, &[4])), (Some(1), vec![1, 2]));
        let forget = MetadataChange::ForgetNode { node: NodeId(2) };
        metadata.apply(&forget).unwrap();
        assert_eq!(after(&mut metadata, plan(3, &[4])), (Some(1), vec![1, 4]));
    }
}
