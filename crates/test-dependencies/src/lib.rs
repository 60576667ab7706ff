//! Names every external dependency of the workspace, with every feature that a member enables.
//!
//! Cargo chooses a dependency's features from the packages that one command builds, and compiles it
//! again for each choice. Every member has this empty crate as a dev-dependency, so
//! `cargo test -p CRATE` makes the same choice as `cargo test --workspace`. No program links it.
//! `integration-tests/tidy` checks that the list is complete.
