//! Receives snapshots. One may be larger than this member's memory, and a partial one is useless,
//! so each is spooled to scratch storage until it is complete.

use std::collections::HashMap;
use std::io;

use parking_lot::Mutex;

use super::sessions::CommittedRequests;
use super::spool::Spool;
use super::types::{SnapshotMeta, Vote};
use crate::group::NodeId;

/// The most snapshots that are received at once. Others are refused, and their senders retry.
const INCOMING_SNAPSHOTS_MAX: usize = 2;

/// The sender of a snapshot, and the id of its call.
type SnapshotKey = (NodeId, u64);

pub(super) struct ReceivedSnapshot {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) chunks: Spool,
    pub(super) requests: CommittedRequests,
}

/// The state of a snapshot when its end arrives.
pub(super) enum SnapshotEnd {
    /// It is complete. The caller installs it and then calls `IncomingSnapshots::installed`.
    Complete(Box<ReceivedSnapshot>),
    /// It is already being installed; the sender repeated the end.
    BeingInstalled,
    /// Chunks are missing, or another snapshot is being installed.
    Rejected,
}

#[derive(Default)]
pub(super) struct IncomingSnapshots(Mutex<ReceiveState>);

#[derive(Default)]
struct ReceiveState {
    receiving: HashMap<SnapshotKey, ReceivedSnapshot>,
    installing: Option<SnapshotKey>,
}

impl IncomingSnapshots {
    pub(super) fn begin(&self, key: SnapshotKey, snapshot: ReceivedSnapshot) {
        // A sender that starts again has abandoned its earlier snapshot.
        self.forget(key.0);
        let mut state = self.0.lock();
        if state.receiving.len() < INCOMING_SNAPSHOTS_MAX {
            state.receiving.insert(key, snapshot);
        }
    }

    pub(super) fn set_requests(&self, key: SnapshotKey, requests: CommittedRequests) {
        if let Some(snapshot) = self.0.lock().receiving.get_mut(&key) {
            snapshot.requests = requests;
        }
    }

    /// Stores the next chunk. A chunk out of sequence means that one was lost, and discards the
    /// snapshot. So does a write error.
    pub(super) fn chunk(&self, key: SnapshotKey, number: u64, chunk: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        if let Some(mut snapshot) = state.receiving.remove(&key)
            && snapshot.chunks.len() == number
        {
            snapshot.chunks.push(chunk)?;
            state.receiving.insert(key, snapshot);
        }
        Ok(())
    }

    pub(super) fn end(&self, key: SnapshotKey, chunks: u64) -> SnapshotEnd {
        let mut state = self.0.lock();
        match (state.receiving.remove(&key), state.installing) {
            (_, Some(own)) if own == key => SnapshotEnd::BeingInstalled,
            (Some(snapshot), None) if snapshot.chunks.len() == chunks => {
                state.installing = Some(key);
                SnapshotEnd::Complete(Box::new(snapshot))
            }
            _ => SnapshotEnd::Rejected,
        }
    }

    /// Records that the installation has ended, whether or not it succeeded.
    pub(super) fn installed(&self) {
        self.0.lock().installing = None;
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.0.lock().receiving.retain(|(from, _), _| *from != node);
    }
}
