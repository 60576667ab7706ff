//! Applies a change of policy files on the condition that the queues which it prunes are still empty.
//!
//! A plan needs no consent to delete an empty queue, but a message can arrive after the count. So the
//! queues are first sealed (`session::seal`), and are then counted again.

use broker_core::metadata::{FileChanges, MetadataChange, MetadataOutcome, QueueId};
use broker_core::{Refusal, UserName};

use crate::broker::Broker;

impl Broker {
    /// Applies changes that delete these queues. If one of them has a message or cannot be counted,
    /// nothing changes and the outcome has no events.
    ///
    /// # Errors
    /// The rules refuse a change, or the node has failed.
    pub async fn apply_files_if_empty(
        &self,
        mut changes: FileChanges,
        queues: &[QueueId],
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        let apply = async |round| {
            changes.deletion_round = Some(round);
            self.apply_as(&MetadataChange::ApplyFiles(changes), author)
                .await
        };
        Ok(self
            .node()
            .with_seal(queues, apply)
            .await?
            .unwrap_or_default())
    }
}
