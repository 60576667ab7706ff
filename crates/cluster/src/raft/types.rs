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
        Responder<T> = openraft::impls::OneshotResponder<Self, T>,
);

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, openraft::EmptyNode>;
pub(crate) type Payload = openraft::EntryPayload<Command, Membership>;
pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotContent>;
pub(super) type Append = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(super) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(super) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(super) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(super) type CallError = openraft::errors::RPCError<TypeConfig>;
/// After this error, openraft pauses before it calls the member again.
pub(super) type NotReachable = openraft::errors::Unreachable<TypeConfig>;
pub(super) type Raft = openraft::Raft<TypeConfig, super::adapter::Adapter>;

/// The id of a node that does not exist. A vote for it outvotes every candidate of the same term.
pub(super) const NOBODY: u64 = u64::MAX;

pub(super) fn leader_id(term: u64, node_id: u64) -> LeaderId {
    LeaderId { term, node_id }
}

/// Returns a request without entries. A member that has another entry at the index of `prev_log_id`
/// truncates its log from there.
pub(super) fn empty_append(
    vote: Vote,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
) -> Append {
    Append {
        vote,
        prev_log_id,
        entries: Vec::new(),
        leader_commit,
    }
}

/// Returns the last entry that a request shows the leader to have.
pub(super) fn last_of(request: &Append) -> Option<LogId> {
    let last = request.entries.last();
    last.map(|entry| entry.log_id).or(request.prev_log_id)
}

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

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.payload.len())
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
