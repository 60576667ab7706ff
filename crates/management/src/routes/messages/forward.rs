//! Runs operations on messages on the queue's leader. Any other node either has no replica or
//! does not know which consumer holds which message.

use std::sync::Arc;

use axum::body::HttpBody;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use broker::admin::MessageStateFilter;
use broker_core::Refusal;
use broker_core::metadata::QueueRecord;
use broker_core::permission::Operation;
use broker_core::refusal::StreamError;
use broker_core::settings::QueueKind;

use super::delayed::{self, readable_store};
use super::discard::{self, DiscardSource};
use super::{browse, check_session_access, death_summary, filter, groups, move_messages, peek};
use crate::cluster::peers::delegation::{self, Delegation};
use crate::cluster::peers::{self, QueueOperation, QueueOperationKind, queries};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::state::Api;

/// The largest response body that is sent to another node.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Runs the operation on this node if it leads the queue, and otherwise forwards it to the leader.
pub(super) async fn run(operation: QueueOperation, api: Api, query: ListQuery) -> Result<Response> {
    let record = readable_queue(&operation, &api).await?;
    if record.kind == QueueKind::Stream {
        return match operation.work {
            QueueOperationKind::Peek => browse::browse(api, record.id, query).await,
            _ => Err(Refusal::stream(StreamError::Action, &record.name, &record.vhost).into()),
        };
    }
    run_on(
        api.broker().remote_leader_of(record.id),
        operation,
        api,
        query,
    )
    .await
}

/// Runs the operation on another node, or without one on this node.
pub(super) async fn run_on(
    node: Option<u64>,
    mut operation: QueueOperation,
    api: Api,
    query: ListQuery,
) -> Result<Response> {
    check_filter(&operation.work, &query)?;
    let Some(node) = node else {
        return run_locally(operation, api, query).await;
    };
    let permissions = operation.caller.permission_source();
    let delegation = permissions.map(|permissions| Delegation::begin(&api, permissions));
    operation.ticket = delegation.as_ref().map(|delegation| delegation.ticket);
    let operation = Box::new(operation);
    let (status, body) = peers::ask(&api, node, queries::Forward { operation, query }).await?;
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    Ok((status, [(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Refuses an invalid filter.
fn check_filter(work: &QueueOperationKind, query: &ListQuery) -> Result<()> {
    match work {
        QueueOperationKind::Peek | QueueOperationKind::Unacked => {
            filter::check(&filter::filter_from_query(query)?)
        }
        QueueOperationKind::Move(request)
        | QueueOperationKind::Discard(request)
        | QueueOperationKind::DiscardDelayed(request) => filter::check(&request.filter),
        QueueOperationKind::Deaths | QueueOperationKind::Groups => Ok(()),
    }
}

/// Runs an operation that a peer forwarded. Returns the HTTP status and the body, or `None` if the
/// body cannot be read.
pub(crate) async fn run_for_peer(
    mut operation: QueueOperation,
    api: Api,
    query: ListQuery,
) -> Option<(u16, String)> {
    if let Some(ticket) = operation.ticket {
        let permissions = delegation::permissions_of(&api, ticket);
        operation.caller.set_permission_source(permissions);
    }
    let mut response = run_locally(operation, api, query).await.into_response();
    if response.body().size_hint().lower() > RESPONSE_BYTES_MAX as u64 {
        let why = format!(
            "the response exceeds the {RESPONSE_BYTES_MAX} bytes that one node passes to another; \
             lower `truncate`, or ask the node that leads the queue"
        );
        response = ApiError::bad_request(why).into_response();
    }
    let (head, body) = response.into_parts();
    let body = axum::body::to_bytes(body, RESPONSE_BYTES_MAX).await.ok()?;
    let body = String::from_utf8_lossy(&body).into_owned();
    Some((head.status.as_u16(), body))
}

async fn run_locally(operation: QueueOperation, api: Api, query: ListQuery) -> Result<Response> {
    let work = operation.work.clone();
    if let QueueOperationKind::DiscardDelayed(request) = work {
        let (id, is_durable) =
            readable_store(&api, &operation.caller, &operation.vhost, &operation.queue).await?;
        if is_durable && !api.broker().leads_queue_after_resync(id).await {
            return Err(delayed::no_leader());
        }
        let source = DiscardSource {
            id,
            event: "exchange.messages.discarded",
        };
        return discard::run(operation, source, api, *request).await;
    }
    let record = readable_queue(&operation, &api).await?;
    if !api.broker().leads_queue_after_resync(record.id).await {
        return Err(ApiError::Unavailable(
            "the queue currently has no leader; try again later".into(),
        ));
    }
    let memory = query.reservation(api.memory());
    match work {
        QueueOperationKind::Groups => groups::list_locally(&record, api).await,
        QueueOperationKind::Discard(request) | QueueOperationKind::DiscardDelayed(request) => {
            let source = DiscardSource {
                id: record.id,
                event: "queue.messages.discarded",
            };
            discard::run(operation, source, api, *request).await
        }
        QueueOperationKind::Peek => {
            peek::peek_locally(record.id, query, api, MessageStateFilter::All, memory).await
        }
        QueueOperationKind::Unacked => {
            peek::peek_locally(record.id, query, api, MessageStateFilter::Unacked, memory).await
        }
        QueueOperationKind::Deaths => {
            death_summary::summarize_locally(record.id, api, memory).await
        }
        QueueOperationKind::Move(request) => {
            let report = move_messages::run_move(operation, record, api, *request).await?;
            Ok(report.into_response())
        }
    }
}

/// Returns the queue, if the caller has read permission for it.
async fn readable_queue(operation: &QueueOperation, api: &Api) -> Result<Arc<QueueRecord>> {
    let (vhost, queue) = (
        check_session_access(api, &operation.caller, &operation.vhost)?,
        &operation.queue,
    );
    let read = Operation::QueueRead { queue };
    let permitted = operation.caller.authorize(api, &vhost, &read).await;
    let metadata = api.broker().metadata();
    let record = metadata
        .vhost(&vhost)?
        .queue(queue)
        .ok_or(ApiError::ObjectNotFound)?;
    permitted?;
    Ok(record.clone())
}
