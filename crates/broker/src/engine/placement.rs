//! Where a new queue will live: the node of a classic one, the replica group of a quorum one. Whoever declares a queue
//! leaves that open, and the node that is asked fills it in.
//!
//! Must not know who declares, nor how groups get their members.

use broker_core::metadata::{MetadataChange, NodeId, QueueDeclaration};

use super::Engine;

impl Engine {
    /// The declaration with its place; `None` for other changes.
    ///
    /// `groups_for` returns the number of groups to spread over, and the group if one is chosen.
    pub(crate) fn placed(
        &self,
        change: &MetadataChange,
        groups_for: impl FnOnce(&QueueDeclaration) -> (u32, Option<u32>),
    ) -> Option<MetadataChange> {
        let MetadataChange::DeclareQueue(wanted) = change else {
            return None;
        };
        let (groups, group) = groups_for(wanted);
        let is_homeless = wanted.node == NodeId::default();
        Some(MetadataChange::DeclareQueue(QueueDeclaration {
            node: match is_homeless {
                true => self.core_node(),
                false => wanted.node,
            },
            groups,
            group,
            ..wanted.clone()
        }))
    }
}
