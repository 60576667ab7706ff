//! Access to the runtime and the operating system: the blocking pool, the process and the clock.

pub(crate) mod blocking;
pub(crate) mod periodic;
pub(crate) mod process;
pub(crate) mod time;
