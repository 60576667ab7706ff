//! The route table of the HTTP API, and the middleware that applies to every request.
//!
//! Each submodule serves one kind of resource and declares its routes in a `paths` function. The
//! same [`RouteTable`] produces both the router and the OpenAPI document.

pub(crate) mod audit;
pub(crate) mod auth_cache;
mod backup;
mod bindings;
pub(crate) mod clients;
mod cluster;
pub(crate) mod consumers;
mod definitions;
pub(crate) mod diagnostics;
pub(crate) mod disk;
mod events;
mod exchanges;
mod features;
mod federation;
pub(crate) mod groups;
mod health;
mod incidents;
mod limits;
mod login_test;
mod logins;
pub(crate) mod messages;
pub(crate) mod nodes;
mod openapi;
pub(crate) mod overview;
mod parameters;
mod permissions;
mod policies;
mod policy_plan;
mod problems;
pub(crate) mod queue_reports;
mod queues;
mod quorum;
mod reload;
mod setting_hints;
mod shovels;
mod single_sign_on;
mod streams;
mod users;
mod vhosts;
mod web_ui;

use axum::Router;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::options;
use broker_core::metadata::MetadataOutcome;

use crate::error::ApiError;
use crate::methods::Methods;
use crate::operation_spec::OperationSpec;
use crate::state::Api;

/// The `allow` header of a path that does not exist.
const ALLOW_NOT_FOUND: &str = "HEAD, GET, OPTIONS";

/// Returns all routes of the API.
fn all() -> RouteTable {
    RouteTable::new()
        .merge(overview::paths())
        .merge(nodes::paths())
        .merge(vhosts::paths())
        .merge(users::paths())
        .merge(permissions::paths())
        .merge(limits::paths())
        .merge(policies::paths())
        .merge(policy_plan::paths())
        .merge(setting_hints::paths())
        .merge(parameters::paths().with_secrets())
        .merge(shovels::paths())
        .merge(federation::paths())
        .merge(exchanges::paths())
        .merge(queues::paths())
        .merge(cluster::paths())
        .merge(groups::paths())
        .merge(quorum::paths())
        .merge(streams::paths())
        .merge(messages::paths())
        .merge(bindings::paths())
        .merge(clients::paths())
        .merge(consumers::paths())
        .merge(definitions::paths().with_secrets())
        .merge(backup::paths())
        .merge(features::paths())
        .merge(reload::paths())
        .merge(logins::paths().with_secrets())
        .merge(login_test::paths().with_secrets())
        .merge(auth_cache::paths())
        .merge(single_sign_on::paths().with_secrets())
        .merge(health::paths())
        .merge(diagnostics::paths())
        .merge(events::paths())
        .merge(audit::paths())
        .merge(disk::paths())
        .merge(incidents::paths())
        .merge(problems::paths())
        .merge(openapi::paths())
}

/// Returns the router of the management listener: the API, the probes and the web UI.
pub(crate) fn api(state: Api) -> Router {
    let prefix = state.options().path_prefix.trim_matches('/').to_owned();
    let served = Router::new()
        .nest("/api", all().router)
        .merge(crate::prometheus::probe_paths())
        .merge(web_ui::paths(&prefix));
    let served = match prefix.as_str() {
        "" => served,
        _ => Router::new().nest(&format!("/{prefix}"), served),
    };
    served
        .fallback(not_found)
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::request_audit::record_request,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::compression::compress_response,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::cross_origin::guard,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::request_body::enforce_budget,
        ))
        .layer(middleware::map_response(add_cache_headers))
        .with_state(state)
}

/// A set of routes: the router that serves them, and their descriptions for the OpenAPI document.
pub(crate) struct RouteTable {
    router: Router<Api>,
    /// Paths below `/api` with their operations.
    listed: Vec<(&'static str, Vec<OperationSpec>)>,
}

impl RouteTable {
    pub(crate) fn new() -> Self {
        Self {
            router: Router::new(),
            listed: Vec::new(),
        }
    }

    /// Adds a path with its methods and `OPTIONS`. Every response has the `allow` header.
    // rabbitmq: OPTIONS needs no login, a wrong method is refused before the login
    pub(crate) fn route(mut self, path: &'static str, methods: Methods) -> Self {
        let allow = methods.allow_header();
        let with_allow = move |mut response: Response| {
            response.headers_mut().insert(header::ALLOW, allow.clone());
            std::future::ready(response)
        };
        let (handlers, operations) = methods.into_parts();
        let handlers = handlers
            .merge(options(|| async { StatusCode::OK }))
            .fallback(|| async { StatusCode::METHOD_NOT_ALLOWED })
            .layer(middleware::map_response(with_allow));
        self.router = self.router.route(path, handlers);
        self.listed.push((path, operations));
        self
    }

    /// Declares that responses of these routes can contain credentials, so they are not compressed.
    fn with_secrets(mut self) -> Self {
        let exempt = middleware::map_response(crate::compression::mark_secret);
        self.router = self.router.route_layer(exempt);
        self
    }

    pub(crate) fn merge(mut self, others: Self) -> Self {
        self.router = self.router.merge(others.router);
        self.listed.extend(others.listed);
        self
    }
}

async fn not_found() -> Response {
    let mut response = ApiError::ObjectNotFound.into_response();
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static(ALLOW_NOT_FOUND));
    response
}

async fn add_cache_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(
        header::VARY,
        HeaderValue::from_static("accept, accept-encoding, origin"),
    );
    response
}

/// Returns 201 if the change created an object, and otherwise 204.
fn put_status(outcome: &MetadataOutcome) -> StatusCode {
    if outcome.created() {
        StatusCode::CREATED
    } else {
        StatusCode::NO_CONTENT
    }
}

/// Returns 204 if the change removed something, and otherwise a 404 error.
fn delete_status(outcome: &MetadataOutcome) -> Result<StatusCode, ApiError> {
    if outcome.is_empty() {
        Err(ApiError::ObjectNotFound)
    } else {
        Ok(StatusCode::NO_CONTENT)
    }
}
