//! Routes for the limits of vhosts and users.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::metadata::{self, MetadataChange};
use broker_core::{Refusal, UserName, VhostName};
use management_api::Limits;
use serde_json::json;

use super::RouteTable;
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{get, put};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/vhost-limits", get(of_vhosts).returns_pages::<Limits>())
        .route(
            "/vhost-limits/{vhost}",
            get(of_vhost).returns_pages::<Limits>(),
        )
        .route(
            "/vhost-limits/{vhost}/{limit}",
            put(set_of_vhost).delete(clear_of_vhost),
        )
        .route("/user-limits", get(of_users).returns_pages::<Limits>())
        .route(
            "/user-limits/{user}",
            get(of_user).returns_pages::<Limits>(),
        )
        .route(
            "/user-limits/{user}/{limit}",
            put(set_of_user).delete(clear_of_user),
        )
}

fn vhost_limits(vhost: &metadata::Vhost) -> Option<Limits> {
    (!vhost.limits().is_empty()).then(|| Limits {
        vhost: Some(vhost.name().to_string()),
        user: None,
        value: render::limits(vhost.limits()),
    })
}

async fn of_vhosts(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    let metadata = api.broker().metadata();
    let seen = metadata
        .vhosts()
        .filter(|vhost| caller.can_see_vhost(&metadata, vhost.name()));
    query.respond_unpaged(seen.filter_map(vhost_limits).collect(), render::json)
}

async fn of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_visible(&metadata, &vhost)?;
    let limits = vhost_limits(metadata.vhost(&vhost)?);
    Ok(query.respond_unpaged(limits.into_iter().collect(), render::json))
}

async fn set_of_vhost(
    Path((vhost, limit)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    api.broker().metadata().vhost(&vhost)?;
    body.require(&["value"])?;
    let value = body
        .policy_value("value")?
        .ok_or_else(|| ApiError::missing_keys(&["value"]))?;
    api.apply(MetadataChange::SetVhostLimit {
        vhost,
        name: limit.into(),
        value,
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_of_vhost(
    Path((vhost, limit)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    api.apply(MetadataChange::ClearVhostLimit {
        vhost,
        name: limit.into(),
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

fn user_limits(user: &UserName, limits: Option<&metadata::Limits>) -> Option<Limits> {
    limits
        .filter(|limits| !limits.is_empty())
        .map(|limits| Limits {
            vhost: None,
            user: Some(user.to_string()),
            value: render::limits(limits),
        })
}

async fn of_users(query: ListQuery, State(api): State<Api>) -> Response {
    let metadata = api.broker().metadata();
    let users = metadata.users();
    let rows = users.filter_map(|(name, _)| user_limits(name, metadata.user_limits(name)));
    query.respond_unpaged(rows.collect(), render::json)
}

async fn of_user(
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let user = UserName::new(user);
    let metadata = api.broker().metadata();
    metadata.user(&user).ok_or(ApiError::ObjectNotFound)?;
    let limits = user_limits(&user, metadata.user_limits(&user));
    Ok(query.respond_unpaged(limits.into_iter().collect(), render::json))
}

async fn set_of_user(
    Path((user, limit)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let name = UserName::new(&user);
    if api.broker().metadata().user(&name).is_none() {
        return Err(ApiError::bad_request(json!(["no_such_user", user])));
    }
    body.require(&["value"])?;
    let value = body
        .policy_value("value")?
        .ok_or_else(|| ApiError::missing_keys(&["value"]))?;
    let change = MetadataChange::SetUserLimit {
        user: name,
        name: limit.into(),
        value,
    };
    let applied = api.broker().apply(&change).await;
    applied.map_err(user_limit_error)?;
    Ok(StatusCode::NO_CONTENT)
}

// rabbitmq: the error text for a user limit differs from that for a vhost limit
fn user_limit_error(refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::InvalidLimit { why } => {
            ApiError::bad_request(why.to_string().replace(" in limits", " in user-limits"))
        }
        other => other.into(),
    }
}

async fn clear_of_user(
    Path((user, limit)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let user = UserName::new(user);
    if api.broker().metadata().user(&user).is_none() {
        return Err(ApiError::ObjectNotFound);
    }
    api.apply(MetadataChange::ClearUserLimit {
        user,
        name: limit.into(),
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}
