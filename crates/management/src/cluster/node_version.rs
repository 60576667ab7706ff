//! The version and the commit of each node, as the node lists show them.
//!
//! `product_version` cannot serve: a node that identifies as RabbitMQ reports RabbitMQ's there.

use serde_json::{Value, json};

use crate::cluster::peers::{self, PeerQuery};
use crate::http::list::ListQuery;
use crate::state::Api;

const VERSION: &str = "sluicemq_version";
const COMMIT: &str = "sluicemq_commit";
const DRAINED: &str = "being_drained";

/// The only release that can be a peer and does not report its version.
const UNREPORTED_VERSION: &str = "0.2.0";

/// Adds this node's version to its row, and its commit if that is known.
pub(crate) fn add_own(api: &Api, row: &mut Value) {
    row[VERSION] = json!(env!("CARGO_PKG_VERSION"));
    if let Some(commit) = &api.options().commit {
        row[COMMIT] = json!(commit);
    }
}

/// Adds the version to the row that a peer has sent, if it has none.
pub(crate) fn complete(mut row: Value) -> Value {
    if let Some(fields) = row.as_object_mut() {
        fields.entry(VERSION).or_insert(json!(UNREPORTED_VERSION));
    }
    row
}

/// Adds the version and the commit of the node with this number to a row, and whether it is
/// drained. Adds nothing if the node does not respond: it may come back with another version.
pub(crate) async fn add_of_node(api: &Api, node: u64, mut row: Value) -> Value {
    if api.broker().cluster_node() == Some(node) {
        add_own(api, &mut row);
        row[DRAINED] = json!(api.broker().is_drained());
        return row;
    }
    let mut rows = peers::query_node(api, node, PeerQuery::Node, &ListQuery::default()).await;
    let reported = rows.pop().map(complete).unwrap_or_default();
    for field in [VERSION, COMMIT, DRAINED] {
        if let Some(value) = reported.get(field) {
            row[field] = value.clone();
        }
    }
    row
}

/// Returns whether the node with this number runs 0.2.0, or `None` if it does not respond.
pub(crate) async fn runs_0_2_0(api: &Api, node: u64) -> Option<bool> {
    let row = add_of_node(api, node, json!({})).await;
    let version = row[VERSION].as_str()?;
    Some(version == UNREPORTED_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_keeps_the_version_that_it_reports_and_is_0_2_0_without_one() {
        let later = json!({"sluicemq_version": "0.4.0", "sluicemq_commit": "0123abcd"});
        assert_eq!(complete(later.clone()), later);
        assert_eq!(
            complete(json!({"name": "old"})),
            json!({"name": "old", "sluicemq_version": "0.2.0"})
        );
    }
}
