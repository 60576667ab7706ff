//! What a response needs from other nodes. [`peers`] sends the queries, and each other module
//! covers one subject for the whole cluster.

pub(crate) mod delayed_counts;
pub(crate) mod group_queues;
pub(crate) mod group_views;
pub(crate) mod links;
pub(crate) mod node_version;
pub(crate) mod peers;
pub(crate) mod traffic;
