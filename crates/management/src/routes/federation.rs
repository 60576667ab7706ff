//! Routes that list and restart federation links. Upstreams are defined through `parameters`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use bridge::{Backpressure, LinkKind, LinkState, LinkStatus};
use broker_core::{MetadataChange, VhostName};
use management_api::{FederationLink, UPSTREAM_COMPONENT};
use serde_json::{Value, json};

use super::RouteTable;
use crate::access::Caller;
use crate::cluster::links;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::{delete, get};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/federation-links",
            get(list).returns_pages::<FederationLink>(),
        )
        .route(
            "/federation-links/state/down",
            get(list_down).returns_pages::<FederationLink>(),
        )
        .route(
            "/federation-links/{vhost}",
            get(list_of_vhost).returns_pages::<FederationLink>(),
        )
        .route(
            "/federation-links/{vhost}/state/down",
            get(list_down_of_vhost).returns_pages::<FederationLink>(),
        )
        .route(
            "/federation-links/vhost/{vhost}/{id}/{node}/restart",
            delete(restart),
        )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    let mut statuses = statuses(&api, None).await;
    {
        let metadata = api.broker().metadata();
        statuses.retain(|status| caller.can_see_vhost(&metadata, &status.id.vhost));
    }
    let rows = statuses.iter().map(|status| render_link(&api, status));
    query.respond_unpaged(rows.collect(), render::json)
}

async fn list_down(query: ListQuery, State(api): State<Api>) -> Result<Response> {
    respond(&api, query, None, true).await
}

async fn list_of_vhost(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    respond(&api, query, Some(VhostName::new(vhost)), false).await
}

async fn list_down_of_vhost(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    respond(&api, query, Some(VhostName::new(vhost)), true).await
}

async fn respond(
    api: &Api,
    query: ListQuery,
    vhost: Option<VhostName>,
    only_down: bool,
) -> Result<Response> {
    let is_missing = |vhost: &VhostName| api.broker().metadata().vhost(vhost).is_err();
    if vhost.as_ref().is_some_and(is_missing) {
        return Err(ApiError::ObjectNotFound);
    }
    let statuses = statuses(api, vhost.as_ref()).await;
    let rendered: Vec<FederationLink> = statuses
        .iter()
        .filter(|status| !only_down || status.state == LinkState::Down)
        .map(|status| render_link(api, status))
        .collect();
    Ok(query.respond_unpaged(rendered, render::json))
}

async fn statuses(api: &Api, vhost: Option<&VhostName>) -> Vec<LinkStatus> {
    let mut statuses = links::statuses(api).await;
    statuses.retain(|status| {
        status.id.kind == LinkKind::Federation
            && vhost.is_none_or(|vhost| *vhost == status.id.vhost)
    });
    statuses
}

fn render_link(api: &Api, status: &LinkStatus) -> FederationLink {
    let detail = |key: &str| status.details.get(key).cloned();
    let (node, is_running) = (
        links::node_name(api, status),
        status.state == LinkState::Running,
    );
    let state = match status.state {
        LinkState::Starting => FederationLink::STARTING,
        LinkState::Running => FederationLink::RUNNING,
        LinkState::Down | LinkState::Paused => FederationLink::ERROR,
    };
    FederationLink {
        vhost: status.id.vhost.to_string(),
        id: detail("id").unwrap_or_default(),
        kind: detail("type").unwrap_or_default(),
        upstream: detail("upstream").unwrap_or_default(),
        uri: detail("uri").unwrap_or_default(),
        timestamp: links::timestamp(status),
        exchange: detail("exchange"),
        upstream_exchange: detail("upstream_exchange"),
        queue: detail("queue"),
        upstream_queue: detail("upstream_queue"),
        consumer_tag: detail("consumer_tag"),
        status: state.to_owned(),
        error: status.error.clone(),
        local_connection: detail("connection").filter(|_| is_running),
        local_channel: is_running.then(|| local_channel(status, &node)),
        node,
    }
}

/// Describes the channel on which a running link publishes.
fn local_channel(status: &LinkStatus, node: &str) -> Value {
    let state = match status.counts.backpressure {
        Backpressure::None => "running",
        Backpressure::Flow | Backpressure::Blocked => "flow",
    };
    json!({
        "node": node,
        "vhost": status.id.vhost.as_str(),
        "number": 1,
        "state": state,
        "confirm": true,
        "message_stats": {"confirm": status.counts.forwarded},
    })
}

/// The node in the path is not compared, because the link may have moved since it was listed.
async fn restart(
    caller: Caller,
    Path((vhost, id, _node)): Path<(String, String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let mut found = statuses(&api, Some(&vhost)).await;
    found.retain(|status| status.details.get("id") == Some(&id));
    if found.is_empty() {
        return Err(ApiError::ObjectNotFound);
    }
    // The id is a short hash, so two links can have the same.
    for status in found {
        if status.state == LinkState::Paused {
            resume_upstream(&api, &status).await?;
        } else {
            links::restart(&api, status.id).await?;
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Starts all links to the upstream of this one.
async fn resume_upstream(api: &Api, status: &LinkStatus) -> Result<()> {
    let upstream = status.details.get("upstream");
    let change = MetadataChange::SetParameterPaused {
        component: UPSTREAM_COMPONENT.into(),
        vhost: status.id.vhost.clone(),
        name: upstream.ok_or(ApiError::ObjectNotFound)?.as_str().into(),
        paused: false,
        cause: None,
    };
    api.apply(change).await?;
    Ok(())
}
