//! Routes that list and control shovels. A shovel is defined through `parameters`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use bridge::{Backpressure, LinkId, LinkKind, LinkState, LinkStatus};
use broker_core::{MetadataChange, VhostName};
use management_api::{Parameter, Remaining, SHOVEL_COMPONENT, Shovel};

use super::{RouteTable, delete_status};
use crate::access::Caller;
use crate::cluster::links;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::{delete, get, put};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/shovels", get(list).returns_pages::<Shovel>())
        .route(
            "/shovels/{vhost}",
            get(list_of_vhost).returns_pages::<Shovel>(),
        )
        .route(
            "/shovels/vhost/{vhost}/{name}",
            get(one).returns::<Parameter>().delete(remove),
        )
        .route("/shovels/vhost/{vhost}/{name}/restart", delete(restart))
        .route(
            "/shovels/vhost/{vhost}/{name}/pause",
            put(pause).returns_no_content(),
        )
        .route(
            "/shovels/vhost/{vhost}/{name}/resume",
            put(resume).returns_no_content(),
        )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    let mut rows = shovels(&api, None).await;
    let metadata = api.broker().metadata();
    rows.retain(|row| caller.can_see_vhost(&metadata, &VhostName::new(&row.vhost)));
    query.respond_unpaged(rows, render::json)
}

async fn list_of_vhost(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let exists = api.broker().metadata().vhost(&vhost).is_ok();
    if !exists {
        return Err(ApiError::ObjectNotFound);
    }
    let shovels = shovels(&api, Some(&vhost)).await;
    Ok(query.respond_unpaged(shovels, render::json))
}

async fn shovels(api: &Api, vhost: Option<&VhostName>) -> Vec<Shovel> {
    let statuses = links::statuses(api).await;
    statuses
        .iter()
        .filter(|status| status.id.kind == LinkKind::Shovel)
        .filter(|status| vhost.is_none_or(|vhost| *vhost == status.id.vhost))
        .map(|status| render_shovel(api, status))
        .collect()
}

fn render_shovel(api: &Api, status: &LinkStatus) -> Shovel {
    let detail = |key: &str| status.details.get(key).cloned();
    let counts = (status.state == LinkState::Running).then_some(status.counts);
    let (state, reason) = match status.state {
        LinkState::Starting => (Shovel::STARTING, status.error.clone()),
        LinkState::Running => (Shovel::RUNNING, status.error.clone()),
        LinkState::Down => (Shovel::TERMINATED, status.error.clone()),
        LinkState::Paused => (Shovel::TERMINATED, Some(Shovel::PAUSED.to_owned())),
    };
    let blocked_status = counts.map(|counts| match counts.backpressure {
        Backpressure::None => "running",
        Backpressure::Flow => "flow",
        Backpressure::Blocked => "blocked",
    });
    Shovel {
        node: links::node_name(api, status),
        timestamp: links::timestamp(status),
        name: status.id.name.clone(),
        vhost: status.id.vhost.to_string(),
        kind: detail("type").unwrap_or_default(),
        state: state.to_owned(),
        reason,
        paused: status.state == LinkState::Paused,
        src_protocol: detail("src_protocol"),
        src_uri: detail("src_uri"),
        src_queue: detail("src_queue"),
        src_exchange: detail("src_exchange"),
        src_exchange_key: detail("src_exchange_key"),
        dest_protocol: detail("dest_protocol"),
        dest_uri: detail("dest_uri"),
        dest_queue: detail("dest_queue"),
        dest_exchange: detail("dest_exchange"),
        dest_exchange_key: detail("dest_exchange_key"),
        forwarded: counts.map(|counts| counts.forwarded),
        pending: counts.map(|counts| counts.pending),
        remaining: counts.map(|counts| Remaining::from(counts.remaining)),
        remaining_unacked: counts.map(|counts| Remaining::from(counts.remaining_untaken)),
        blocked_status: blocked_status.map(str::to_owned),
    }
}

/// Returns the parameter without its credentials.
async fn one(
    Path((vhost, name)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let metadata = api.broker().metadata();
    let stored = metadata.parameter(SHOVEL_COMPONENT, &VhostName::new(&vhost), &name);
    let value = broker_core::secrets::link_value(&stored.ok_or(ApiError::ObjectNotFound)?.value);
    Ok(query.respond_one(render::json(&Parameter {
        value: render::policy_value(&value),
        vhost,
        component: SHOVEL_COMPONENT.to_owned(),
        name,
        origin: None,
    })))
}

fn accessible_vhost(api: &Api, caller: &Caller, vhost: &str) -> Result<VhostName> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    Ok(vhost)
}

// rabbitmq: 204 also for an unknown name
async fn remove(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let change = MetadataChange::ClearParameter {
        component: SHOVEL_COMPONENT.into(),
        vhost: accessible_vhost(&api, &caller, &vhost)?,
        name: name.into(),
    };
    links::check_change(&api, &change)?;
    api.apply(change).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn restart(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let id = LinkId {
        kind: LinkKind::Shovel,
        vhost: accessible_vhost(&api, &caller, &vhost)?,
        name,
    };
    links::restart(&api, id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn pause(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    set_paused(&api, accessible_vhost(&api, &caller, &vhost)?, name, true).await
}

async fn resume(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    set_paused(&api, accessible_vhost(&api, &caller, &vhost)?, name, false).await
}

async fn set_paused(api: &Api, vhost: VhostName, name: String, paused: bool) -> Result<StatusCode> {
    let change = MetadataChange::SetParameterPaused {
        component: SHOVEL_COMPONENT.into(),
        vhost,
        name: name.into(),
        paused,
        cause: None,
    };
    delete_status(&api.apply(change).await?)
}
