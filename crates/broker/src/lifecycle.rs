//! Manages the data directory from one run of the node to the next.
//!
//! - At startup, `recovery` rebuilds the metadata and the queues, `preload` loads their segments in
//!   the background, and `startup` reports what the node is waiting for.
//! - While the node runs, `flush` supplies storage with the live messages and the checkpoints that
//!   it needs to recycle journal files. `scrub` looks for damage, and `repair` empties damaged segments.
//! - On a stopped node, `check` verifies a directory and salvages its messages, `restore` unpacks a
//!   backup, and `data_loss` and `member_recovery` make a directory usable after files were lost.
//!   `stored_state` reads the directory for these tools, and `lost_checkpoints` replaces definitions.

mod affected;
pub(crate) mod check;
mod check_stream;
pub(crate) mod data_loss;
pub(crate) mod flush;
mod lost_checkpoints;
pub(crate) mod member_recovery;
pub(crate) mod preload;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod scrub;
pub(crate) mod startup;
mod stored_state;
