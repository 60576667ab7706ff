//! Replicates deterministic machines: a narrow trait for replica groups, the group of one, groups of
//! several members on openraft, and the links between their nodes.
//!
//! Knows logs, indexes and commands as bytes, and `storage`. Must not know AMQP, queues or exchanges.

mod commit;
mod disk;
mod group;
mod links;
mod machine;
mod raft;
mod solo;
mod staging;

pub use commit::{CommitShards, RunTurn, Tag};
pub use disk::JournalDisk;
pub use group::{
    AppliedObserver, Batch, GroupStatus, MemberChange, MemberError, NodeId, ProposeError,
    ReplicaGroup, Role,
};
pub use links::{
    Acquaintance, CallNumbers, IdentityError, LinkError, LinkSecurity, LinkStream, Links,
    NodeIdentity, Secret, Securing, Service, Skill, StoreIdentity, StoredIdentity, TcpOptions,
    TcpTransport, Transport, UniqueId, Unreachable,
};
pub use machine::{Abandoned, CommittedEntry, Scratch, SnapshotMachine, StateMachine};
#[cfg(any(test, fuzzing))]
pub use raft::fuzz;
pub use raft::{
    Beginning, DIVERGED, Founding, LogDisk, LogDone, LogFault, LogNotes, RaftGroup, RaftTimes,
    ReplayedLog, control_stream, single_member_state, voters_in_record, voters_in_state,
};
pub use solo::SoloGroup;
pub use staging::{
    BATCH_BYTES, BATCH_COMMANDS, BATCH_LARGE_BYTES, IN_FLIGHT_EAGER, IN_FLIGHT_FULL_MAX,
    IN_FLIGHT_LARGE, Staged, Staging,
};
