//! CORS, and protection against cross-site request forgery.
//!
//! A browser adds its stored Basic credentials to a form that any site submits. So a request that
//! changes state is refused if the browser marks it as coming from another origin, unless that
//! origin is configured for CORS. Other tools send neither `Origin` nor `Sec-Fetch-Site`, and are
//! not affected.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;
use crate::state::Api;

/// Middleware: refuses forged requests, and adds the CORS headers for allowed origins.
pub(crate) async fn guard(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (cors, request_headers) = (&api.options().cors, request.headers());
    let is_allowed = |origin: &&HeaderValue| {
        let mut allowed = cors.allow_origins.iter();
        allowed.any(|allowed| allowed == "*" || allowed.as_bytes() == origin.as_bytes())
    };
    let Some(origin) = request_headers
        .get(header::ORIGIN)
        .filter(is_allowed)
        .cloned()
    else {
        if !request.method().is_safe() && is_from_other_origin(request_headers) {
            return ApiError::CrossSite.into_response();
        }
        return next.run(request).await;
    };
    let is_preflight = request.method() == Method::OPTIONS;
    let wanted_headers = request_headers
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
        .cloned();
    let mut response = next.run(request).await;
    // rabbitmq: rabbit_mgmt_cors
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
        HeaderValue::from_static("true"),
    );
    if is_preflight {
        let preflight = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                headers.get(header::ALLOW).cloned(),
            ),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, wanted_headers),
            (
                header::ACCESS_CONTROL_MAX_AGE,
                cors.max_age_s.map(HeaderValue::from),
            ),
        ];
        headers.extend(
            preflight
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?))),
        );
    }
    response
}

fn is_from_other_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    // Browsers send the header above only to HTTPS and loopback addresses.
    let Some(origin) = headers.get(header::ORIGIN) else {
        return false;
    };
    let origin = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.split_once("://"));
    let hosts = ["host", "x-forwarded-host"].map(|name| headers.get(name));
    let mut hosts = hosts.into_iter().flatten().map(HeaderValue::as_bytes);
    !origin
        .is_some_and(|(_, origin)| hosts.any(|host| host.eq_ignore_ascii_case(origin.as_bytes())))
}
