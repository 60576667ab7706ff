//! The traits of a replicated state machine. The encoding of the commands in an entry is up to the
//! implementation.

use std::io;
use std::time::Instant;

use bytes::Bytes;
use storage::{LogStreamId, Position};

use crate::group::NodeId;

/// Why a node has stopped working. The variant decides the exit code and the advice, and its text
/// gives the details.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FatalError {
    /// The leader lacks an entry of this node that is, or may be, committed.
    #[error("the cluster's history has diverged: node {} leads stream {stream} without entries that this node has stored", leader.0)]
    Diverged {
        /// The stream of the replica group.
        stream: LogStreamId,
        /// Its leader.
        leader: NodeId,
    },
    /// The node runs fewer replica groups than its cluster.
    #[error("`quorum.groups` differs within the cluster: {0}")]
    GroupsDiffer(String),
    /// Any other failure, usually of the storage.
    #[error("{0}")]
    Other(String),
}

/// A committed entry. Every member has the same bytes at its index, and that never changes.
#[derive(Debug, Clone)]
pub struct CommittedEntry {
    /// Its index; strictly increasing, with gaps after a restart.
    pub index: u64,
    /// One batch of commands, as it was proposed.
    pub payload: Bytes,
    /// The position of the payload in this node's journal; `None` if no command of the batch was
    /// logged.
    pub at: Option<Position>,
    /// Whether this node is the leader and appended the entry, for itself or for another node. A
    /// follower's state machine only records what the leader's decided.
    pub leading: bool,
    /// Whether another node forwarded the entry to this one. If it refers to earlier entries, a
    /// former leader made that decision, and this leader does not know of it yet.
    pub forwarded: bool,
}

/// Identifies a batch, so that it is committed once however often its node sends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    /// The node that has proposed it.
    pub node: NodeId,
    /// Differs each time that the node opens the group.
    pub epoch: u64,
    /// Increases by one with each batch.
    pub sequence: u64,
}

/// Why a batch's contexts are returned without the batch being applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Abandoned {
    /// The journal failed and the node is stopping. Only a restart shows whether the entry
    /// survived.
    Poisoned,
    /// Another member became the leader. This node does not know whether the entry was committed.
    LeadershipLost,
    /// The group is being closed on this node.
    Closed,
}

/// A deterministic state machine: the same entries in the same order give the same state.
///
/// `apply` must not read a clock or use randomness; values that depend on them are part of the
/// entry. Whatever only the proposing node does, such as sending confirms, is driven by the
/// contexts.
pub trait StateMachine: Send + Sync + 'static {
    /// A value that the proposer attaches to a command and gets back. It never leaves its node.
    type Context: Send + 'static;

    /// Applies a committed entry. It is called on every member, once per entry, in log order and
    /// never concurrently. On the proposing node `contexts` holds the contexts of the batch's
    /// commands, in order; elsewhere it is empty.
    ///
    /// It is called without any lock held, on a commit thread or, if `can_apply_inline`, on the
    /// journal thread. It may stage and propose, but must not wait for its own group.
    ///
    /// If another node forwarded the batch, the result is sent to that node's `committed_remotely`.
    /// Otherwise it is dropped.
    fn apply(&self, entry: CommittedEntry, contexts: Vec<Self::Context>) -> Bytes;

    /// Returns whether applying an entry of a few kilobytes never blocks and is faster than waking
    /// a thread. If so, the journal thread may apply it, and writes nothing meanwhile.
    fn can_apply_inline(&self) -> bool {
        false
    }

    /// Called on a healthy leader that is asked to transfer its leadership. What it proposes before it calls
    /// `begin` is appended in its own term. From then on it has no quorum lease. Returns the result
    /// of `begin`.
    fn begin_transfer(&self, begin: impl FnOnce() -> bool) -> bool
    where
        Self: Sized,
    {
        begin()
    }

    /// Returns a batch that was proposed here and will not be applied with its contexts.
    fn abandon(&self, payload: Bytes, contexts: Vec<Self::Context>, why: Abandoned);

    /// Reports that a batch which was proposed here was committed by a leader on another node.
    /// `result` is the result of that leader's `apply`. The call may come before or after the entry
    /// is applied here.
    fn committed_remotely(&self, payload: Bytes, contexts: Vec<Self::Context>, result: Bytes) {
        let _ = (payload, contexts, result);
    }

    /// As `committed_remotely`, for a request whose result was lost with the leader that applied it.
    fn committed_without_result(
        &self,
        payload: Bytes,
        contexts: Vec<Self::Context>,
        _proposed_at: Instant,
    ) {
        self.abandon(payload, contexts, Abandoned::LeadershipLost);
    }

    /// Returns whether this node's batches get an id, so that a change of leader abandons none.
    /// `with_request_id` and `request_id` must then be implemented.
    fn has_request_ids(&self) -> bool {
        false
    }

    /// Adds an id to a batch. `term` is the term in which this node leads the group, or 0.
    fn with_request_id(payload: Bytes, _id: RequestId, _term: u64) -> Bytes {
        payload
    }

    /// Returns the entry that the leader of `term` appends for a batch with an id, which may be the
    /// batch itself. Its id and its checksum must stay valid. This must not propose.
    fn stamp(&self, payload: Bytes, _term: u64) -> Bytes {
        payload
    }

    /// Returns the id of a batch, if it has one.
    fn request_id(_payload: &[u8]) -> Option<RequestId> {
        None
    }

    /// Returns the CRC-32C that all bytes of a batch had when it was built, if the batch tells that.
    fn checksum(_payload: &[u8]) -> Option<u32> {
        None
    }

    /// Returns whether a batch without an id is still wanted. If not, it is abandoned instead of being
    /// passed to a leader. This must not propose.
    fn is_wanted(&self, _contexts: &[Self::Context]) -> bool {
        true
    }

    /// Returns whether all applied entries have taken effect. The state machine does not become the
    /// leader until then. It is asked again with each entry, and five times a second.
    fn is_ready_to_lead(&self) -> bool {
        true
    }

    /// Returns whether this member's state is complete. While it is not, the member starts no
    /// election, is no successor in a transfer, and hands over if it leads. It still votes and
    /// follows. This is asked for each request of a leader, so it must not block.
    fn is_intact(&self) -> bool {
        true
    }

    /// Called when this node becomes the leader and all entries of earlier terms are applied. Never
    /// called in a `SoloGroup`, which always leads.
    fn become_leader(&self) {}

    /// Called when this node stops being the leader. Its decisions that are not in the log are
    /// invalid.
    fn become_follower(&self) {}

    /// Called when the group has stopped on this node because of an error. Only a restart brings it
    /// back.
    fn fail(&self, _why: FatalError) {}

    /// Returns whether this node has failed, so that the result of `apply` says nothing about the entry.
    fn has_failed(&self) -> bool {
        false
    }

    /// Returns whether state from outside this log, which applying entries depends on, is out of
    /// date. Applying is then delayed for a limited time. Clients wait while a leader does that.
    fn awaits_dependencies(&self, _is_leader: bool) -> bool {
        false
    }
}

