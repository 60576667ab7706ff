//! The import of definitions.
#![no_main]

#[path = "../corpus.rs"]
mod corpus;
#[path = "../harnesses/definitions.rs"]
mod harness;

libfuzzer_sys::fuzz_target!(init: corpus::write(harness::seeds()), |input: &[u8]| {
    harness::run(input);
});
