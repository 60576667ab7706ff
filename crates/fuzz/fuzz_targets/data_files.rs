//! The checkpoint file, the manifest, journal files and segments.
#![no_main]

#[path = "../corpus.rs"]
mod corpus;
#[path = "../harnesses/data_files/mod.rs"]
mod harness;

libfuzzer_sys::fuzz_target!(init: corpus::write(harness::seeds()), |input: &[u8]| {
    harness::run(input);
});
