//! The method decoder against arbitrary payloads.
#![no_main]

#[path = "../harnesses/codec.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::method(data));
