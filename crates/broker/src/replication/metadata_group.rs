//! Metadata changes in a cluster: how a member proposes them, and the state machine that applies
//! them.

use std::sync::{Arc, Weak};

use broker_core::metadata::{MetadataChange, MetadataOutcome};
use broker_core::{Refusal, UserName};
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, FatalError, StateMachine};

use storage::StorageError;

use super::Replication;
use crate::engine::metadata_machine::MetadataMachine;
use crate::format::ids::METADATA_STORE;
use crate::metadata::{ProposalWaiter, proposing_nodes};

impl Replication {
    /// Commits a change that the broker itself makes; see [`Replication::apply_as`].
    pub(crate) async fn apply(&self, change: &MetadataChange) -> Result<MetadataOutcome, Refusal> {
        self.apply_as(change, None).await
    }

    /// Checks and commits a change that `author` requested. When this returns, every node that
    /// holds a metadata lease has applied it.
    pub(crate) async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        self.engine.metadata.check_patterns(change).await?;
        let placed = self
            .engine
            .with_placement(change, |wanted| self.membership.groups_for(self, wanted));
        let (index, outcome) = self
            .engine
            .commit(placed.as_ref().unwrap_or(change), author)
            .await?;
        self.lease.wait_for_apply_barrier(self, index).await;
        self.membership.wait_for_group_size(self, &outcome).await;
        Ok(outcome)
    }
}

/// The state machine of the metadata group on a cluster member.
pub(crate) struct ReplicatedMetadata {
    local: MetadataMachine,
    replication: Weak<Replication>,
}

impl ReplicatedMetadata {
    pub(super) fn new(replication: &Replication) -> Self {
        Self {
            local: MetadataMachine::new(&replication.engine),
            replication: replication.weak_self.clone(),
        }
    }

    pub(super) fn replication(&self) -> Option<Arc<Replication>> {
        self.replication.upgrade()
    }
}

impl StateMachine for ReplicatedMetadata {
    type Context = ProposalWaiter;

    fn apply(&self, entry: CommittedEntry, waiting: Vec<ProposalWaiter>) -> Bytes {
        let Some(replication) = self.replication() else {
            return Bytes::new();
        };
        replication.context().activity.record();
        replication.engine.index_metadata_entry(&entry);
        // The checkpoint may be ahead of the log that is being replayed.
        if replication.engine.metadata.covers(entry.index) {
            return Bytes::new();
        }
        // A policy is matched against all queues, and any change may have to wait for a reader
        // that passes over them.
        let (engine, context) = (&replication.engine, replication.context());
        let reconfigures = context.over_all_queues(|| engine.apply_metadata_entry(&entry, waiting));
        replication
            .failover
            .end_deliveries_of_recovering_groups(&replication);
        let has_new_groups = replication
            .membership
            .adopt_group_count(&replication.engine);
        // After a start, a replicated log is replayed while the queues are running. Without a
        // checkpoint, a length limit or a TTL that was removed long ago would be applied to them
        // again. The number of groups must be known before the groups are opened.
        if (reconfigures || has_new_groups)
            && let Err(error) = context.over_all_queues(|| checkpoint_now(&replication))
        {
            context.fail(&error.to_string());
        }
        replication
            .lease
            .notify_applied(&replication, proposing_nodes(&entry.payload), &entry);
        Bytes::new()
    }

    fn is_wanted(&self, waiting: &[ProposalWaiter]) -> bool {
        self.replication().is_some_and(|own| {
            waiting
                .iter()
                .all(|waiter| own.engine.metadata.is_pending(waiter))
        })
    }

    fn fail(&self, why: FatalError) {
        self.local.fail(why);
    }

    fn abandon(&self, payload: Bytes, waiting: Vec<ProposalWaiter>, why: Abandoned) {
        self.local.abandon(payload, waiting, why);
    }
}

/// Writes a metadata checkpoint, and returns its index and its size.
pub(super) fn checkpoint_now(
    replication: &Replication,
) -> Result<Option<(u64, u64)>, StorageError> {
    // A failed node may not have completed a deletion, which the next start must apply again.
    if replication.context().failure.has_failed() {
        return Ok(None);
    }
    let mut blob = Vec::new();
    let Some(index) = replication.engine.metadata.checkpoint(&mut blob) else {
        return Ok(None);
    };
    let checkpoints = replication.context().storage.checkpoints();
    checkpoints.put(&[(METADATA_STORE, index, &blob)])?;
    Ok(Some((index, blob.len() as u64)))
}
