//! Replication of deterministic state machines.
//!
//! A *replica group* orders *batches* of commands in a log and applies them to a [`StateMachine`]
//! on each of its *members*. One batch is one log *entry*. A *context* is a value that the proposer
//! attaches to a command and gets back when the command is applied, for example to send a confirm.
//!
//! - [`Staging`] collects commands into batches and proposes them to a [`ReplicaGroup`].
//! - [`SoloGroup`] is the group of a standalone node: an entry is committed once the journal has
//!   synced it.
//! - [`RaftGroup`] is a group that is replicated with openraft. It writes its log through
//!   [`JournalDisk`].
//! - [`CommitShards`] runs the threads that process records once they are durable.
//! - [`CommitDelay`] lets the proposers of a standalone node share the syncs of a slow disk.
//! - [`Links`] carries frames between nodes over a [`Transport`], such as [`TcpTransport`].
//!
//! Commands are opaque bytes here. This crate must not depend on AMQP, queues or exchanges.

mod commit;
mod commit_delay;
mod countdown;
mod disk;
mod format_error;
mod group;
mod links;
mod machine;
mod raft;
mod solo;
mod staging;

pub use commit::{CommitShards, RunTurn, Tag};
pub use commit_delay::CommitDelay;
pub use disk::JournalDisk;
pub use format_error::FormatError;
pub use group::{
    AppliedObserver, Batch, GroupStatus, IN_FLIGHT_EAGER, MemberChange, MemberError, NodeId,
    ProposeError, ReplicaGroup, Role,
};
pub use links::checksum::{PREFIX_BYTES, frame_prefix};
pub use links::{
    ADDRESS_BYTES_MAX, CallIds, IdentityError, LinkError, LinkSecurity, LinkStream, Links, Network,
    NetworkFuture, NodeIdentity, PIECE_BYTES, PeerStatus, Secret, Securing, Service, SessionEnd,
    Starts, StoreIdentity, StoredIdentity, StoredStarts, TcpNetwork, TcpOptions, TcpTransport,
    TickGrid, Transport, UniqueId, Unreachable,
};
pub use machine::{
    Abandoned, CommittedEntry, FatalError, RequestId, Scratch, SnapshotMachine, StateMachine,
};
#[cfg(any(test, fuzzing))]
pub use raft::fuzz;
pub use raft::{
    EntryCopy, LastStop, LogHistory, LogPosition, LogReport, LogReports, SalvagedLog, SpareEntries,
};
pub use raft::{
    InitialMemberFlag, InspectedFrame, LogDisk, LogDone, LogError, LogObserver, RaftGroup,
    RaftTimeouts, ReplayedLog, STALE_MESSAGE_TIME_MAX, StartMode, Survey, SurveyResult,
    control_stream, single_member_state, voters_in_record, voters_in_state,
};
pub use solo::SoloGroup;
pub use staging::{
    BATCH_BYTES, BATCH_COMMANDS, BATCH_LARGE_BYTES, IN_FLIGHT_FULL_MAX, IN_FLIGHT_LARGE, Staging,
    StagingGuard,
};
