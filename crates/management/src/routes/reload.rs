//! Routes for reloading the configuration and policy files, and for a dry run of policy files.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use broker_core::metadata::{FileDefaults, FilePolicy};
use serde::Deserialize;

use super::RouteTable;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::methods::{get, post};
use crate::http::raw_body::{LARGE_BYTES_MAX, RequestBody};
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/reload", get(status).post(reload))
        .route("/policy-files/plan", post(plan).without_general_record())
}

async fn status(State(api): State<Api>) -> Result<Response> {
    let reload_handle = api.reload_handle().ok_or(ApiError::ObjectNotFound)?;
    Ok(Json(reload_handle.status()).into_response())
}

/// Reloads the files. Returns 200 with the status, or 400 with the errors in the files.
async fn reload(caller: Caller, State(api): State<Api>) -> Result<Response> {
    let reload_handle = api.reload_handle().ok_or(ApiError::ObjectNotFound)?;
    tracing::info!(user = %caller.user, "reload requested through the HTTP API");
    let status = reload_handle.reload().await;
    let errors = [&status.configuration.faults, &status.policies.faults];
    let errors: Vec<&str> = errors.into_iter().flatten().map(String::as_str).collect();
    if errors.is_empty() {
        return Ok(Json(status).into_response());
    }
    Err(ApiError::bad_request(errors.join("\n")))
}

#[derive(Deserialize)]
struct PlanRequest {
    #[serde(default)]
    policies: Vec<FilePolicy>,
    #[serde(default)]
    defaults: Vec<FileDefaults>,
}

/// Returns the changes that these policies would cause if they replaced the current file policies.
async fn plan(State(api): State<Api>, body: RequestBody) -> Result<Response> {
    let body = body.read(LARGE_BYTES_MAX).await?;
    let files: PlanRequest =
        serde_json::from_slice(&body).map_err(|error| ApiError::bad_request(error.to_string()))?;
    run_blocking(move || {
        // Plan on a copy of the metadata, so that the lock is not held meanwhile.
        let metadata = api.broker().metadata().clone();
        let plan = metadata.plan_file_policies(&files.policies, &files.defaults)?;
        Ok(Json(render::json(&plan)).into_response())
    })
    .await
}
