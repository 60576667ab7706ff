//! Reads and formats the usage of a node's limits on memory and disk space.

use management_api::{NodeUsage, Usage};
use serde_json::Value;

use crate::output::bytes;

/// Returns the usage in a node's JSON, or `None` if the node is down or does not report it.
pub(crate) fn of_node(node: &Value) -> Option<NodeUsage> {
    serde_json::from_value(node.get("usage")?.clone()).ok()
}

/// Formats the used bytes with the limit and the percentage.
pub(crate) fn text(usage: &Usage) -> String {
    let used = bytes(usage.used_bytes);
    match usage.limit_bytes.zip(usage.percent) {
        Some((limit, percent)) => format!("{used} of {} ({percent:.1}%)", bytes(limit)),
        None => format!("{used}, no limit"),
    }
}
