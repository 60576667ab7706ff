//! Tests of the storage through its public API. They share one binary, which links faster than one per file.
#![allow(clippy::unwrap_used)]

mod adoption;
mod backup;
mod check;
mod checkpoints;
mod compaction;
mod crash;
mod deferred_flush;
mod fixture;
mod flush;
mod full_disk;
mod fuzz;
mod journal;
mod scrub;
mod segments;
#[path = "../support/mod.rs"]
mod support;
