//! The type configuration for openraft, and the types of commands and snapshots.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::spool::Spool;
use crate::group::NodeId;

openraft::declare_raft_types!(
    /// The types that openraft is instantiated with.
    pub(crate) TypeConfig:
        D = Command,
        R = (),
        NodeId = u64,
        Node = openraft::EmptyNode,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = SnapshotContent,
        Responder = openraft::impls::OneshotResponder<TypeConfig>,
        AsyncRuntime = openraft::TokioRuntime,
);

pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type LeaderId = openraft::CommittedLeaderId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, openraft::EmptyNode>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::EmptyNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Raft = openraft::Raft<TypeConfig>;

/// One batch of commands.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) payload: Bytes,
    /// The `PendingProposal`, which exists only on the leader that accepted the batch. If the last
    /// copy is dropped before the entry is applied, the proposal is refused.
    pub(crate) proposal: Option<Arc<dyn Any + Send + Sync>>,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Command")
            .field("bytes", &self.payload.len())
            .finish_non_exhaustive()
    }
}

/// The data of a snapshot, for a member whose log is too far behind.
pub(crate) enum SnapshotContent {
    /// Outgoing: it is read from the state machine when it is sent.
    Live(Arc<dyn SnapshotSource>),
    /// Incoming: it has been received completely.
    Received(Spool),
}

/// A state machine from which a snapshot can be read.
pub(crate) trait SnapshotSource: Send + Sync {
    /// Passes the state for `receiver` to `chunk` in pieces, until `chunk` returns false.
    fn read(&self, receiver: NodeId, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, String>;
}
