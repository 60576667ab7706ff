//! State that nodes send to each other when it changes: alarms, disk holds, latencies, queue
//! statistics, shared settings, tenant usage, and whether they run links.

pub(crate) mod alarms;
pub(crate) mod disk_holds;
pub(super) mod latency;
pub(super) mod link_runners;
pub(super) mod queue_balance;
pub(crate) mod queue_depth;
pub(crate) mod queue_stats;
pub(crate) mod shared_settings;
pub(crate) mod slowness;
pub(crate) mod stream_activity;
pub(crate) mod tenant_usage;
