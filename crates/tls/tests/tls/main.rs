//! Tests of the `tls` crate through its public interface.

mod files;
mod handshakes;
mod names;
mod support;
