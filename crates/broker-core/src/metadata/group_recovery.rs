//! Records the replica groups that may continue without their majority, which node is recovering
//! them, and the forgotten nodes that can never rejoin because of that.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::{GroupId, Metadata, NodeId};

/// A step in the recovery of replica groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum RecoveryStep {
    /// Forgets the node, and allows these groups to continue without their majority.
    Begin { node: NodeId, groups: Vec<GroupId> },
    /// Gives the node the lock, unless another node has it or no group is left.
    Lock { node: NodeId },
    /// Frees the lock if this node has it.
    Unlock { node: NodeId },
    /// Records that the group has a leader and a majority.
    Finish { group: GroupId },
}

/// The state of the recovery of replica groups. Their numbers start at 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupRecovery {
    groups: BTreeSet<GroupId>,
    lock_holder: Option<NodeId>,
    /// The nodes that were forgotten before or during a recovery. Their logs may belong to another
    /// history of a recovered group.
    barred: BTreeSet<NodeId>,
}

impl GroupRecovery {
    /// Returns the groups whose recovery has begun and not finished.
    pub fn groups(&self) -> &BTreeSet<GroupId> {
        &self.groups
    }

    /// Returns the one node that may make itself the only member of those groups.
    pub fn lock_holder(&self) -> Option<NodeId> {
        self.lock_holder
    }

    pub(super) fn is_barred(&self, node: NodeId) -> bool {
        self.barred.contains(&node)
    }

    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Bars the forgotten nodes if a recovery is in progress, and frees the lock of such a node.
    pub(super) fn bar(&mut self, forgotten: &BTreeSet<NodeId>) {
        if !self.groups.is_empty() || self.lock_holder.is_some() {
            self.barred.extend(forgotten);
        }
        self.lock_holder = self.lock_holder.filter(|node| !forgotten.contains(node));
    }
}

impl Metadata {
    /// Returns the state of the recovery of replica groups.
    pub fn group_recovery(&self) -> &GroupRecovery {
        &self.membership.recovery
    }

    pub(super) fn recover_groups(&mut self, step: &RecoveryStep, events: &mut Vec<MetadataEvent>) {
        let recovery = &mut self.membership.recovery;
        match step {
            RecoveryStep::Begin { node, groups } => {
                recovery.groups.extend(groups);
                self.forget_node(*node, events);
            }
            RecoveryStep::Lock { node } => {
                // While there are groups, every forgotten node is barred.
                let may_lock = !recovery.groups.is_empty() && !recovery.is_barred(*node);
                recovery.lock_holder = recovery.lock_holder.or(may_lock.then_some(*node));
            }
            RecoveryStep::Unlock { node } => {
                recovery.lock_holder = recovery.lock_holder.filter(|holder| holder != node);
            }
            RecoveryStep::Finish { group } => {
                recovery.groups.remove(group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterDefaults, MetadataChange};
    use crate::refusal::Refusal;

    fn take(metadata: &mut Metadata, step: RecoveryStep) -> Option<u64> {
        let change = MetadataChange::RecoverGroups { step };
        metadata.apply(&change).unwrap();
        metadata.group_recovery().lock_holder().map(|node| node.0)
    }

    fn forget(metadata: &mut Metadata, node: u64) {
        let node = NodeId(node);
        let change = MetadataChange::ForgetNode { node };
        metadata.apply(&change).unwrap();
    }

    /// Node 4 is forgotten, and then node 5 with the recovery of group 2.
    fn recovering() -> Metadata {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        forget(&mut metadata, 4);
        let (node, groups) = (NodeId(5), vec![GroupId(2)]);
        take(&mut metadata, RecoveryStep::Begin { node, groups });
        metadata
    }

    #[test]
    fn one_node_has_the_lock_until_it_frees_it_or_is_forgotten() {
        let lock = |node| RecoveryStep::Lock { node: NodeId(node) };
        let unlock = |node| RecoveryStep::Unlock { node: NodeId(node) };
        let mut metadata = recovering();
        assert_eq!(take(&mut metadata, lock(5)), None);
        assert_eq!(take(&mut metadata, lock(1)), Some(1));
        let mut metadata = Metadata::restore(metadata.snapshot()).unwrap();
        assert_eq!(take(&mut metadata, lock(2)), Some(1));
        assert_eq!(take(&mut metadata, unlock(2)), Some(1));
        assert_eq!(take(&mut metadata, unlock(1)), None);
        assert_eq!(take(&mut metadata, lock(2)), Some(2));
        forget(&mut metadata, 2);
        assert_eq!(take(&mut metadata, lock(3)), Some(3));
    }

    #[test]
    fn nodes_that_were_forgotten_before_a_recovery_ended_never_rejoin() {
        let mut metadata = recovering();
        forget(&mut metadata, 6);
        take(&mut metadata, RecoveryStep::Finish { group: GroupId(2) });
        forget(&mut metadata, 7);
        let join = |node| {
            metadata.check(&MetadataChange::JoinNode {
                node,
                address: "a:1".into(),
                recall: true,
            })
        };
        for node in [4, 5, 6].map(NodeId) {
            assert_eq!(join(node), Err(Refusal::NodeBarred { node }));
        }
        assert_eq!(join(NodeId(7)), Ok(()));
    }
}
