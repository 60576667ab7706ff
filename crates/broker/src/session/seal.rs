//! Deletes queues, streams and delayed exchanges on the condition that they are empty.
//!
//! A message can arrive just after a count. So such a deletion begins with a *seal*, a change of the metadata
//! after which no node confirms a message for these queues, whichever node leads them. They are then counted
//! again. The deletion names the round of the seal, and does nothing if that has ended first.
//!
//! The seal is in the metadata because one change can delete queues of several replica groups, all or none,
//! and because a transient delayed exchange has no log of its own.

use broker_core::Refusal;
use broker_core::metadata::{EpochChange, MetadataChange, QueueId};

use super::node::Node;

const END_OF_ROUND: MetadataChange = MetadataChange::ChangeEpochs {
    step: EpochChange::NextDeletionRound,
};

/// Ends the round if a deletion is cancelled.
struct OpenSeal<'a>(Option<&'a Node>);

impl Drop for OpenSeal<'_> {
    fn drop(&mut self) {
        if let Some(node) = self.0 {
            drop(node.engine.propose(&END_OF_ROUND));
        }
    }
}

impl Node {
    /// Calls `delete` with a round, if these queues are empty and stay so during it. Otherwise returns `None`.
    pub(crate) async fn with_seal<T>(
        &self,
        queues: &[QueueId],
        delete: impl AsyncFnOnce(u64) -> Result<T, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        // A queue that is in use must not refuse its publishers even for a moment.
        if !self.are_empty(queues).await {
            return Ok(None);
        }
        let round = self.engine.metadata.read().deletion_round();
        let mut open = OpenSeal(Some(self));
        self.apply(&MetadataChange::SealQueues {
            queues: queues.to_vec(),
            round,
        })
        .await?;
        let deleted = if self.are_empty(queues).await {
            Some(delete(round).await?)
        } else {
            None
        };
        if self.apply(&END_OF_ROUND).await.is_ok() {
            open.0 = None;
        }
        Ok(deleted)
    }

    /// Unlike `if-empty` of a classic queue, this counts unacknowledged messages and dead letters too.
    async fn are_empty(&self, queues: &[QueueId]) -> bool {
        let counts = self.current_queue_counts(queues).await;
        queues
            .iter()
            .all(|id| counts.get(id).is_some_and(|own| own.messages() == 0))
    }
}
