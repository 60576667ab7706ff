//! What happens when a replica group changes its leader or a node is lost.

pub(crate) mod cleanup;
mod fencing;
pub(crate) mod resync;
pub(crate) mod settle_replay;
