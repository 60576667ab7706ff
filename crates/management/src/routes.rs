//! The table of paths, and what all answers have in common.

mod backup;
mod bindings;
pub(crate) mod clients;
mod cluster;
pub(crate) mod consumers;
mod definitions;
pub(crate) mod diagnostics;
mod disk;
mod events;
mod exchanges;
mod features;
mod health;
mod incidents;
mod limits;
mod logins;
pub(crate) mod messages;
pub(crate) mod nodes;
mod openapi;
pub(crate) mod overview;
mod parameters;
mod permissions;
mod policies;
mod queues;
mod quorum;
mod reload;
mod users;
mod vhosts;
mod web_ui;

use axum::Router;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, options};
use broker_core::metadata::Outcome;

use crate::error::ApiError;
use crate::methods::Methods;
use crate::state::Api;

const GET: &str = "HEAD, GET, OPTIONS";
const GET_PUT: &str = "HEAD, GET, PUT, OPTIONS";
const GET_PUT_DELETE: &str = "HEAD, GET, PUT, DELETE, OPTIONS";
const GET_DELETE: &str = "HEAD, GET, DELETE, OPTIONS";
const GET_POST: &str = "HEAD, GET, POST, OPTIONS";
const GET_POST_DELETE: &str = "GET, POST, DELETE, OPTIONS";
const POST_DELETE: &str = "POST, DELETE, OPTIONS";
const PUT_DELETE: &str = "PUT, DELETE, OPTIONS";
const PUT: &str = "PUT, OPTIONS";
const POST: &str = "POST, OPTIONS";
const DELETE: &str = "DELETE, OPTIONS";

/// All resources of the API.
fn all() -> Paths {
    Paths::new()
        .merge(overview::paths())
        .merge(nodes::paths())
        .merge(vhosts::paths())
        .merge(users::paths())
        .merge(permissions::paths())
        .merge(limits::paths())
        .merge(policies::paths())
        .merge(parameters::paths().holding_secrets())
        .merge(exchanges::paths())
        .merge(queues::paths())
        .merge(cluster::paths())
        .merge(quorum::paths())
        .merge(messages::paths())
        .merge(bindings::paths())
        .merge(clients::paths())
        .merge(consumers::paths())
        .merge(definitions::paths().holding_secrets())
        .merge(backup::paths())
        .merge(features::paths())
        .merge(reload::paths())
        .merge(logins::paths().holding_secrets())
        .merge(health::paths())
        .merge(diagnostics::paths())
        .merge(events::paths())
        .merge(disk::paths())
        .merge(incidents::paths())
        .merge(openapi::paths())
}

/// The HTTP API.
pub(crate) fn api(state: Api) -> Router {
    let prefix = state.options().path_prefix.trim_matches('/').to_owned();
    let served = Router::new()
        .nest("/api", all().router)
        .merge(web_ui::paths(&prefix));
    let served = match prefix.as_str() {
        "" => served,
        _ => Router::new().nest(&format!("/{prefix}"), served),
    };
    served
        .fallback(nothing_here)
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::compression::on_request,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::cross_origin::guard,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::request_body::budgeted,
        ))
        .layer(middleware::map_response(never_cached))
        .with_state(state)
}

/// Resources with their paths: served, and listed for those who describe the API.
pub(crate) struct Paths {
    router: Router<Api>,
    /// Paths below `/api` with what they allow.
    listed: Vec<(&'static str, &'static str)>,
}

impl Paths {
    pub(crate) fn new() -> Self {
        Self {
            router: Router::new(),
            listed: Vec::new(),
        }
    }

    pub(crate) fn route(mut self, path: &'static str, resource: Resource) -> Self {
        self.router = self.router.route(path, resource.methods);
        self.listed.push((path, resource.allow));
        self
    }

    /// Declares that responses of these paths can hold credentials, so they are not compressed.
    fn holding_secrets(mut self) -> Self {
        let exempt = middleware::map_response(crate::compression::exempt);
        self.router = self.router.route_layer(exempt);
        self
    }

    pub(crate) fn merge(mut self, others: Self) -> Self {
        self.router = self.router.merge(others.router);
        self.listed.extend(others.listed);
        self
    }
}

/// One resource: its methods and what it says of them.
pub(crate) struct Resource {
    allow: &'static str,
    methods: MethodRouter<Api>,
}

/// One resource: its methods, `OPTIONS` among them, and the `allow` header on every answer.
// rabbitmq: OPTIONS needs no login, a wrong method is refused before the login
fn resource(allow: &'static str, methods: Methods) -> Resource {
    let with_allow = move |mut response: Response| async move {
        response
            .headers_mut()
            .insert(header::ALLOW, HeaderValue::from_static(allow));
        response
    };
    let methods = methods
        .into_router()
        .merge(options(|| async { StatusCode::OK }))
        .fallback(|| async { StatusCode::METHOD_NOT_ALLOWED })
        .layer(middleware::map_response(with_allow));
    Resource { allow, methods }
}

async fn nothing_here() -> Response {
    let mut response = ApiError::ObjectNotFound.into_response();
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static(GET));
    response
}

async fn never_cached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(
        header::VARY,
        HeaderValue::from_static("accept, accept-encoding, origin"),
    );
    response
}

/// 201 when the change made something that did not exist, else 204.
fn put_answer(outcome: &Outcome) -> StatusCode {
    if outcome.created() {
        StatusCode::CREATED
    } else {
        StatusCode::NO_CONTENT
    }
}

/// 204 when the change removed something.
fn delete_answer(outcome: &Outcome) -> Result<StatusCode, ApiError> {
    if outcome.is_empty() {
        Err(ApiError::ObjectNotFound)
    } else {
        Ok(StatusCode::NO_CONTENT)
    }
}
