//! The library `sluicemq-listener` against a broker of each test's own. Its pool rules have unit
//! tests under paused time.

mod consuming;
mod fixture;
mod outcomes;
mod publishing;
mod recovery;
mod relay;

#[expect(dead_code, reason = "the test does not call `main`")]
#[path = "../../crates/listener/examples/request_reply.rs"]
mod request_reply;
