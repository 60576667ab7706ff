//! The web interface: files that are part of the program. What they show they ask the HTTP API for.

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};

use crate::methods::get;
use crate::state::Api;

/// Nothing from elsewhere is loaded, and nobody frames the pages.
const SECURITY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

const INDEX: &str = include_str!("../../ui/index.html");

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const DRAWING: &str = "image/svg+xml";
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
    "icon.svg": DRAWING,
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

/// They are served below this prefix. The front page asks for its files beside itself, so behind one its address has to
/// say that it is in a folder.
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
        (header::CONTENT_SECURITY_POLICY, SECURITY),
    ];
    (headers, text).into_response()
}
