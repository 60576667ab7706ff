//! Where a new queue will live: the node of a classic one, the replica group of a quorum one. Whoever declares a queue
//! leaves that open, and the node that is asked fills it in.
//!
//! Must not know who declares, nor how groups get their members.

use broker_core::metadata::{MetadataChange, NodeId, QueueDeclaration};

use super::Node;

impl Node {
    /// The declaration with its place; `None` for other changes.
    pub(crate) fn placed(&self, change: &MetadataChange) -> Option<MetadataChange> {
        let MetadataChange::DeclareQueue(wanted) = change else {
            return None;
        };
        let (groups, group) = match &self.replication {
            Some(replication) => replication.groups_for(self, wanted),
            // Groups spread the work of leading over nodes. Without others they would only cost a copy of a message for
            // each group that it is routed to.
            None => (1, wanted.group),
        };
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
