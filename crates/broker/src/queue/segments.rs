//! A queue's messages on disk: loading them after a start, reading them for deliveries, and
//! repairing those that cannot be read.

mod index_reader;
pub(super) mod lazy_load;
pub(super) mod preload_progress;
pub(super) mod read_ahead;
pub(crate) mod repair;
pub(crate) mod repair_schedule;
pub(crate) mod scan_buffers;
pub(super) mod unreadable;
