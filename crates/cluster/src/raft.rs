//! Replica groups of several members: openraft behind the door of `group`.
//!
//! Knows openraft, the log on our journal and the links to other members; not what a batch means.
//! Nothing of openraft is seen outside of this module.

mod adapter;
mod bootstrap;
mod control;
mod conversion;
mod divergence;
mod election;
mod followers;
mod force_new_cluster;
mod former_leaders;
mod forwarding;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod group;
mod inbound;
mod inflight_append;
mod log;
mod membership;
mod network;
mod non_member;
mod options;
mod pending;
mod replay;
mod shared;
mod snapshot_receive;
mod tasks;
mod transfer;
mod types;
mod validation;

pub use self::bootstrap::Founding;
pub use control::{voters_in_record, voters_in_state};
pub use conversion::single_member_state;
pub use divergence::DIVERGED;
pub use group::RaftGroup;
pub use log::{LogDisk, LogDone, LogNotes, control_stream};
pub use options::{Beginning, RaftTimes};
pub use replay::{LogFault, ReplayedLog};
