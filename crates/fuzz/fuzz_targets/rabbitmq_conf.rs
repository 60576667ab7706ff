//! The reader of `rabbitmq.conf`.
#![no_main]

#[path = "../corpus.rs"]
mod corpus;
#[path = "../harnesses/rabbitmq_conf.rs"]
mod harness;

libfuzzer_sys::fuzz_target!(init: corpus::write(harness::seeds()), |input: &[u8]| {
    harness::run(input);
});
