//! Runs a cluster of complete brokers under faults, in one process and determined by one seed.
//! `crates/simulator/README.md` explains how to use and extend it.
//!
//! Each module uses only those below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `command` | The command line; runs each seed in a child process |
//! | `enumeration` | Lists the aimed runs |
//! | `run` | One seed, from the start of the scheduler to the report |
//! | `coverage` | The features and rare branches that a run has reached |
//! | `director` | The phases of a run: setup, faults, recovery, final comparison |
//! | `faults` | Starts and ends each kind of fault |
//! | `cluster` | Keeps the nodes, clients and operator's commands running |
//! | `node` | One broker process with its disk |
//! | `observer` | Records what the queues do with each message |
//! | `clients` | Publishers, consumers, workers and administrators |
//! | `accounting` | The rules for the counts that a node reports |
//! | `places`, `link_starts` | Record where queues are and where links run |
//! | `checks` | The rules, as functions of the history |
//! | `history` | What the clients saw and which faults happened |
//! | `excuse` | The names of the cases that a check lets pass |
//! | `role` | What a client does |
//! | `plan` | The configuration, workloads and faults of a seed, an aimed run or a script |
//! | `pipeline`, `queues` | The workloads: features in combination, and each alone |
//! | `environment` | Simulated threads, clocks, disks and network |
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod accounting;
mod checks;
mod clients;
mod cluster;
mod command;
mod coverage;
mod director;
mod enumeration;
mod environment;
mod epoch_ends;
#[cfg(test)]
mod every_check;
mod excuse;
mod faults;
mod history;
mod link_starts;
mod node;
mod observer;
mod pipeline;
mod places;
mod plan;
mod queues;
mod replica_differences;
mod role;
mod run;

pub use command::main;
