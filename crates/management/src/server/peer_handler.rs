//! Responds to the queries that other nodes send through [`crate::cluster::peers`].

use broker::admin::{AuditScope, QueryHandler};
use broker_core::audit::{Actor, Interface};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::cluster::delayed_counts;
use crate::cluster::links;
use crate::cluster::peers::{PeerQuery, PeerRequest, delegation};
use crate::cluster::traffic;
use crate::diagnosis::{problems, publisher};
use crate::memory::breakdown::breakdown;
use crate::memory::tree::memory_tree;
use crate::render;
use crate::routes;
use crate::state::{Api, WeakApi};

/// The handler that the broker calls for each query from another node.
pub(crate) struct PeerQueryHandler(pub(crate) WeakApi);

impl QueryHandler for PeerQueryHandler {
    fn respond(&self, question: Bytes) -> BoxFuture<'static, Bytes> {
        let api = self.0.upgrade();
        Box::pin(async move {
            let request = serde_json::from_slice::<PeerRequest>(&question);
            let rows = match (api, request) {
                (Some(api), Ok(request)) => {
                    scope_of(&request).run(handle_request(api, request)).await
                }
                (_, Err(error)) => {
                    tracing::warn!(%error, "failed to decode a request from another node");
                    Vec::new()
                }
                (None, _) => Vec::new(),
            };
            serde_json::to_vec(&rows).unwrap_or_default().into()
        })
    }
}

/// Returns the scope that attributes the work to the caller of the other node.
fn scope_of(request: &PeerRequest) -> AuditScope {
    let actor = request.actor.clone();
    AuditScope::new(actor.unwrap_or(Actor::local(Interface::Http)))
}

async fn handle_request(api: Api, request: PeerRequest) -> Vec<Value> {
    let PeerRequest {
        question,
        user,
        query,
        actor: _,
    } = request;
    match question {
        PeerQuery::Close { name, reason } => {
            routes::clients::close_local(&api, &name, &reason).await;
            return Vec::new();
        }
        PeerQuery::Why { vhost, queue } => {
            return routes::diagnostics::diagnose_for_peer(api, &vhost, &queue).await;
        }
        PeerQuery::Errand(operation) => {
            return routes::messages::forward::run_for_peer(*operation, api, query).await;
        }
        PeerQuery::Permission(ticket, request) => {
            return delegation::answer(&api, ticket, request).await;
        }
        PeerQuery::NodeAction(action) => {
            routes::nodes::run_local_action(&api, action).await;
            return vec![Value::Bool(true)];
        }
        _ => {}
    }
    let rendered = tokio::task::spawn_blocking(move || {
        let user = user.as_deref();
        match question {
            PeerQuery::Node => vec![routes::nodes::local_node_json(&api, &query)],
            PeerQuery::Connections => routes::clients::local_connections(&api, user, &query),
            PeerQuery::Channels => routes::clients::local_channels(&api, user, &query),
            PeerQuery::Channel(name) => routes::clients::local_channel(&api, user, &name, &query),
            PeerQuery::Consumers(which) => routes::consumers::local_reports_json(&api, &which),
            PeerQuery::Permission(..) => Vec::new(),
            PeerQuery::NodeAction(_) => Vec::new(),
            PeerQuery::Audit => vec![render::json(&routes::audit::local_records(&api))],
            PeerQuery::ClearAuthCache => routes::auth_cache::clear_local(&api),
            PeerQuery::ClientTotals => vec![routes::overview::client_totals(&api, user)],
            PeerQuery::DelayedMessages => delayed_counts::local_counts(&api),
            PeerQuery::Problems(filter) => vec![render::json(&problems::local_list(&api, &filter))],
            PeerQuery::QueueProblems => problems::local_queue_kinds(&api),
            PeerQuery::Links => links::local_statuses(&api)
                .iter()
                .map(render::json)
                .collect(),
            PeerQuery::RestartLink(id) => links::restart_local(&api, &id),
            PeerQuery::Connection(name) => routes::clients::local_connection(&api, &name, &query),
            PeerQuery::Traffic(which) => traffic::local_rows_json(&api, &which, &query),
            PeerQuery::Queue(id) => routes::queue_reports::local_report_json(&api, id, &query),
            PeerQuery::DelayedPage(store) => {
                routes::messages::delayed::local_page_json(&api, store, &query)
            }
            PeerQuery::Memory => vec![render::json(&breakdown(&api))],
            PeerQuery::MemoryTree => vec![render::json(&memory_tree(&api))],
            PeerQuery::Disk(queues) => vec![render::json(&routes::disk::local_disk(&api, queues))],
            PeerQuery::Publishers { name, user } => {
                vec![render::json(&publisher::local_matches(
                    &api,
                    &name,
                    user.as_deref(),
                ))]
            }
            PeerQuery::Scrub { start } => vec![routes::scrub::run_local(&api, start)],
            PeerQuery::Groups => routes::groups::local_logs_json(&api),
            PeerQuery::Close { .. } | PeerQuery::Why { .. } | PeerQuery::Errand(_) => Vec::new(),
        }
    });
    rendered.await.unwrap_or_default()
}
