//! Runs a cluster of complete brokers under faults, in one process and determined by one seed.
//! `docs/internals/simulation.md` explains how to use and extend it.
//!
//! Each module uses only those below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `command` | The command line; runs each seed in a child process |
//! | `run` | One seed, from the start of the scheduler to the report |
//! | `director` | The phases of a run: setup, faults, recovery, final comparison |
//! | `faults` | Starts and ends each kind of fault |
//! | `cluster` | Keeps the nodes, clients and operator's commands running |
//! | `node` | One broker process with its disk |
//! | `clients` | Publishers, consumers and a client that changes bindings |
//! | `accounting` | The rules for the counts that a node reports |
//! | `checks` | The rules, as functions of the history |
//! | `history` | What the clients saw and which faults happened |
//! | `plan`, `queues` | The configuration, workload and faults of a seed |
//! | `environment` | Simulated threads, clocks, disks and network |
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod accounting;
mod checks;
mod clients;
mod cluster;
mod command;
mod director;
mod environment;
mod faults;
mod history;
mod node;
mod plan;
mod queues;
mod run;

pub use command::main;
