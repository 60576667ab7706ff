//! Replica groups with several members: [`RaftGroup`] implements `ReplicaGroup` with openraft. No
//! openraft type is visible outside this module.
//!
//! Each module uses only those after it, except that `types` must name the `Adapter`.
//!
//! | Modules | Subject |
//! |---|---|
//! | `group`, `inbound`, `following` | The handle, and the frames from other nodes |
//! | `restart`, `tasks` | Starting openraft and the background tasks, and continuing a running group alone |
//! | `transfer`, `election`, `proposer` | Leadership transfer; the election timer; passing batches to openraft |
//! | `adapter` | Applying entries, and telling the state machine its role |
//! | `forwarding`, `divergence` | Getting batches to the leader in order; protection against diverged histories |
//! | `shared` | `GroupState`: the state machine, the batches in flight, and the parts below |
//! | `requests`, `open_requests`, `sessions` | Batches with an id, which are repeated until they are committed once |
//! | `checksums` | Batches that were damaged after they were built |
//! | `network`, `snapshot_receive` | Sending Raft messages; receiving snapshots |
//! | `append_stream`, `heartbeats`, `append_call` | A leader's requests to one member |
//! | `options` | Timeouts and start modes |
//! | `non_member`, `survey`, `membership` | Nodes that are not members; finding a lost majority; changes of membership |
//! | `bootstrap`, `log_retention` | Members with an empty log; purging the log |
//! | `replica` | `Replica`: the log, the links and openraft, which all modules above share |
//! | `crash_start`, `transfer_state`, `lease`, `announcement`, `pending`, `pacing`, `spare_members`, `inbox`, `former_leaders`, `latest` | State that needs no other part of the group |
//! | `validation` | Protection against invalid messages |
//! | `force_new_cluster`, `conversion` | Making one node the only member |
//! | `salvage` | Rebuilding a damaged log from the copies of other members |
//! | `replay`, `log` | The log in memory and in the journal, and its recovery |
//! | `history`, `terms` | Telling two histories of a group apart |
//! | `control`, `encoding`, `types`, `spool` | openraft's types, and their bytes in frames and control records |
//! | `migrate` | The control records of earlier releases |
//!
//! openraft numbers entries from 0. State machines and the journal number them from 1, which is
//! called the *machine index*.

mod adapter;
mod announcement;
mod append_call;
mod append_stream;
mod bootstrap;
mod checksums;
mod control;
mod conversion;
mod crash_start;
mod divergence;
mod election;
mod encoding;
mod following;
mod force_new_cluster;
mod former_leaders;
mod forwarding;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod group;
mod heartbeats;
mod history;
mod inbound;
mod inbox;
mod inspect;
mod latest;
mod lease;
mod log;
mod log_retention;
mod membership;
mod migrate;
mod network;
mod non_member;
mod open_requests;
mod options;
mod pacing;
mod pending;
mod proposer;
mod quorum;
mod replay;
mod replica;
mod requests;
mod restart;
mod salvage;
mod sessions;
mod shared;
mod snapshot_receive;
mod spare_members;
mod spool;
mod survey;
mod tasks;
mod terms;
mod transfer;
mod transfer_state;
mod types;
mod validation;

pub use self::bootstrap::{InitialMemberFlag, STALE_MESSAGE_TIME_MAX};
pub use control::{voters_in_record, voters_in_state};
pub use conversion::single_member_state;
pub use crash_start::LastStop;
pub use group::RaftGroup;
pub use history::LogHistory;
pub use inspect::InspectedFrame;
pub use log::{LogDisk, LogDone, LogObserver, control_stream};
pub use options::{RaftTimeouts, StartMode};
pub use replay::{LogError, ReplayedLog};
pub use salvage::{EntryCopy, LogPosition, LogReport, LogReports, SalvagedLog, SpareEntries};
pub use survey::{Survey, SurveyResult};
