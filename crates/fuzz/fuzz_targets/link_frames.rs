//! Cluster link frames and their Raft messages.
#![no_main]

#[path = "../corpus.rs"]
mod corpus;

use cluster::fuzz as harness;

libfuzzer_sys::fuzz_target!(init: corpus::write(harness::seeds()), |input: &[u8]| {
    harness::run(input);
});
