//! Routes for logins and authentication attempts, and for the effective configuration and
//! statistics resets.

use axum::Json;
use axum::extract::{ConnectInfo, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use management_api::{AuthAttempts, KEY_FILE_ROUTE, KeyFileLocation};
use serde::Deserialize;
use serde_json::{Value, json};

use super::RouteTable;
use crate::access::check_login;
use crate::error::{ApiError, Result};
use crate::http::connections::PeerAddress;
use crate::http::methods::{delete as on_delete, get, post};
use crate::http::path_params::Path;
use crate::http::raw_body::{LOGIN_BYTES_MAX, RequestBody};
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/auth/attempts/{node}",
            get(attempts).returns_list::<AuthAttempts>().delete(reset),
        )
        .route(
            "/auth/attempts/{node}/source",
            get(attempts_by_source).delete(reset),
        )
        .route(
            KEY_FILE_ROUTE,
            get(operator_key_file).returns::<KeyFileLocation>(),
        )
        .route("/login", post(login).delete(log_out))
        .route("/config/effective", get(effective_settings))
        .route("/reset", on_delete(reset_statistics))
        .route("/reset/{node}", on_delete(reset_node_statistics))
}

/// Returns the location of the operator key file to local tools. Needs no login, since the key
/// replaces one.
async fn operator_key_file(
    ConnectInfo(PeerAddress(peer)): ConnectInfo<PeerAddress>,
    headers: HeaderMap,
    State(api): State<Api>,
) -> Result<Json<KeyFileLocation>> {
    // Behind a reverse proxy on this machine, every client has a loopback address.
    let is_proxied =
        headers.contains_key(header::FORWARDED) || headers.contains_key("x-forwarded-for");
    let is_local = peer.ip().to_canonical().is_loopback() && !is_proxied;
    let path = api.operator_access().key_file().filter(|_| is_local);
    let path = path.ok_or(ApiError::ObjectNotFound)?.to_owned();
    Ok(Json(KeyFileLocation { path }))
}

fn check_node(api: &Api, node: &str) -> Result<()> {
    if node == api.node() {
        Ok(())
    } else {
        Err(ApiError::ObjectNotFound)
    }
}

async fn attempts(
    Path(node): Path<String>,
    State(api): State<Api>,
) -> Result<Json<Vec<AuthAttempts>>> {
    check_node(&api, &node)?;
    let protocols = [
        ("http", api.auth_attempts().counts()),
        ("amqp091", api.broker().logins()),
    ];
    let attempts = protocols.map(|(protocol, (succeeded, failed))| AuthAttempts {
        protocol: protocol.into(),
        auth_attempts: succeeded + failed,
        auth_attempts_failed: failed,
        auth_attempts_succeeded: succeeded,
    });
    Ok(Json(attempts.into()))
}

/// Returns an empty list, because attempts are not tracked by source address.
async fn attempts_by_source(
    Path(node): Path<String>,
    State(api): State<Api>,
) -> Result<Json<Vec<Value>>> {
    check_node(&api, &node)?;
    Ok(Json(Vec::new()))
}

async fn reset(Path(node): Path<String>, State(api): State<Api>) -> Result<StatusCode> {
    check_node(&api, &node)?;
    api.auth_attempts().reset();
    Ok(StatusCode::NO_CONTENT)
}

/// Discards the samples. The counters themselves are not reset.
async fn reset_statistics(State(api): State<Api>) -> StatusCode {
    api.statistics().lock().reset();
    StatusCode::NO_CONTENT
}

async fn reset_node_statistics(
    Path(node): Path<String>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    check_node(&api, &node)?;
    api.statistics().lock().reset();
    Ok(StatusCode::NO_CONTENT)
}

/// Handles the login form, and returns the token for later requests.
// rabbitmq: POST /api/login
async fn login(
    State(api): State<Api>,
    ConnectInfo(PeerAddress(peer)): ConnectInfo<PeerAddress>,
    body: RequestBody,
) -> Result<Json<Value>> {
    let LoginForm { username, password } = parse_login_form(&body.read(LOGIN_BYTES_MAX).await?)?;
    let caller = check_login(
        &api,
        &username,
        password.as_bytes(),
        peer.ip().to_canonical(),
    )
    .await?;
    let token = BASE64_STANDARD.encode(format!("{username}:{password}"));
    Ok(Json(json!({
        "user": {
            "name": caller.user.as_str(),
            "tags": render::strings(&caller.tags),
            "is_internal_user": caller.is_internal(),
        },
        "token": {"type": "basic", "value": token},
    })))
}

/// Does nothing, because the server keeps no login sessions.
async fn log_out() -> StatusCode {
    StatusCode::NO_CONTENT
}

#[derive(Deserialize)]
struct LoginForm {
    username: String,
    password: String,
}

/// Parses a URL-encoded form, which has the same syntax as a query string.
fn parse_login_form(body: &[u8]) -> Result<LoginForm> {
    let wrong = || {
        ApiError::bad_request(
            "the request body must be a URL-encoded form with username and password",
        )
    };
    let query = std::str::from_utf8(body).map_err(|_| wrong())?;
    let uri: Uri = format!("/?{query}").parse().map_err(|_| wrong())?;
    let Query(form) = Query::try_from_uri(&uri).map_err(|_| wrong())?;
    Ok(form)
}

/// Returns the configuration with defaults and overrides applied, and with secrets masked.
async fn effective_settings(State(api): State<Api>) -> Json<Value> {
    let reloaded = api.reload_handle().and_then(|handle| handle.settings());
    Json(reloaded.unwrap_or_else(|| api.options().settings.clone()))
}
