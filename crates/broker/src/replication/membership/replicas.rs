//! Asks the members of a replica group for the state of their copy of a queue.

use cluster::NodeId;

use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::protocol::{Answer, Call, Wire};

/// What a member says about its copy of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyView {
    /// The term that it knows.
    pub term: u64,
    /// The last entry of its log.
    pub last_index: u64,
    /// The last entry that it knows to be committed. Release 0.1.0 reports its applied index instead.
    pub commit_index: u64,
    /// The last entry that it has applied.
    pub applied_index: u64,
    /// The last entry whose effects are in its saved state.
    pub saved_index: u64,
    /// Messages that it holds of the queue.
    pub messages: u64,
    /// Whether it takes part in elections.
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

    /// Asks another node to even out the leaders.
    pub(crate) fn ask_to_rebalance(&self, node: NodeId) {
        // One that is away leads nothing.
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
