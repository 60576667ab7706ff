//! Queries the members of a replica group for the status of their replica of a queue.

use cluster::NodeId;

use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::protocol::{Answer, Call, Wire};

/// The status of one member's replica of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyView {
    /// The member's current Raft term.
    pub term: u64,
    /// The index of the last entry in its log.
    pub last_index: u64,
    /// The index of the last entry that it knows to be committed. Release 0.1.0 reports its applied
    /// index instead.
    pub commit_index: u64,
    /// The index of the last entry that it has applied.
    pub applied_index: u64,
    /// The index of the last entry that its checkpoint of the queue covers.
    pub saved_index: u64,
    /// The number of messages in its replica.
    pub messages: u64,
    /// Whether it votes in elections.
    pub votes: bool,
}

impl Replication {
    pub(in crate::replication) fn copy_of(&self, queue: &Queue) -> Option<CopyView> {
        let group = queue.lane.group()?;
        let status = self.groups.status(group)?;
        Some(CopyView {
            term: status.term,
            last_index: status.last_index,
            commit_index: self.groups.commit_index(group)?.min(status.last_index),
            applied_index: status.applied_index,
            saved_index: self
                .storage
                .checkpoints()
                .covered(queue.store())
                .unwrap_or(0),
            messages: queue.counts().messages(),
            votes: status.votes,
        })
    }

    /// Asks another node to rebalance the groups that it leads.
    pub(crate) fn ask_to_rebalance(&self, node: NodeId) {
        // A failed send can be ignored, because a node that is down leads nothing.
        let _ = self.say(node, &Wire::Rebalance);
    }

    pub(crate) async fn copy_at(&self, node: NodeId, queue: &Queue) -> Option<CopyView> {
        if node == self.me() {
            return self.copy_of(queue);
        }
        match self.ask(node, queue.id, Call::Copy).await {
            Some(Answer::ExtendedCopy {
                term,
                last_index,
                commit_index,
                applied_index,
                saved_index,
                messages,
                votes,
            }) => Some(CopyView {
                term,
                last_index,
                commit_index,
                applied_index,
                saved_index,
                messages,
                votes,
            }),
            Some(Answer::Copy {
                term,
                last_index,
                applied_index,
                saved_index,
                messages,
                votes,
            }) => Some(CopyView {
                term,
                last_index,
                commit_index: applied_index,
                applied_index,
                saved_index,
                messages,
                votes,
            }),
            _ => None,
        }
    }
}
