//! Replica groups with several members: [`RaftGroup`] implements `ReplicaGroup` with openraft. No
//! openraft type is visible outside this module.
//!
//! | Modules | Subject |
//! |---|---|
//! | `group`, `shared`, `tasks` | The handle, the shared state and the background tasks |
//! | `log`, `log_retention`, `control`, `replay` | The log in memory and in the journal, its purging and its recovery |
//! | `adapter` | Applying entries, and telling the state machine its role |
//! | `forwarding`, `pending`, `former_leaders` | Getting batches to the leader in order |
//! | `network`, `inbound`, `snapshot_receive` | Sending and receiving Raft messages |
//! | `types`, `encoding` | openraft's types, and their bytes in frames and control records |
//! | `election`, `followers`, `transfer` | Pre-vote, the leader lease and leadership transfer |
//! | `bootstrap`, `membership`, `non_member` | Members with an empty log, and changes of membership |
//! | `validation`, `divergence` | Protection against invalid messages and diverged histories |
//! | `force_new_cluster`, `conversion` | Making one node the only member |
//! | `survey`, `restart` | Finding that a running group has lost its majority, and continuing it |
//! | `workarounds` | The forged messages and early reports that openraft is given |
//!
//! openraft numbers entries from 0. State machines and the journal number them from 1, which is
//! called the *machine index*.

mod adapter;
mod announcement;
mod bootstrap;
mod control;
mod conversion;
mod divergence;
mod election;
mod encoding;
mod force_new_cluster;
mod former_leaders;
mod forwarding;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod group;
mod inbound;
mod latest;
mod lease;
mod log;
mod log_retention;
mod membership;
mod network;
mod non_member;
mod options;
mod pending;
mod replay;
mod restart;
mod shared;
mod snapshot_receive;
mod spool;
mod survey;
mod tasks;
mod transfer;
mod transfer_state;
mod types;
mod validation;
mod workarounds;

pub use self::bootstrap::InitialMemberFlag;
pub use control::{voters_in_record, voters_in_state};
pub use conversion::single_member_state;
pub use divergence::DIVERGED;
pub use group::RaftGroup;
pub use log::{LogDisk, LogDone, LogObserver, control_stream};
pub use options::{RaftTimeouts, StartMode};
pub use replay::{LogError, ReplayedLog};
pub use survey::{Survey, SurveyResult};
