//! What a node would get from the operating system: threads, clocks, randomness, a disk and a
//! network. Nothing here knows the broker's behaviour.

pub(crate) mod disk;
mod interpose;
pub(crate) mod network;
pub(crate) mod scheduler;
pub(crate) mod shared;
pub(crate) mod tap;
pub(crate) mod volume;
