//! Reports of what uses the node's memory.

pub(crate) mod breakdown;
pub(crate) mod in_flight;
pub(crate) mod tree;
