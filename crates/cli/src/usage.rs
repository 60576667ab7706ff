//! Reads and formats the usage of a node's limits on memory and disk space.

use management_api::NodeUsage;
pub(crate) use management_api::text::usage as text;
use serde_json::Value;

/// Returns the usage in a node's JSON, or `None` if the node is down or does not report it.
pub(crate) fn of_node(node: &Value) -> Option<NodeUsage> {
    serde_json::from_value(node.get("usage")?.clone()).ok()
}
