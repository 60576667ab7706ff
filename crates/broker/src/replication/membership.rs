//! Which nodes form the cluster, and which of them are members and leaders of each replica group.

pub(crate) mod address_book;
mod cluster_name;
mod enlargement;
pub(super) mod group_count;
pub(super) mod group_recovery;
pub(crate) mod group_size;
pub(crate) mod identity;
pub(super) mod json_file;
pub(crate) mod nodes;
pub(crate) mod rebalance;
mod recent_starts;
mod reconcile;
pub(crate) mod replicas;
pub(crate) mod resize;
mod rule_upgrade;
mod transfer;
pub(crate) mod voters;
pub(super) mod zones;
