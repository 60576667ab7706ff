//! Routes for diagnostics: the cluster's risks, what limits a queue, its effective settings and
//! their sources, where a message would be routed, and what blocks a publisher.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use broker_core::metadata::QueueRecord;
use broker_core::permission::Operation;
use broker_core::{VhostName, value_checks};
use management_api::{
    Diagnosis, PublisherWhy, QueueSettings, QueueWhy, RouteAnswer, RouteQuestion, RoutedTo,
};

use super::queues::find;
use super::{RouteTable, consumers, nodes, overview, queue_reports};
use crate::access::{Caller, HIDDEN};
use crate::cluster::peers::{self, ConsumerFilter, queries};
use crate::diagnosis::problems::explain_links;
use crate::diagnosis::{self, incidents};
use crate::error::{ApiError, Result};
use crate::http::json_body::{Body, to_policy_value};
use crate::http::list::ListQuery;
use crate::http::methods::{get, post};
use crate::http::path_params::Path;
use crate::http::paths::exchange_name;
use crate::render;
use crate::routes::internal_client::lookup_error;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/diagnosis", get(diagnose_cluster).returns::<Diagnosis>())
        .route(
            "/queues/{vhost}/{queue}/why",
            get(diagnose_queue).returns::<QueueWhy>(),
        )
        .route(
            "/queues/{vhost}/{queue}/settings",
            get(settings).returns::<QueueSettings>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/route",
            post(route)
                .without_general_record()
                .accepts::<RouteQuestion>()
                .returns::<RouteAnswer>(),
        )
        .route(
            "/publishers/{publisher}/why",
            get(diagnose_publisher).returns::<PublisherWhy>(),
        )
}

async fn diagnose_cluster(caller: Caller, State(api): State<Api>) -> Result<Json<Diagnosis>> {
    let mut rendered = None;
    if caller.is_monitor() {
        let rows = nodes::all_json(&api, &ListQuery::default()).await;
        rendered = Some((rows, overview::listeners(&api)));
    }
    let found = diagnosis::risks::diagnose(api, caller, rendered).await?;
    Ok(Json(found))
}

async fn diagnose_queue(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueWhy>> {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    let diagnosis = diagnose_at_leader(api.clone(), record.clone());
    let mut rendered = futures::future::join(diagnosis, incidents::refresh(&api))
        .await
        .0?;
    // The reason can quote a message. The leader leaves it out of the text, because it does not know
    // the caller.
    let read = Operation::QueueRead { queue: &queue };
    if let Some(reason) = rendered.failure_reason.take()
        && caller.authorize(&api, &vhost, &read).await.is_ok()
    {
        rendered.text = format!("{}; a consumer gave the reason '{reason}'", rendered.text);
        rendered.failure_reason = Some(reason);
    }
    incidents::explain_timeouts(&api, vhost.as_str(), &queue, &mut rendered);
    explain_links(&api, &caller, &record, &mut rendered).await;
    if !record.earlier_arguments.is_empty() {
        rendered.earlier_declarations =
            Some(queue_reports::earlier_declarations(&api, record.id).await);
    }
    // The counts stay, so that the caller's own clients do not seem to be the only ones.
    let publishers = rendered.publishers.iter_mut();
    let publishers = publishers.map(|own| (&mut own.user_backend, &mut own.user, &mut own.client));
    let declarers = rendered.earlier_declarations.iter_mut().flatten();
    let declarers = declarers.map(|own| (&mut own.user_backend, &mut own.user, &mut own.client));
    for (backend, user, client) in publishers.chain(declarers) {
        if !caller.sees_clients_of(backend.as_deref(), user) {
            *backend = None;
            HIDDEN.clone_into(user);
            HIDDEN.clone_into(client);
        }
    }
    Ok(Json(rendered))
}

async fn diagnose_at_leader(api: Api, record: Arc<QueueRecord>) -> Result<QueueWhy> {
    if let Some(node) = api.broker().remote_leader_of(record.id) {
        let (vhost, queue) = (record.vhost.to_string(), record.name.to_string());
        if let Ok([rendered]) = peers::ask(&api, node, queries::Why { vhost, queue }).await {
            return Ok(rendered);
        }
        // The leader is unreachable. Fall back to what this node knows.
    }
    diagnose_locally(api, record).await
}

/// Diagnoses a queue for a peer that received the HTTP request.
pub(crate) async fn diagnose_for_peer(api: Api, vhost: &str, queue: &str) -> Option<QueueWhy> {
    let vhost = VhostName::new(vhost);
    let record = {
        let metadata = api.broker().metadata();
        let vhost = metadata.vhost(&vhost);
        vhost.ok().and_then(|vhost| vhost.queue(queue).cloned())
    };
    diagnose_locally(api, record?).await.ok()
}

/// Collects the queue's consumers and held channels from all nodes, and diagnoses it.
async fn diagnose_locally(api: Api, record: Arc<QueueRecord>) -> Result<QueueWhy> {
    let (clients, remote) = futures::future::join(
        consumers::all_with_ids(&api, ConsumerFilter::of_queue(&record)),
        queue_reports::remote_holds(&api, record.id),
    )
    .await;
    let clients = clients?.into_iter().collect();
    diagnosis::queue::diagnose(api, record, clients, remote).await
}

async fn settings(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueSettings>> {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    Ok(Json(render::explained_settings(&api, &record)))
}

async fn route(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<Json<RouteAnswer>> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let question: RouteQuestion = serde_json::from_value(body.0.into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let headers = value_checks::table_of(
        &to_policy_value(&question.headers.into())?,
        "the header table",
    )?;
    let exchange = exchange_name(&exchange);
    let key = question.routing_key.as_bytes();
    let reached = api
        .broker()
        .explain_route(&vhost, exchange, key, &headers)
        .map_err(lookup_error)?;
    let queues = reached.into_iter().map(|reached| RoutedTo {
        queue: reached.queue.to_string(),
        why: reached.route,
    });
    let queues: Vec<RoutedTo> = queues.collect();
    Ok(Json(RouteAnswer {
        routed: !queues.is_empty(),
        queues,
    }))
}

async fn diagnose_publisher(
    caller: Caller,
    Path(publisher): Path<String>,
    State(api): State<Api>,
) -> Result<Json<PublisherWhy>> {
    let why = diagnosis::publisher::diagnose(&api, &caller, publisher).await?;
    Ok(Json(why))
}
