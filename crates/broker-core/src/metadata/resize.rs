//! Records the nodes that the cluster works towards, and how far it has come, so that any node can
//! continue. A node that the target omits is *leaving* until the resize ends.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::{GroupId, Metadata, NodeId};
use crate::refusal::Result;
use crate::target_nodes::TargetNodes;

/// How far a resize has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum ResizePhase {
    /// No resize is in progress.
    #[default]
    Idle,
    /// The next group is chosen once all nodes that stay are running.
    Planning,
    /// This group is getting these members.
    Moving {
        group: GroupId,
        members: BTreeSet<NodeId>,
    },
    /// All replicas are in place, and the leaving nodes have yet to be removed.
    Spread,
}

/// A step of a resize.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum ResizeStep {
    /// Sets the target, from the nodes' files if `is_stated`, and admits its nodes.
    Begin {
        target: TargetNodes,
        is_stated: bool,
    },
    /// Enters a phase.
    Enter { phase: ResizePhase },
    /// Forgets a leaving node, if [`Metadata::may_retire`] allows that.
    Retire { node: NodeId },
}

/// The latest resize.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resize {
    /// The number of steps so far. A step that was chosen at another revision has no effect.
    pub revision: u64,
    /// The nodes that the cluster should have.
    pub target: Option<TargetNodes>,
    /// The last target that came from the files. An operator's target holds until they change.
    pub stated: Option<TargetNodes>,
    /// How far it has come.
    pub phase: ResizePhase,
}

impl Resize {
    /// Returns whether a resize is in progress.
    pub fn is_active(&self) -> bool {
        self.phase != ResizePhase::Idle
    }

    /// Returns whether replicas may still have to move.
    pub fn is_spreading(&self) -> bool {
        self.is_active() && self.phase != ResizePhase::Spread
    }

    /// Returns whether a resize in progress omits this node.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.is_active() && self.target.as_ref().is_some_and(|own| !own.contains(node))
    }

    pub(super) fn is_moving(&self, number: GroupId) -> bool {
        matches!(self.phase, ResizePhase::Moving { group, .. } if group == number)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.revision == 0
    }
}

impl Metadata {
    /// Returns whether a node has handed over its replicas, and forgetting it deletes no queue and
    /// does not bar it from returning.
    pub fn may_retire(&self, node: NodeId) -> bool {
        let (resize, recovery) = (&self.membership.resize, self.group_recovery());
        resize.phase == ResizePhase::Spread
            && resize.is_leaving(node)
            && recovery.groups().is_empty()
            && recovery.lock_holder().is_none()
            && !self.queues().any(|record| record.is_hosted_on(node))
    }

    pub(super) fn take_resize_step(
        &mut self,
        revision: u64,
        step: &ResizeStep,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let resize = &mut self.membership.resize;
        if revision != resize.revision {
            return Ok(());
        }
        resize.revision += 1;
        match step {
            ResizeStep::Begin { target, is_stated } => {
                resize.target = Some(target.clone());
                if *is_stated {
                    resize.stated = Some(target.clone());
                }
                // A move stays recorded, because its group may have one member too many just now.
                if !resize.is_spreading() {
                    resize.phase = ResizePhase::Planning;
                }
                for (node, address) in target.addresses() {
                    if !self.membership.has_joined(node) && self.check_join(node, true).is_ok() {
                        self.join_node(node, address, true, events)?;
                    }
                }
            }
            ResizeStep::Enter { phase } => resize.phase.clone_from(phase),
            ResizeStep::Retire { node } => {
                if self.may_retire(*node) {
                    self.forget_node(*node, events);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterDefaults, MetadataChange};

    fn take(metadata: &mut Metadata, revision: u64, step: ResizeStep) {
        let logged = serde_json::to_string(&MetadataChange::Resize { revision, step }).unwrap();
        let change: MetadataChange = serde_json::from_str(&logged).unwrap();
        metadata.apply(&change).unwrap();
    }

    fn begin(nodes: &str) -> ResizeStep {
        ResizeStep::Begin {
            target: nodes.parse().unwrap(),
            is_stated: true,
        }
    }

    #[test]
    fn a_node_is_retired_only_after_the_moves_and_a_later_target_readmits_it() {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        let (node, phase) = (NodeId(2), ResizePhase::Spread);
        take(&mut metadata, 0, begin("1@a:1"));
        assert!(!metadata.membership().may_auto_add(GroupId(1), node));
        take(&mut metadata, 1, ResizeStep::Retire { node });
        take(&mut metadata, 2, ResizeStep::Enter { phase });
        take(&mut metadata, 1, ResizeStep::Retire { node });
        assert!(
            !metadata.membership().is_forgotten(node),
            "an early or late step was taken"
        );
        take(&mut metadata, 3, ResizeStep::Retire { node });
        assert!(metadata.membership().is_forgotten(node));
        take(&mut metadata, 4, begin("1@a:1,2@b:1"));
        assert!(metadata.membership().has_joined(node));
        assert!(metadata.membership().may_auto_add(GroupId(1), node));
    }
}
