//! Tests of the metadata alone. Tests that also route messages are in the crate's `tests` module.

mod policy_cost;
mod serialization;
mod size_limits;
