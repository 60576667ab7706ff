//! The interface of a replica group, which is the same for any number of members.
//!
//! `SoloGroup` implements it for a standalone node, and `RaftGroup` with openraft. In the latter,
//! the log store appends to the journal and completes openraft's callback after the sync, and
//! openraft's state machine calls `StateMachine::apply`.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use thiserror::Error;

pub use node_id::NodeId;

/// A batch of commands that is proposed as one entry, with the proposer's contexts.
#[derive(Debug)]
pub struct Batch<C> {
    /// The commands.
    pub payload: Bytes,
    /// One context for each command whose result is awaited, in order.
    pub contexts: Vec<C>,
    /// Whether any command must survive a restart. If not, the batch keeps its position among the
    /// entries but need not be written to disk.
    pub logged: bool,
}

/// Why a batch was not proposed. Every variant returns the batch.
#[derive(Debug, Error)]
pub enum ProposeError<C> {
    /// Another node is the leader, or there is none.
    #[error("this node is not the leader of the replica group (leader: {leader:?})")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
        /// The batch.
        batch: Batch<C>,
    },
    /// The batch exceeds the maximum size of a journal record.
    #[error("a batch of {bytes} bytes exceeds the maximum of {bytes_max}")]
    TooLarge {
        /// Bytes of the payload.
        bytes: u64,
        /// `storage::Options::record_bytes_max`.
        bytes_max: u64,
        /// The batch.
        batch: Batch<C>,
    },
    /// The journal failed or is shut down.
    #[error("the replica group no longer accepts entries: {why}")]
    Stopped {
        /// The reason.
        why: Arc<str>,
        /// The batch.
        batch: Batch<C>,
    },
}

impl<C> ProposeError<C> {
    /// Returns the batch that was refused.
    pub fn into_batch(self) -> Batch<C> {
        match self {
            Self::NotLeader { batch, .. }
            | Self::TooLarge { batch, .. }
            | Self::Stopped { batch, .. } => batch,
        }
    }
}

/// The role of this node in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Proposes and applies entries.
    Leader,
    /// Applies what the leader committed.
    Follower,
    /// This node knows of no leader.
    Leaderless,
}

/// The state of a group, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// This node's role.
    pub role: Role,
    /// The leader, if it is known.
    pub leader: Option<NodeId>,
    /// The current term; 0 in a group without elections.
    pub term: u64,
    /// Whether this node votes. A node that lost its disk does not until it has caught up.
    pub votes: bool,
    /// All members.
    pub members: Vec<NodeId>,
    /// Index of the last entry of the log.
    pub last_index: u64,
    /// Index of the last entry applied here.
    pub applied_index: u64,
}

/// With fewer entries in flight, a batch of any size is proposed. A limit of one would leave the
/// journal idle between a sync and the next proposal.
pub const IN_FLIGHT_EAGER: usize = 4;

/// A membership change. Only one can be in progress at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member; it counts for the majority once it has caught up.
    Add(NodeId),
    /// Removes a member.
    Remove(NodeId),
}

/// Why a membership change or a leadership transfer was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MemberError {
    /// The node is already a member.
    #[error("node {} is already a member", .0.0)]
    AlreadyMember(NodeId),
    /// The node is not a member, so it can neither be removed nor become the leader.
    #[error("node {} is not a member", .0.0)]
    NotAMember(NodeId),
    /// A group without members would lose its state.
    #[error("node {} is the last member", .0.0)]
    LastMember(NodeId),
    /// This group runs without links to other nodes.
    #[error("the group is not replicated: node {} cannot be added", .0.0)]
    NotReplicated(NodeId),
}

/// Is notified after each applied entry, on the thread that applied it and without any lock held.
pub trait AppliedObserver: Send + Sync {
    /// The entry at `index` was applied or abandoned, so it is no longer in flight.
    fn applied(&self, index: u64);
}

/// A replica group, as its proposers use it. All calls return at once. The results of proposals go
/// to the state machine, and changes of membership and leader appear in `status`.
pub trait ReplicaGroup<C>: Send + Sync {
    /// Proposes the batch as the next entry of the log. Batches are applied in the order of these
    /// calls.
    fn propose(&self, batch: Batch<C>) -> Result<u64, ProposeError<C>>;
    /// Returns the number of entries that were proposed here and are not applied yet.
    fn in_flight(&self) -> usize;
    /// Returns how many entries in flight keep the group busy. Beyond that, small batches wait and
    /// grow.
    fn in_flight_when_busy(&self) -> usize {
        IN_FLIGHT_EAGER
    }
    /// Returns whether the node's journal is keeping up. If not, publishers should be blocked.
    fn has_capacity(&self) -> bool;
    /// Returns the state of the group.
    fn status(&self) -> GroupStatus;
    /// Index of the last entry that this node knows to be committed. The default suits groups that
    /// apply an entry in the step that commits it.
    fn commit_index(&self) -> u64 {
        self.status().applied_index
    }
    /// Returns whether this node leads the group, or has applied all that was
    /// committed when it first heard from a leader. A non-member has not.
    fn has_caught_up(&self) -> bool {
        true
    }
    /// Returns whether this node leads the group and knows that the member lacks committed entries,
    /// or could not take over for another reason.
    fn is_lagging(&self, _member: NodeId) -> bool {
        false
    }
    /// Starts a membership change.
    fn change_members(&self, change: MemberChange) -> Result<(), MemberError>;
    /// Starts a leadership transfer to a member. Succeeds at once if that member is already the
    /// leader.
    fn transfer_leader(&self, to: NodeId) -> Result<(), MemberError>;
    /// Sets the observer that is notified after each applied entry, replacing any earlier one.
    fn set_observer(&self, observer: Weak<dyn AppliedObserver>);
}
