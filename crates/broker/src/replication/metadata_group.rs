//! Metadata changes in a cluster: how a member proposes them, and the state machine that applies
//! them.

use std::io;
use std::sync::{Arc, Weak};

use broker_core::metadata::{MetadataChange, MetadataOutcome};
use broker_core::{Refusal, UserName};
use bytes::Bytes;
use cluster::SnapshotMachine;
use cluster::{Abandoned, CommittedEntry, FatalError, StateMachine};

use super::Replication;
use super::metadata_compaction::checkpoint_now;
use super::snapshot::install::install_metadata;
use super::snapshot::send::SnapshotError;
use crate::engine::metadata_machine::MetadataMachine;
use crate::metadata::{ProposalWaiter, proposing_nodes};

impl Replication {
    /// Checks and commits a change that `author` requested. When this returns, every node that
    /// holds a metadata lease has applied it.
    pub(crate) async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        self.local.engine.metadata.check_patterns(change).await?;
        let placed = self.local.engine.with_placement(change, |wanted, planned| {
            self.membership.groups_for(wanted, planned)
        });
        let change = placed.as_ref().unwrap_or(change);
        let outcome = self.lease.commit_as(change, author).await?;
        self.membership.wait_for_group_size(&outcome).await;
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
            local: MetadataMachine::new(&replication.local.engine),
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
        replication.local.context().activity.record();
        replication.local.engine.index_metadata_entry(&entry);
        // The checkpoint may be ahead of the log that is being replayed.
        if replication.local.engine.metadata.covers(entry.index) {
            return Bytes::new();
        }
        // A policy is matched against all queues, and any change may have to wait for a reader
        // that passes over them.
        let (engine, context) = (&replication.local.engine, replication.local.context());
        let reconfigures = context.over_all_queues(|| engine.apply_metadata_entry(&entry, waiting));
        replication.failover.end_deliveries_of_recovering_groups();
        let has_new_groups = replication
            .membership
            .adopt_group_count(&replication.local.engine);
        // After a start, a replicated log is replayed while the queues are running. Without a
        // checkpoint, a length limit or a TTL that was removed long ago would be applied to them
        // again. The number of groups must be known before the groups are opened.
        if (reconfigures || has_new_groups)
            && let Err(error) = context.over_all_queues(|| checkpoint_now(&replication.local))
        {
            context.fail(&error.to_string());
        }
        replication
            .lease
            .notify_applied(proposing_nodes(&entry.payload), &entry);
        Bytes::new()
    }

    fn is_wanted(&self, waiting: &[ProposalWaiter]) -> bool {
        self.replication().is_some_and(|replication| {
            waiting
                .iter()
                .all(|waiter| replication.local.engine.metadata.is_pending(waiter))
        })
    }

    fn fail(&self, why: FatalError) {
        self.local.fail(why);
    }

    fn abandon(&self, payload: Bytes, waiting: Vec<ProposalWaiter>, why: Abandoned) {
        self.local.abandon(payload, waiting, why);
    }
}

impl SnapshotMachine for ReplicatedMetadata {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Stopping)?;
        let mut blob = Vec::new();
        let index = replication.local.engine.metadata.checkpoint(&mut blob);
        chunk(blob.into());
        index.ok_or(SnapshotError::Empty)
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> Result<(), SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Stopping)?;
        let blob = chunks.next().ok_or(SnapshotError::Empty)??;
        install_metadata(&replication.snapshots, index, &blob, || {
            replication.membership.refresh_nodes();
            replication
                .membership
                .adopt_group_count(&replication.local.engine);
            replication.failover.end_deliveries_of_recovering_groups();
        })
    }

    fn restored_index(&self) -> u64 {
        let replication = self.replication();
        replication.map_or(0, |replication| {
            replication.local.engine.metadata.applied_index()
        })
    }
}
