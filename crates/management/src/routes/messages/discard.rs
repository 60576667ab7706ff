//! Routes that discard chosen messages of a queue or a delayed exchange.
//!
//! As with a move, one request examines a bounded part of the queue. It replies when the removals are
//! durable. A message that a consumer gets in the meantime is not removed, and not counted.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use broker::admin::{AuditScope, MessageState, QueuedMessage};
use broker_core::VhostName;
use broker_core::audit::Action;
use broker_core::metadata::QueueId;
use management_api::{DiscardReport, DiscardRequest, MessageSelector, MoveBatch};

use super::delayed::readable_store;
use super::filter::{LastDeath, matches, matches_everything, matches_state};
use super::{forward, selection};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::wall_ms;
use crate::cluster::peers::{self, QueueOperation, QueueOperationKind};
use crate::error::{ApiError, Result};
use crate::http::flags::{DRY_RUN, Flags};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::post;
use crate::http::path_params::Path;
use crate::render;
use crate::routes::RouteTable;
use crate::routes::internal_client::InternalClient;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/discard",
            post(discard)
                .without_general_record()
                .accepts::<DiscardRequest>()
                .returns::<DiscardReport>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/delayed/discard",
            post(discard_delayed)
                .without_general_record()
                .accepts::<DiscardRequest>()
                .returns::<DiscardReport>(),
        )
}

async fn discard(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
    flags: Flags,
    body: Body,
) -> Result<Response> {
    let work = QueueOperationKind::Discard(parse_request(&flags, body)?.into());
    forward::run(
        QueueOperation::new(caller, path, work),
        api,
        ListQuery::default(),
    )
    .await
}

async fn discard_delayed(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
    flags: Flags,
    body: Body,
) -> Result<Response> {
    let request = parse_request(&flags, body)?;
    let (store, is_durable) = readable_store(&api, &caller, &path.0.0, &path.0.1).await?;
    let operation = QueueOperation::new(
        caller,
        path,
        QueueOperationKind::DiscardDelayed(request.clone().into()),
    );
    if !is_durable && api.broker().cluster_nodes().len() > 1 {
        return discard_on_all_nodes(api, operation, request).await;
    }
    let leader = api.broker().remote_leader_of(store);
    forward::run_on(leader, operation, api, ListQuery::default()).await
}

/// Discards from a transient exchange of a cluster. Each node has its own store with its own entry
/// numbers, so the client cannot continue a batch, and this request examines all messages.
async fn discard_on_all_nodes(
    api: Api,
    mut operation: QueueOperation,
    mut request: MoveBatch,
) -> Result<Response> {
    if request.entries.is_some() || request.after.is_some() || request.until.is_some() {
        return Err(ApiError::bad_request(
            "each node numbers the messages of a transient exchange itself; select them with \
             'filter' instead of 'entries', 'after' or 'until'",
        ));
    }
    peers::require_all_responding(&api).await?;
    let (limit, here) = (request.limit, api.broker().cluster_node());
    let mut sum = DiscardReport {
        dry_run: request.dry_run,
        ..DiscardReport::default()
    };
    for node in api.broker().cluster_nodes() {
        (request.after, request.until) = (None, None);
        while limit != Some(sum.matched) {
            request.limit = limit.map(|limit| limit.saturating_sub(sum.matched));
            operation.work = QueueOperationKind::DiscardDelayed(request.clone().into());
            let remote = Some(node.node).filter(|node| Some(*node) != here);
            let response =
                forward::run_on(remote, operation.clone(), api.clone(), ListQuery::default())
                    .await?;
            if !response.status().is_success() {
                return Ok(response);
            }
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
            let part = body
                .ok()
                .and_then(|body| serde_json::from_slice::<DiscardReport>(&body).ok());
            let part = part.ok_or_else(|| {
                ApiError::Internal(format!("node {} sent an invalid report", node.name))
            })?;
            sum.examined += part.examined;
            sum.matched += part.matched;
            sum.discarded += part.discarded;
            (request.after, request.until) = (part.last_entry, request.until.or(part.newest_entry));
            if !part.more {
                break;
            }
        }
    }
    Ok(Json(sum).into_response())
}

