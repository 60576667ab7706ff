//! The engine without a socket: sessions and channels called directly, what leaves collected.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod backlogs;
mod client;
mod conversion;
mod dead_letter_waits;
mod disk;
mod durability;
mod flow;
mod history;
mod idle;
mod imports;
mod messages;
mod metadata;
mod parallel_apply;
mod prune;
mod quorum;
mod redeclarations;
mod streams;
mod tenants;
