//! The frame cutter against arbitrary streams.
#![no_main]

#[path = "../harnesses/codec.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::frames(data));