fn parse_request(flags: &Flags, mut body: Body) -> Result<MoveBatch> {
    body.0
        .insert(DRY_RUN.name.into(), flags.has(DRY_RUN).into());
    let parsed = serde_json::from_value(body.0.into());
    let DiscardRequest {
        filter,
        after,
        until,
        entries,
        limit,
        rate,
        dry_run,
    } = parsed.map_err(|error| ApiError::bad_request(error.to_string()))?;
    if matches_everything(&filter) && entries.is_none() && limit.is_none() {
        return Err(ApiError::bad_request(
            "a discard needs 'filter', 'entries' or 'limit'; to remove all messages, purge the queue",
        ));
    }
    let request = MoveBatch {
        to: None,
        filter,
        after,
        cursor: None,
        until,
        entries,
        limit,
        rate,
        dry_run,
        address: None,
        tally: None,
    };
    selection::check(&request)?;
    Ok(request)
}

/// The queue, or the store of a delayed exchange, that a request discards from.
pub(super) struct DiscardSource {
    pub(super) id: QueueId,
    /// The name of the audit event.
    pub(super) event: &'static str,
}

/// Runs one request on the node that leads its source.
pub(super) async fn run(
    operation: QueueOperation,
    source: DiscardSource,
    api: Api,
    request: MoveBatch,
) -> Result<Response> {
    // Run in a separate task: the audit record must be written even if the client disconnects.
    let scope = AuditScope::new(AuditScope::current_actor());
    let work = tokio::spawn(scope.run(run_batch(operation, source, api, Arc::new(request))));
    let report = work
        .await
        .map_err(|error| ApiError::Internal(format!("failed to discard messages: {error}")))?;
    Ok(Json(report?).into_response())
}

async fn run_batch(
    operation: QueueOperation,
    source: DiscardSource,
    api: Api,
    request: Arc<MoveBatch>,
) -> Result<DiscardReport> {
    let (begun, vhost) = (
        tokio::time::Instant::now(),
        VhostName::new(&operation.vhost),
    );
    let (reading, wanted) = (api.clone(), request.clone());
    let (mut report, chosen) = run_blocking(move || select(&reading, source.id, &wanted)).await?;
    if request.dry_run || chosen.is_empty() {
        return Ok(report);
    }
    let mut client = InternalClient::open(api.broker(), &operation.caller, &vhost).await?;
    let discarded = client.channel().discard_messages(source.id, &chosen).await;
    client.close().await;
    report.discarded = discarded?;
    if report.discarded > 0 {
        let action = Action::named(source.event, Some(&vhost), &operation.queue)
            .number("messages", report.discarded);
        api.broker()
            .audit(action.text("filter", render::json(&request.filter).to_string()));
    }
    selection::pace(&request, begun, report.discarded).await;
    Ok(report)
}

/// Returns the report of a dry run, and the entries that match.
fn select(api: &Api, queue: QueueId, request: &MoveBatch) -> Result<(DiscardReport, Vec<u64>)> {
    let count = selection::messages_max(request);
    let found = selection::candidates(api, queue, request, 0..=u64::MAX, count)?;
    let mut report = DiscardReport {
        dry_run: request.dry_run,
        newest_entry: found.newest_entry,
        more: found.is_partial,
        ..DiscardReport::default()
    };
    // The key has selected the candidates. Like the state, it needs no content.
    let filter = MessageSelector {
        deduplication_key: None,
        state: None,
        ..request.filter.clone()
    };
    let (memory, mut chosen) = (api.memory().reservation(), Vec::new());
    let mut reader = api.broker().message_reader(queue);
    for message in found.messages {
        if request.limit.is_some_and(|limit| report.matched >= limit) {
            report.more = true;
            break;
        }
        let entry = message.entry;
        report.examined += 1;
        report.last_entry = Some(entry);
        let is_held = matches!(
            message.state,
            MessageState::Unacked { .. } | MessageState::DeadLettering { .. }
        );
        if is_held
            || !matches_state(&request.filter, &message.state)
            || request
                .entries
                .as_ref()
                .is_some_and(|entries| !entries.contains(&entry))
        {
            continue;
        }
        if !matches_everything(&filter) {
            memory.resize_blocking(message.bytes as usize)?;
            if !content_matches(&filter, &reader.load(message)) {
                continue;
            }
        }
        report.matched += 1;
        chosen.push(entry);
    }
    Ok((report, chosen))
}

fn content_matches(filter: &MessageSelector, message: &QueuedMessage) -> bool {
    let is_match = message.with_view(|view| {
        let properties = amqp::Properties::trusted(view.properties);
        matches(
            filter,
            &message.state,
            &properties,
            view.routing_key,
            LastDeath::of(&properties).as_ref(),
            wall_ms(),
        )
    });
    is_match == Some(true)
}
