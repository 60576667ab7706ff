//! Places a new queue: chooses the home node of a classic queue and the replica group of a quorum
//! queue.
//!
//! A declaration leaves both open. The node that receives it fills them in before it proposes the
//! change.

use broker_core::metadata::{MetadataChange, NodeId, QueueDeclaration};

use super::Engine;

impl Engine {
    /// Returns a queue declaration with its placement filled in, or `None` for any other change.
    ///
    /// `groups_for` returns the number of groups to spread queues over, and the group if one is
    /// chosen.
    pub(crate) fn with_placement(
        &self,
        change: &MetadataChange,
        groups_for: impl FnOnce(&QueueDeclaration) -> (u32, Option<u32>),
    ) -> Option<MetadataChange> {
        let (wanted, variant): (_, fn(_) -> _) = match change {
            MetadataChange::DeclareQueue(wanted) => (wanted, MetadataChange::DeclareQueue),
            MetadataChange::CreateDefaultDeadLetterQueue(wanted) => {
                (wanted, MetadataChange::CreateDefaultDeadLetterQueue)
            }
            _ => return None,
        };
        let (groups, group) = groups_for(wanted);
        let is_homeless = wanted.node == NodeId::default();
        Some(variant(QueueDeclaration {
            node: if is_homeless {
                self.node_id()
            } else {
                wanted.node
            },
            groups,
            group,
            ..wanted.clone()
        }))
    }
}
