//! Routes for reloading the configuration and policy files.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};

use super::RouteTable;
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::methods::get;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/reload", get(status).post(reload))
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
