//! Limits, errors, the clock and small utilities that every other module may use.

pub(crate) mod activity;
pub(crate) mod clock;
pub(crate) mod clock_file;
pub(crate) mod consent;
pub(crate) mod cpu_cache;
pub(crate) mod data_dir;
pub(crate) mod error;
pub(crate) mod fair_mutex;
pub(crate) mod fatal;
pub(crate) mod generated_name;
pub(crate) mod guarded_disk;
pub(crate) mod json_file;
pub(crate) mod limits;
pub(crate) mod names;
pub(crate) mod offload;
pub(crate) mod open_file;
pub(crate) mod wait;
