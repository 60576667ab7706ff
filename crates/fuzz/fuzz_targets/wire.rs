//! Messages between brokers.
#![no_main]

#[path = "../corpus.rs"]
mod corpus;

use broker::fuzz::wire as harness;

libfuzzer_sys::fuzz_target!(init: corpus::write(harness::seeds()), |input: &[u8]| {
    harness::run(input);
});
