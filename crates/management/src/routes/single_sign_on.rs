//! The routes with which the web UI logs in at an OAuth 2 provider. They need no login, and keep
//! nothing between requests.

use auth::backend::oauth2::{BrowserLogin, BrowserLoginError, Grant};
use axum::Json;
use axum::extract::{ConnectInfo, State};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::RouteTable;
use crate::error::{ApiError, Result};
use crate::http::connections::PeerAddress;
use crate::http::methods::{get, post};
use crate::http::raw_body::RequestBody;
use crate::state::Api;

/// Small enough that anonymous requests take nothing from the memory budget.
const BODY_BYTES_MAX: usize = 16 << 10;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/login/options", get(options))
        .route("/login/oauth2/authorize", post(authorize))
        .route("/login/oauth2/token", post(redeem_code))
        .route("/login/oauth2/refresh", post(refresh))
        .route("/login/oauth2/logout", post(log_out))
}

/// Returns what the login page offers.
async fn options(State(api): State<Api>) -> Json<Value> {
    let offered = &api.options().single_sign_on;
    let logins = offered.logins.iter();
    let logins: Vec<Value> = logins
        .map(|login| json!({"id": login.resource_server(), "label": login.label()}))
        .collect();
    Json(json!({"password": !offered.hides_login_form, "oauth2": logins}))
}

#[derive(Deserialize)]
struct AuthorizeRequest {
    id: String,
    redirect_uri: String,
}

async fn authorize(State(api): State<Api>, body: RequestBody) -> Result<Json<Value>> {
    let request: AuthorizeRequest = parse(body).await?;
    let begun = login(&api, &request.id)?
        .authorize(&request.redirect_uri)
        .await;
    let begun = begun.map_err(failed)?;
    Ok(Json(
        json!({"url": begun.url, "state": begun.state, "verifier": begun.verifier}),
    ))
}

#[derive(Deserialize)]
struct CodeRequest {
    id: String,
    code: String,
    verifier: String,
    redirect_uri: String,
    issuer: Option<String>,
}

async fn redeem_code(
    State(api): State<Api>,
    ConnectInfo(peer): ConnectInfo<PeerAddress>,
    body: RequestBody,
) -> Result<Json<Value>> {
    let request: CodeRequest = parse(body).await?;
    let grant = Grant::Code {
        code: &request.code,
        verifier: &request.verifier,
        redirect_uri: &request.redirect_uri,
        issuer: request.issuer.as_deref(),
    };
    redeem(&api, &request.id, grant, peer).await
}

#[derive(Deserialize)]
struct RefreshRequest {
    id: String,
    refresh_token: String,
}

async fn refresh(
    State(api): State<Api>,
    ConnectInfo(peer): ConnectInfo<PeerAddress>,
    body: RequestBody,
) -> Result<Json<Value>> {
    let request: RefreshRequest = parse(body).await?;
    redeem(
        &api,
        &request.id,
        Grant::Refresh(&request.refresh_token),
        peer,
    )
    .await
}

async fn redeem(
    api: &Api,
    id: &str,
    grant: Grant<'_>,
    PeerAddress(peer): PeerAddress,
) -> Result<Json<Value>> {
    match login(api, id)?.redeem(grant).await {
        Ok(tokens) => Ok(Json(json!({
            "access_token": tokens.access_token,
            "expires_in": tokens.expires_in,
            "refresh_token": tokens.refresh_token,
            "id_token": tokens.id_token,
        }))),
        Err(error) => {
            let is_refused = matches!(error, BrowserLoginError::Refused(_));
            let error = failed(error);
            if is_refused {
                tokio::time::sleep(api.record_login_failure(peer.ip().to_canonical())).await;
            }
            Err(error)
        }
    }
}

#[derive(Deserialize)]
struct LogoutRequest {
    id: String,
    redirect_uri: String,
    id_token: Option<String>,
}

async fn log_out(State(api): State<Api>, body: RequestBody) -> Result<Json<Value>> {
    let request: LogoutRequest = parse(body).await?;
    let login = login(&api, &request.id)?;
    let url = login
        .logout_url(&request.redirect_uri, request.id_token.as_deref())
        .await;
    let url = url.map_err(failed)?;
    Ok(Json(json!({"url": url})))
}

/// Reads a request. The parser's message is left out, because it could quote a token.
async fn parse<T: DeserializeOwned>(body: RequestBody) -> Result<T> {
    let bytes = body.read(BODY_BYTES_MAX).await?;
    serde_json::from_slice(&bytes).map_err(|_| {
        ApiError::bad_request("the request body must be a JSON object with the route's fields")
    })
}

fn login<'a>(api: &'a Api, id: &str) -> Result<&'a BrowserLogin> {
    let mut logins = api.options().single_sign_on.logins.iter();
    let found = logins.find(|login| login.resource_server() == id);
    found.map(|login| &**login).ok_or_else(|| {
        ApiError::NotFound("single sign-on is not enabled for this resource server".to_owned())
    })
}

/// Logs the cause. The response leaves out why a provider is unavailable, because that names the
/// addresses that the broker uses.
fn failed(error: BrowserLoginError) -> ApiError {
    tracing::warn!(%error, "single sign-on to the web UI failed");
    match error {
        BrowserLoginError::Refused(why) => ApiError::bad_request(why),
        BrowserLoginError::Unavailable(_) => ApiError::Unavailable(
            "the broker cannot use the identity provider; see the broker's log".to_owned(),
        ),
    }
}
