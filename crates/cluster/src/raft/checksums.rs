//! Verifies the checksum that a batch has carried since it was built.
//!
//! A node takes no damaged batch from another, which then sends it again. If the sender's own copy is
//! the damaged one, that would never end. So a node verifies what it is sending while the group makes
//! no progress, and stops if its memory has changed it.

use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;

use super::append_stream::WINDOW_BYTES;
use super::shared::GroupState;
use super::types::Entry;
use crate::group::NodeId;
use crate::machine::{FatalError, SnapshotMachine, StateMachine};

/// How long a group or a request makes no progress before its batches are verified.
pub(super) const STALL_TIME: Duration = Duration::from_secs(2);

pub(super) fn batch_of(entry: &Entry) -> Option<&Bytes> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(&command.payload),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

fn is_damaged<M: StateMachine>(batch: &[u8]) -> bool {
    M::checksum(batch).is_some_and(|expected| storage::crc32c(batch) != expected)
}

impl<M: SnapshotMachine> GroupState<M> {
    /// Returns whether a batch from another node is damaged, and logs that.
    pub(super) fn has_arrived_damaged(&self, from: NodeId, batch: &[u8]) -> bool {
        let is_damaged = is_damaged::<M>(batch);
        if is_damaged {
            tracing::error!(stream = %self.replica.stream, node = from.0, "refused a damaged batch from another node; check the memory of both machines");
        }
        is_damaged
    }

    /// Verifies the oldest request if it is stalled, and a leader's next entries if nothing was applied
    /// since `applied_before`.
    pub(super) fn verify_stalled_batches(&self, applied_before: u64) {
        let open = self.requests.lock();
        let oldest = open
            .all
            .values()
            .next()
            .filter(|own| own.submitted_at.elapsed() >= STALL_TIME);
        let mut batches = Vec::from_iter(oldest.map(|own| own.batch.payload.clone()));
        drop(open);
        if self.replica.leading_term().is_some() && self.replica.applied_index() == applied_before {
            batches.extend(
                self.replica
                    .log
                    .read(applied_before.., WINDOW_BYTES)
                    .iter()
                    .filter_map(batch_of)
                    .cloned(),
            );
        }
        if batches.iter().any(|batch| is_damaged::<M>(batch)) {
            self.machine.fail(FatalError::Other(format!(
                "a batch of stream {} has changed in this node's memory; check the machine",
                self.replica.stream
            )));
        }
    }
}
