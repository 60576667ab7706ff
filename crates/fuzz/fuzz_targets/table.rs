//! The table decoder against arbitrary blocks.
#![no_main]

#[path = "../harnesses/codec.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::table(data));
