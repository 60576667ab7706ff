//! Tests of the metadata alone. Tests that also route messages are in the crate's `tests` module.

mod policy_cost;
mod serialization;
mod size_limits;
mod topology_cost;

use std::cell::Cell;

thread_local! {
    /// Counts the bindings that this thread has passed over at their destinations, to remove some.
    pub(super) static BINDINGS_VISITED: Cell<usize> = const { Cell::new(0) };
}
