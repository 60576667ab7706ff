//! The route table of the HTTP API, and the middleware that applies to every request.
//!
//! Each submodule serves one kind of resource and declares its routes in a `paths` function. The
//! same [`RouteTable`] produces both the router and the OpenAPI document. Every route also needs
//! an entry in `access_table` and, unless it is a `GET`, in `option_table`.

mod access_check;
mod access_table;
pub(crate) mod audit;
mod auth_cache;
mod backup;
mod bindings;
mod change;
pub(crate) mod clients;
mod cluster;
pub(crate) mod consumers;
mod conversions;
mod definitions;
pub(crate) mod diagnostics;
pub(crate) mod disk;
mod dry_run;
mod events;
mod exchanges;
mod features;
mod federation;
pub(crate) mod groups;
mod health;
mod incidents;
mod init;
mod internal_client;
mod limits;
mod login_test;
mod logins;
pub(crate) mod messages;
pub(crate) mod nodes;
mod openapi;
mod option_check;
mod option_table;
pub(crate) mod overview;
mod parameters;
mod password_hashes;
mod permissions;
mod policies;
mod policy_files;
mod policy_plan;
mod problems;
mod queue_changes;
pub(crate) mod queue_reports;
mod queues;
mod quorum;
mod reload;
mod resize;
pub(crate) mod scrub;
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
use axum::routing::{MethodRouter, options};
use broker_core::metadata::MetadataOutcome;

use crate::error::ApiError;
use crate::http::methods::Methods;
use crate::http::operation_spec::OperationSpec;
use crate::state::Api;

/// The `allow` header of a path that does not exist.
const ALLOW_NOT_FOUND: &str = "HEAD, GET, OPTIONS";

/// Returns all routes of the API.
fn all() -> RouteTable {
    RouteTable::new()
        .merge(overview::paths())
        .merge(init::paths())
        .merge(nodes::paths())
        .merge(vhosts::paths())
        .merge(users::paths())
        .merge(permissions::paths())
        .merge(limits::paths())
        .merge(policies::paths())
        .merge(policy_files::paths())
        .merge(policy_plan::paths())
        .merge(setting_hints::paths())
        .merge(parameters::paths().with_secrets())
        .merge(shovels::paths())
        .merge(federation::paths())
        .merge(exchanges::paths())
        .merge(queue_changes::paths())
        .merge(conversions::paths())
        .merge(queues::paths())
        .merge(cluster::paths())
        .merge(groups::paths())
        .merge(resize::paths())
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
        .merge(scrub::paths())
        .merge(logins::paths().with_secrets())
        .merge(password_hashes::paths().with_secrets())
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
        .nest("/api", all().into_router(&state))
        .merge(crate::prometheus::probe_paths())
        .merge(web_ui::paths(&prefix));
    let served = match prefix.as_str() {
        "" => served,
        _ => Router::new().nest(&format!("/{prefix}"), served),
    };
    served
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::http::stale_absence::guard,
        ))
        .fallback(not_found)
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::http::request_audit::record_request,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::http::compression::compress_response,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::http::cross_origin::guard,
        ))
        .layer(middleware::from_fn_with_state(
            state.clone(),
            crate::http::raw_body::enforce_budget,
        ))
        .layer(middleware::map_response(add_cache_headers))
        .with_state(state)
}

/// A set of routes, from which the router and the OpenAPI document are built.
pub(crate) struct RouteTable {
    routes: Vec<Route>,
}

struct Route {
    /// The path below `/api`.
    path: &'static str,
    methods: Methods,
    has_secrets: bool,
}

impl RouteTable {
    pub(crate) fn new() -> Self {
        Self { routes: Vec::new() }
    }

    /// Adds a path with its methods.
    pub(crate) fn route(mut self, path: &'static str, methods: Methods) -> Self {
        self.routes.push(Route {
            path,
            methods,
            has_secrets: false,
        });
        self
    }

    /// Declares that responses of these routes can contain credentials, so they are not compressed.
    fn with_secrets(mut self) -> Self {
        for route in &mut self.routes {
            route.has_secrets = true;
        }
        self
    }

    pub(crate) fn merge(mut self, others: Self) -> Self {
        self.routes.extend(others.routes);
        self
    }

    /// Returns each path with its operations.
    fn into_operations(self) -> impl Iterator<Item = (&'static str, Vec<OperationSpec>)> {
        let routes = self.routes.into_iter();
        routes.map(|route| (route.path, route.methods.into_operations()))
    }

    /// Serves each route behind the checks of access and of options, and adds `OPTIONS`. Every
    /// response has the `allow` header.
    // rabbitmq: OPTIONS needs no login, a wrong method is refused before the login
    fn into_router(self, api: &Api) -> Router<Api> {
        let mut router: Router<Api> = Router::new();
        for route in self.routes {
            let allow = route.methods.allow_header();
            let with_allow = move |mut response: Response| {
                response.headers_mut().insert(header::ALLOW, allow.clone());
                std::future::ready(response)
            };
            let check =
                middleware::from_fn_with_state((api.clone(), route.path), access_check::enforce);
            let option_check =
                middleware::from_fn_with_state((api.clone(), route.path), option_check::enforce);
            let mut handlers: MethodRouter<Api> = route
                .methods
                .into_router()
                .route_layer(option_check)
                .route_layer(check)
                .merge(options(|| async { StatusCode::OK }))
                .fallback(|| async { StatusCode::METHOD_NOT_ALLOWED })
                .layer(middleware::map_response(with_allow));
            if route.has_secrets {
                handlers = handlers.layer(middleware::map_response(
                    crate::http::compression::mark_secret,
                ));
            }
            router = router.route(route.path, handlers);
        }
        router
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
