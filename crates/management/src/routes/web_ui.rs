//! Serves the web UI from files embedded in the program. The UI gets its data from the HTTP API.

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};

use crate::methods::get;
use crate::state::Api;

/// The content security policy: no resources from other origins, and no embedding in frames.
const SECURITY_POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

const INDEX: &str = include_str!("../../ui/index.html");

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SVG: &str = "image/svg+xml";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal: $kind:ident),+ $(,)?) => {
        &[$((concat!("/", $name), $kind, include_str!(concat!("../../ui/", $name)))),+]
    };
}

/// Path, content type and text of each file.
const FILES: &[(&str, &str, &str)] = files![
    "index.html": HTML,
    "style.css": STYLE,
    "icon.svg": SVG,
    "admin.js": SCRIPT,
    "api.js": SCRIPT,
    "app.js": SCRIPT,
    "bindings.js": SCRIPT,
    "connections.js": SCRIPT,
    "elements.js": SCRIPT,
    "exchanges.js": SCRIPT,
    "figures.js": SCRIPT,
    "messages.js": SCRIPT,
    "overview.js": SCRIPT,
    "parts.js": SCRIPT,
    "queues.js": SCRIPT,
    "table.js": SCRIPT,
];

/// Returns the routes of the UI, which the caller nests under `prefix`. The start page loads its
/// files by relative URLs, so with a prefix it redirects to `index.html` inside that directory.
pub(super) fn paths(prefix: &str) -> Router<Api> {
    let elsewhere = (!prefix.is_empty()).then(|| format!("/{prefix}/index.html"));
    let front_page = async move || match elsewhere {
        Some(address) => Redirect::temporary(&address).into_response(),
        None => page(HTML, INDEX),
    };
    let router = Router::new().route("/", get(front_page).into_router());
    FILES.iter().fold(router, |router, &(path, kind, text)| {
        let file = move || async move { page(kind, text) };
        router.route(path, get(file).into_router())
    })
}

fn page(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, SECURITY_POLICY),
    ];
    (headers, text).into_response()
}
