//! A deterministic simulation of a replica group. It runs the `cluster` crate through its public
//! API, in one thread, with simulated links, disks and time. One seed drives a run.
//!
//! The network loses, delays and reorders frames and cuts links. A disk loses unsynced records when
//! its node crashes. Time is Tokio's paused clock. [`run()`] plays a seed with all faults, and
//! [`Violation`] lists the invariants that are checked.

mod disk;
mod machine;
mod network;
mod oracle;
mod run;

pub use oracle::Violation;
pub use run::{Faults, RunSummary, run, run_churn, run_early_leader_crash, run_transfer};
