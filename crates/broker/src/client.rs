//! The state of connections and channels that queues share: the outbox, unacknowledged deliveries,
//! confirms, blocking and tenant quotas.

pub(crate) mod channel_block;
pub(crate) mod channel_state;
mod connection_block;
pub(crate) mod connection_state;
pub(crate) mod flow;
pub(crate) mod outbox;
pub(crate) mod rate_limit;
pub(crate) mod signals;
pub(crate) mod spill;
pub(crate) mod trace;
pub(crate) mod unacked_quota;
mod used_queues;
