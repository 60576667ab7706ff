//! The usage of the limits on memory and disk space.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The usage of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Usage {
    /// Bytes in use.
    pub used_bytes: u64,
    /// The limit in bytes; null if there is none.
    pub limit_bytes: Option<u64>,
    /// The usage as a percentage of the limit, which can exceed 100; null if there is no limit.
    pub percent: Option<f64>,
    /// Whether the limit is reached, so that publishers are blocked.
    pub reached: bool,
}

/// What a virtual host uses on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VhostUsage {
    /// Waiting messages in memory, limited by `max-memory`.
    pub memory: Usage,
    /// Persistent and paged messages, limited by `max-disk`.
    pub disk: Usage,
}

/// What a node uses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeUsage {
    /// The memory of the process, limited by `memory.high_watermark`.
    pub memory: Usage,
    /// Persistent messages, limited by `storage.store_limit`.
    pub store: Usage,
    /// Paged messages and parked ones on disk, limited by `storage.temp_limit`.
    pub temp: Usage,
    /// The virtual hosts that have `max-memory` or `max-disk`, by name.
    pub vhosts: BTreeMap<String, VhostUsage>,
}
