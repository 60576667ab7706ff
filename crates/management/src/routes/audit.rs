//! Routes for the recent audit records of the whole cluster.
//!
//! Only administrators may read them, because they name users, permissions and addresses in every
//! virtual host.

use axum::extract::State;
use axum::response::Response;
use broker_core::audit::Interface;
use futures::future::join_all;
use management_api::{AUDIT_INCOMPLETE, AuditRecord};

use super::RouteTable;
use crate::base::blocking::run_blocking;
use crate::base::time::{iso8601, now_ms};
use crate::cluster::peers::{self, PeerQuery};
use crate::error::Result;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/audit", get(list).returns_pages::<AuditRecord>())
        .route(
            "/audit/{vhost}",
            get(in_vhost).returns_pages::<AuditRecord>(),
        )
}

async fn list(query: ListQuery, State(api): State<Api>) -> Result<Response> {
    list_response(api, query, None).await
}

/// Lists a vhost's records, even if the vhost has since been deleted.
async fn in_vhost(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    list_response(api, query, Some(vhost)).await
}

/// Responds with the newest records first. The parameter `name` searches the event, the object, the
/// user and the address.
async fn list_response(api: Api, query: ListQuery, vhost: Option<String>) -> Result<Response> {
    let this_node = api.broker().cluster_node();
    let mut queries = Vec::new();
    for node in api.broker().cluster_nodes() {
        if Some(node.node) != this_node {
            queries.push(remote_records(&api, node.node));
        }
    }
    let remote = join_all(queries).await;
    run_blocking(move || {
        let mut records = local_records(&api);
        records.extend(remote.into_iter().flatten());
        if vhost.is_some() {
            records.retain(|record| record.vhost == vhost || record.event == AUDIT_INCOMPLETE);
        }
        // The sort is stable, so a node's records of one millisecond keep their order.
        records.sort_by(|one, other| other.time.cmp(&one.time));
        let rows = records
            .into_iter()
            .map(|record| (search_text(&record), record));
        query.respond(
            Vec::from_iter(rows),
            |row| row.0.as_str(),
            |row| render::json(&row.1),
        )
    })
    .await
}

/// Returns this node's records, newest first.
pub(crate) fn local_records(api: &Api) -> Vec<AuditRecord> {
    let records = api.broker().recent_audit_records().into_iter().rev();
    records
        .map(|record| render::audit_record(&record, api.node()))
        .collect()
}

/// Returns another node's records, or one row that says that they are missing.
async fn remote_records(api: &Api, node: u64) -> Vec<AuditRecord> {
    let mut rows = peers::query_node(api, node, PeerQuery::Audit, &ListQuery::default()).await;
    let records = rows.pop().and_then(|row| serde_json::from_value(row).ok());
    records.unwrap_or_else(|| {
        let name = api.node_name(node);
        vec![AuditRecord {
            time: iso8601(now_ms()),
            event: AUDIT_INCOMPLETE.to_owned(),
            object: format!("the records of node {name} are missing: it did not respond"),
            interface: Interface::Broker.name().to_owned(),
            node: name,
            ..AuditRecord::default()
        }]
    })
}

fn search_text(record: &AuditRecord) -> String {
    let user = record.user.as_deref().unwrap_or_default();
    let address = record.address.as_deref().unwrap_or_default();
    format!("{} {} {user} {address}", record.event, record.object)
}
