//! Tests of the metadata alone. Those that also route messages are in the `tests` module of the
//! crate.

mod policy_cost;
mod serialization;