/// Temporary storage that is freed when it is dropped.
pub trait Scratch: io::Read + io::Write + io::Seek + Send + Sync {}

impl<T: io::Read + io::Write + io::Seek + Send + Sync> Scratch for T {}

/// A state machine that can be copied to a member whose log is too far behind. Only `RaftGroup`
/// requires this; a `SoloGroup` is restored from the checkpoints and segments of `storage`.
pub trait SnapshotMachine: StateMachine {
    /// The error of taking or installing a snapshot.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Passes the state after the last applied entry to `chunk`, in pieces of about 1 MiB, and
    /// returns that entry's index. `chunk` returns false when the receiver is gone.
    ///
    /// It runs concurrently with `apply`. The implementation holds its locks only for one slice at
    /// a time, and writes a state that is valid at the returned index.
    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, Self::Error>;

    /// As `snapshot`, for a known receiver, so that what it already has can be left out. It runs on
    /// a blocking thread of the runtime.
    fn snapshot_for(
        &self,
        _receiver: NodeId,
        chunk: &mut dyn FnMut(Bytes) -> bool,
    ) -> Result<u64, Self::Error> {
        self.snapshot(chunk)
    }

    /// Returns an index up to which the whole restored state has every entry. After a crash during
    /// the installation of a snapshot, it can be beyond the end of the log.
    fn restored_index(&self) -> u64 {
        0
    }

    /// Creates the storage for an incoming snapshot, or for the entries that follow an outgoing
    /// one. The default, in memory, suits only a small state.
    fn scratch(&self) -> io::Result<Box<dyn Scratch>> {
        Ok(Box::new(io::Cursor::new(Vec::new())))
    }

    /// Returns how many more bytes `scratch` can store on a disk without harming anything else.
    fn scratch_bytes_free(&self) -> u64 {
        0
    }

    /// Returns whether an incoming snapshot that has `spooled_bytes` may take `more_bytes` of scratch
    /// storage. If not, it is declined, and the sender tries again later.
    fn has_room_for_snapshot(&self, _spooled_bytes: u64, _more_bytes: u64) -> bool {
        true
    }

    /// Replaces the state with a snapshot as of `index`. If an error or a crash interrupts it, it
    /// must leave a state to which the log can still be applied.
    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> Result<(), Self::Error>;
}
