//! Serves the web UI from files embedded in the program. The UI gets its data from the HTTP API.

use axum::Router;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::http::methods::get;
use crate::state::Api;

/// The content security policy: only the UI's own files and the API, no inline scripts or styles,
/// and no embedding in frames. Without a Trusted Types policy, no string can be parsed as HTML.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self'; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; \
     form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const INDEX: &str = include_str!("../../ui/index.html");

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SVG: &str = "image/svg+xml";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

macro_rules! files {
    ($($name:literal: $kind:ident),+ $(,)?) => {
        &[$((concat!("/", $name), $kind, include_str!(concat!("../../ui/", $name)))),+]
    };
}

/// Path, content type and text of each file.
const FILES: &[(&str, &str, &str)] = files![
    "icon.svg": SVG,
    "index.html": HTML,
    "style.css": STYLE,
    "admin.js": SCRIPT,
    "api.js": SCRIPT,
    "app.js": SCRIPT,
    "bindings.js": SCRIPT,
    "connections.js": SCRIPT,
    "elements.js": SCRIPT,
    "exchanges.js": SCRIPT,
    "figures.js": SCRIPT,
    "messages.js": SCRIPT,
    "parts.js": SCRIPT,
    "permissions.js": SCRIPT,
    "reasons.js": SCRIPT,
    "routes.js": SCRIPT,
    "session.js": SCRIPT,
    "single-sign-on.js": SCRIPT,
    "table.js": SCRIPT,
    "values.js": SCRIPT,
    "vhosts.js": SCRIPT,
    "components/backup.js": SCRIPT,
    "components/badges.js": SCRIPT,
    "components/balance.js": SCRIPT,
    "components/chart.js": SCRIPT,
    "components/close-connection.js": SCRIPT,
    "components/column-choice.js": SCRIPT,
    "components/consent.js": SCRIPT,
    "components/consumer-columns.js": SCRIPT,
    "components/conversion.js": SCRIPT,
    "components/dialog.js": SCRIPT,
    "components/differences.js": SCRIPT,
    "components/discard-dialog.js": SCRIPT,

"components/disk-report.js": SCRIPT,
    "components/download.js": SCRIPT,
    "components/form-dialog.js": SCRIPT,
    "components/header.js": SCRIPT,
    "components/history.js": SCRIPT,
    "components/layout.js": SCRIPT,
    "components/link-form.js": SCRIPT,
    "components/message-browser.js": SCRIPT,
    "components/message-selection.js": SCRIPT,
    "components/message.js": SCRIPT,
    "components/move-dialog.js": SCRIPT,
    "components/node-actions.js": SCRIPT,
    "components/node-table.js": SCRIPT,
    "components/permissions.js": SCRIPT,
    "components/policy-files.js": SCRIPT,
    "components/problems.js": SCRIPT,
    "components/queue-changes.js": SCRIPT,
    "components/queue-controls.js": SCRIPT,
    "components/replicas.js": SCRIPT,
    "components/selection.js": SCRIPT,
    "components/settings-editor.js": SCRIPT,
    "components/toolbar.js": SCRIPT,
    "pages/audit.js": SCRIPT,
    "pages/channel.js": SCRIPT,
    "pages/cluster.js": SCRIPT,
    "pages/consumers.js": SCRIPT,
    "pages/dead-letters.js": SCRIPT,
    "pages/definitions.js": SCRIPT,
    "pages/features.js": SCRIPT,
    "pages/links.js": SCRIPT,
    "pages/node.js": SCRIPT,
    "pages/overview.js": SCRIPT,
    "pages/policies.js": SCRIPT,
    "pages/queue.js": SCRIPT,
    "pages/queues.js": SCRIPT,
    "pages/search.js": SCRIPT,
    "pages/stream.js": SCRIPT,
    "pages/users.js": SCRIPT,
    "pages/vhost.js": SCRIPT,
    "vendor/uplot/LICENSE": TEXT,
    "vendor/uplot/uPlot.esm.js": SCRIPT,
    "vendor/uplot/uPlot.min.css": STYLE,
];

/// Returns the routes of the UI, which the caller nests under `prefix`. The start page loads its
/// files by relative URLs, so with a prefix it redirects to `index.html` inside that directory.
pub(super) fn paths(prefix: &str) -> Router<Api> {
    // Only this constructor accepts a prefix that is not ASCII.
    let start = HeaderValue::from_bytes(format!("/{prefix}/index.html").as_bytes());
    let redirect = start.ok().filter(|_| !prefix.is_empty());
    let front_page = async move || match redirect {
        Some(address) => (
            StatusCode::TEMPORARY_REDIRECT,
            [(header::LOCATION, address)],
        )
            .into_response(),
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
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, text).into_response()
}
