//! What the tests of several crates share: an HTTP client, polling, mutation of fuzz inputs, and
//! checks of a released API.
//!
//! It uses no other crate of the workspace. Such a dependency would rebuild all tests whenever that
//! crate changes.

pub mod http;
pub mod mutation;
pub mod released_api;
pub mod wait;
