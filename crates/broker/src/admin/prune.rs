//! Applies a change of policy files on the condition that the queues which it prunes are still empty.
//!
//! A plan needs no consent to delete an empty queue, but a message can arrive after the count. So the
//! queues first stop confirming, as for a deletion with `if-empty`, and are then counted again.

use broker_core::metadata::{FileChanges, MetadataChange, MetadataOutcome, QueueId};
use broker_core::{Refusal, UserName};
use futures::future::join_all;

use crate::broker::Broker;

/// The number of queues whose leaders are called at once.
const CONCURRENT_CALLS_MAX: usize = 256;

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
        changes.deletion_round = Some(self.metadata().deletion_round());
        let mut closed: Vec<QueueId> = Vec::new();
        for part in queues.chunks(CONCURRENT_CALLS_MAX) {
            let calls = Vec::from_iter(part.iter().map(|id| self.close_if_empty(*id)));
            let results = join_all(calls).await;
            closed.extend(results.iter().flatten());
            if results.contains(&None) {
                break;
            }
        }
        let outcome = if closed.len() == queues.len() && self.are_empty(queues).await {
            self.apply_as(&MetadataChange::ApplyFiles(changes), author)
                .await
        } else {
            Ok(MetadataOutcome::default())
        };
        let is_applied = outcome.as_ref().is_ok_and(|own| !own.events.is_empty());
        if !is_applied {
            let node = self.node();
            for queue in closed.into_iter().filter_map(|id| node.context().queue(id)) {
                node.cancel_deletion(&queue);
            }
        }
        outcome
    }

    /// Makes a queue without waiting messages refuse publishes, and then returns its id.
    async fn close_if_empty(&self, id: QueueId) -> Option<QueueId> {
        let queue = self.node().context().queue(id)?;
        let counts = self.node().prepare_deletion(&queue, false, true).await;
        matches!(counts, Ok(Some((0, _)))).then_some(id)
    }

    /// Unlike `if-empty`, this counts unacknowledged messages and dead letters too.
    async fn are_empty(&self, queues: &[QueueId]) -> bool {
        let counts = self.current_queue_counts(queues).await;
        queues
            .iter()
            .all(|id| counts.get(id).is_some_and(|own| own.messages() == 0))
    }
}
