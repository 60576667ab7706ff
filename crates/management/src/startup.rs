//! What the HTTP listeners answer before there is a broker.
//!
//! A liveness probe must not end a node that recovers or waits for its cluster, and an operator
//! should learn what it waits for. The users are not known yet, so nothing here needs a login.

use axum::http::StatusCode;
use axum::{Json, Router, routing};
use broker::Startup;
use serde_json::json;

/// The metrics listener: alive, and 503 with the reason for everything else.
pub(crate) fn probe_routes(startup: Startup) -> Router {
    let not_ready = async move || (StatusCode::SERVICE_UNAVAILABLE, startup.describe() + "\n");
    Router::new()
        .route("/healthz/live", routing::get(async || "ok\n"))
        .fallback(not_ready)
}

/// The API listener: 503 with a body that is both an API error and a failed health check.
pub(crate) fn api_routes(startup: Startup) -> Router {
    Router::new().fallback(async move || {
        let body = json!({"error": "starting", "status": "failed", "reason": startup.describe()});
        (StatusCode::SERVICE_UNAVAILABLE, Json(body))
    })
}
