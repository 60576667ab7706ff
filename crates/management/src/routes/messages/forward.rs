//! Runs peek and move operations on the queue's leader. Any other node either has no replica or
//! does not know which consumer holds which message.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use broker::observe::Which;
use broker_core::metadata::QueueRecord;
use broker_core::permission::Operation;
use serde_json::{Value, json};

use super::{enter, move_messages, peek};
use crate::error::{ApiError, Result};
use crate::list::ListQuery;
use crate::peers::{self, Errand, Question, Work};
use crate::state::Api;

/// The timeout of a forwarded operation. It exceeds the longest time that a rate-limited move
/// takes.
const PATIENCE: Duration = Duration::from_secs(50);
/// The largest response body that is sent to another node.
const ANSWER_BYTES_MAX: usize = 128 << 20;

/// Runs the operation on this node if it leads the queue, and otherwise forwards it to the leader.
pub(super) async fn run(operation: Errand, api: Api, query: ListQuery) -> Result<Response> {
    let Some(node) = api
        .broker()
        .decided_at(readable_queue(&operation, &api)?.id)
    else {
        return run_here(operation, api, query).await;
    };
    let told = peers::ask_within(
        &api,
        node,
        Question::Errand(Box::new(operation)),
        &query,
        PATIENCE,
    )
    .await;
    let (status, body): (u16, String) = serde_json::from_value(told.into()).map_err(|_| {
        ApiError::Unavailable(format!(
            "node {}, which hosts the queue, did not respond",
            api.node_name(node)
        ))
    })?;
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    Ok((status, [(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Runs an operation that a peer forwarded. Returns the HTTP status and the body as two rows.
pub(crate) async fn run_for_peer(operation: Errand, api: Api, query: ListQuery) -> Vec<Value> {
    let (head, body) = run_here(operation, api, query)
        .await
        .into_response()
        .into_parts();
    let body = axum::body::to_bytes(body, ANSWER_BYTES_MAX).await;
    body.map_or_else(
        |_| Vec::new(),
        |body| {
            vec![
                json!(head.status.as_u16()),
                json!(String::from_utf8_lossy(&body)),
            ]
        },
    )
}

async fn run_here(operation: Errand, api: Api, query: ListQuery) -> Result<Response> {
    let record = readable_queue(&operation, &api)?;
    if !api.broker().decides_in(record.id) {
        return Err(ApiError::Unavailable(
            "the queue currently has no leader; try again later".into(),
        ));
    }
    let memory = api.memory().reservation();
    match operation.work {
        Work::Peek => peek::look(record, query, api, Which::All, memory).await,
        Work::Unacked => peek::look(record, query, api, Which::Unacked, memory).await,
        Work::Move(request) => Ok(
            move_messages::relocate(operation.caller, record, api, *request)
                .await?
                .into_response(),
        ),
    }
}

/// Returns the queue, if the caller has read permission for it.
fn readable_queue(operation: &Errand, api: &Api) -> Result<Arc<QueueRecord>> {
    let (vhost, queue) = (
        enter(api, &operation.caller, &operation.vhost)?,
        &operation.queue,
    );
    let metadata = api.broker().metadata();
    let record = metadata
        .vhost(&vhost)?
        .queue(queue)
        .ok_or(ApiError::ObjectNotFound)?;
    operation
        .caller
        .permit(&metadata, &vhost, &Operation::QueueRead { queue })?;
    Ok(record.clone())
}
