//! The responses of the HTTP listeners while the broker is still starting.
//!
//! A liveness probe must not kill a node that is recovering or waiting for its cluster, and an
//! operator should be able to see what it is waiting for. Users are not loaded yet, so these routes
//! need no login.

use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use axum::{Json, Router, routing};
use broker::Startup;
use serde_json::json;

/// Returns the routes of the metrics listener: liveness succeeds, and everything else gets 503 with
/// the reason.
pub(crate) fn probe_routes(startup: Startup) -> Router {
    let not_ready = async move || (StatusCode::SERVICE_UNAVAILABLE, startup.describe() + "\n");
    Router::new()
        .route("/healthz/live", routing::get(async || "ok\n"))
        .fallback(not_ready)
}

/// Returns the routes of the API listener: liveness succeeds below any path prefix, and everything
/// else gets 503 with a body that is both an API error and a failed health check.
pub(crate) fn api_routes(startup: Startup) -> Router {
    Router::new().fallback(async move |uri: Uri| {
        if uri.path().ends_with("/healthz/live") && !uri.path().contains("/api/") {
            return "ok\n".into_response();
        }
        let body = json!({"error": "starting", "status": "failed", "reason": startup.describe()});
        (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response()
    })
}
