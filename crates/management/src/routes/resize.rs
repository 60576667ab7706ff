//! Routes that begin a resize of the cluster and report its progress.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use broker::admin::ResizeError;
use broker_core::target_nodes::TargetNodes;
use serde_json::{Value, json};

use super::RouteTable;
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::methods::get;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        "/cluster/resize",
        get(status).put(begin).returns_no_content(),
    )
}

async fn status(State(api): State<Api>) -> Json<Value> {
    let status = api.broker().resize_status();
    Json(json!({
        "supported": status.is_supported,
        "target": status.target,
        "active": status.is_active,
        "spreading": status.is_spreading,
        "leaving": status.is_leaving,
        "handed_over": status.has_handed_over,
        "obstacle": status.obstacle.map(|own| own.to_string()),
    }))
}

async fn begin(State(api): State<Api>, body: Body) -> Result<StatusCode> {
    let target = body.required_text("nodes")?.parse::<TargetNodes>();
    let target = target.map_err(|why| ApiError::bad_request(why.to_string()))?;
    match api.broker().resize(target).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(why @ ResizeError::NoMember) => Err(ApiError::bad_request(why.to_string())),
        Err(ResizeError::Refused(refusal)) => Err(refusal.into()),
    }
}
