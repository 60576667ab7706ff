//! The route that empties the cache of the authentication back ends on all nodes.

use axum::extract::State;
use axum::http::StatusCode;
use futures::future::join_all;
use serde_json::Value;

use super::RouteTable;
use crate::cluster::peers::{self, PeerQuery};
use crate::error::Result;
use crate::http::list::ListQuery;
use crate::http::methods::delete;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/auth/cache", delete(clear))
}

/// Clears the cache of every node that responds, and fails if one does not.
async fn clear(State(api): State<Api>) -> Result<StatusCode> {
    api.authenticator().clear_cache();
    let this_node = api.broker().cluster_node();
    let mut queries = Vec::new();
    for node in api.broker().cluster_nodes() {
        if Some(node.node) != this_node {
            queries.push(clear_remote(&api, node.node));
        }
    }
    for result in join_all(queries).await {
        result?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_remote(api: &Api, node: u64) -> Result<()> {
    let rows = peers::query_node(api, node, PeerQuery::ClearAuthCache, &ListQuery::default()).await;
    if rows.is_empty() {
        Err(peers::unavailable(api, node))
    } else {
        Ok(())
    }
}

/// Clears this node's cache for another node, and returns the row that confirms it.
pub(crate) fn clear_local(api: &Api) -> Vec<Value> {
    api.authenticator().clear_cache();
    vec![Value::Bool(true)]
}
