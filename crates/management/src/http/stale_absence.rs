//! Keeps a node that is cut off from answering a change with "not found". The other nodes may have
//! declared or replaced the object, and callers take that answer to a deletion for success.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;
use crate::state::Api;

/// Middleware: turns that 404 into a 503, also if the node has caught up while the request waited.
pub(crate) async fn guard(State(api): State<Api>, request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    api.broker().caught_up().await;
    let was_cut_off = api.broker().is_cut_off();
    let response = next.run(request).await;
    if response.status() == StatusCode::NOT_FOUND && (was_cut_off || api.broker().is_cut_off()) {
        let why = "nothing was changed: this node was cut off from the majority of its cluster, and may \
                   not have known the present object; try again or use another node";
        return ApiError::Unavailable(why.to_owned()).into_response();
    }
    response
}
