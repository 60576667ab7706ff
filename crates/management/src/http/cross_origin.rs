//! CORS, and protection against cross-site request forgery.
//!
//! A browser adds its stored Basic credentials to a form that any site submits. So a request that
//! changes state is refused if the browser marks it as coming from another origin, unless that
//! origin is listed for CORS. Other tools send neither `Origin` nor `Sec-Fetch-Site`, and are
//! not affected. The wildcard `*` admits the pages that bring a login of their own.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;
use crate::state::Api;

/// Middleware: refuses forged requests, and adds the CORS headers for allowed origins.
pub(crate) async fn guard(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (cors, request_headers) = (&api.options().cors, request.headers());
    let is_listed = |name: &[u8]| cors.allow_origins.iter().any(|own| own.as_bytes() == name);
    // Any page can make its origin `null`.
    let origin = request_headers.get(header::ORIGIN);
    let origin = origin.filter(|origin| !matches!(origin.as_bytes(), b"null" | b"*"));
    let named = origin.filter(|own| is_listed(own.as_bytes())).cloned();
    let is_wildcard = origin.is_some() && is_listed(b"*");
    let may_change = named.is_some() || (is_wildcard && has_own_login(&request));
    if !may_change && !request.method().is_safe() && is_from_other_origin(request_headers) {
        return ApiError::CrossSite.into_response();
    }
    if named.is_none() && !is_wildcard {
        return next.run(request).await;
    }
    let is_preflight = request.method() == Method::OPTIONS;
    let wanted_headers = request_headers
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
        .cloned();
    let mut response = next.run(request).await;
    // rabbitmq: rabbit_mgmt_cors
    let headers = response.headers_mut();
    if named.is_some() {
        let allowed = HeaderValue::from_static("true");
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, allowed);
    }
    let origin = named.unwrap_or(HeaderValue::from_static("*"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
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

/// Returns whether a change from a page that only `*` admits cannot carry the browser's stored login.
/// With that login the preflight would fail, but a `POST` that a form could make has no preflight.
fn has_own_login(request: &Request) -> bool {
    let begins = |name: HeaderName, start: &str| {
        let value = request.headers().get(name);
        value.is_some_and(|own| {
            own.as_bytes()
                .to_ascii_lowercase()
                .starts_with(start.as_bytes())
        })
    };
    request.method() != Method::POST
        || begins(header::AUTHORIZATION, "bearer ")
        || (begins(header::CONTENT_TYPE, "application/")
            && !begins(header::CONTENT_TYPE, "application/x-www-form-urlencoded"))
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
