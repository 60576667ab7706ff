//! The routes that start a scrub on all nodes, and report its progress and the damaged files.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::RouteTable;
use crate::base::time::iso8601;
use crate::cluster::peers::{self, PeerQuery};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::state::Api;

/// The most damaged files that a node names.
const NAMED_FILES_MAX: usize = 20;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/scrub", get(status).post(start))
}

async fn status(State(api): State<Api>) -> Response {
    on_all_nodes(&api, false).await
}

async fn start(State(api): State<Api>) -> Response {
    on_all_nodes(&api, true).await
}

/// Returns one row for each node. That of a node which does not respond has the state `unknown`.
async fn on_all_nodes(api: &Api, start: bool) -> Response {
    let mut rows = Vec::new();
    for node in api.broker().cluster_nodes() {
        let row = if api.broker().cluster_node() == Some(node.node) {
            Some(run_local(api, start))
        } else if node.is_up && api.broker().peer_can_scrub(node.node) {
            let (question, query) = (PeerQuery::Scrub { start }, ListQuery::default());
            peers::query_node(api, node.node, question, &query)
                .await
                .pop()
        } else {
            None
        };
        let unknown = json!({"node": node.name, "number": node.node, "state": "unknown"});
        rows.push(row.unwrap_or(unknown));
    }
    if rows.is_empty() {
        rows.push(run_local(api, start));
    }
    Json(Value::Array(rows)).into_response()
}

/// Returns this node's response to [`PeerQuery::Scrub`].
pub(crate) fn run_local(api: &Api, start: bool) -> Value {
    if start {
        api.broker().start_scrub();
    }
    let view = api.broker().scrub_status();
    let damaged = view.damaged_files.len();
    json!({
        "node": api.node(),
        "number": api.broker().cluster_node(),
        "state": if view.is_running { "running" } else { "idle" },
        "verified_bytes": view.verified_bytes,
        "total_bytes": view.total_bytes,
        "finished_at": view.finished_ms.map(iso8601),
        "repaired": view.repaired_files,
        "damaged": damaged,
        "damaged_files": view.damaged_files[..damaged.min(NAMED_FILES_MAX)],
    })
}
