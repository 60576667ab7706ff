//! The version and the commit of each node, as the node lists show them.
//!
//! `product_version` cannot serve: a node that identifies as RabbitMQ reports RabbitMQ's there.

use serde_json::{Value, json};

use crate::cluster::peers::{self, queries};
use crate::state::Api;

const VERSION: &str = "sluicemq_version";
const COMMIT: &str = "sluicemq_commit";
const DRAINED: &str = "being_drained";

/// Adds this node's version to its row, and its commit if that is known.
pub(crate) fn add_own(api: &Api, row: &mut Value) {
    row[VERSION] = json!(env!("CARGO_PKG_VERSION"));
    if let Some(commit) = &api.options().commit {
        row[COMMIT] = json!(commit);
    }
}

/// Adds the version and the commit of the node with this number to a row, and whether it is
/// drained. Adds nothing if the node does not respond: it may come back with another version.
pub(crate) async fn add_of_node(api: &Api, node: u64, mut row: Value) -> Value {
    if api.broker().cluster_node() == Some(node) {
        add_own(api, &mut row);
        row[DRAINED] = json!(api.broker().is_drained());
        return row;
    }
    let Ok([reported]) = peers::ask(api, node, queries::Node::default()).await else {
        return row;
    };
    for field in [VERSION, COMMIT, DRAINED] {
        if let Some(value) = reported.get(field) {
            row[field] = value.clone();
        }
    }
    row
}
