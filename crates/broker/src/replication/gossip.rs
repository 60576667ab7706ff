//! State that nodes send to each other when it changes: alarms, queue statistics and tenant usage.

pub(crate) mod alarms;
pub(crate) mod queue_depth;
pub(crate) mod queue_stats;
pub(crate) mod tenant_usage;
