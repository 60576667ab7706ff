//! What the tests of several crates share: an HTTP client, polling, and mutation of fuzz inputs.
//!
//! It uses no other crate of the workspace. Such a dependency would rebuild all tests whenever that
//! crate changes.

pub mod http;
pub mod mutation;
pub mod wait;
