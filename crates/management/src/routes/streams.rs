//! Routes for the named offsets of streams, and the lists of RabbitMQ's stream protocol.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use broker_core::permission::Operation;
use broker_core::settings::QueueKind;
use management_api::NamedOffset;
use serde_json::Value;

use super::RouteTable;
use super::queues::find;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::{delete, get};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/offsets",
            get(list_offsets).returns_pages::<NamedOffset>(),
        )
        .route(
            "/queues/{vhost}/{queue}/offsets/{name}",
            delete(delete_offset),
        )
        .route("/stream/connections", get(no_clients))
        .route("/stream/connections/{vhost}", get(no_clients_in_vhost))
        .route("/stream/publishers", get(no_clients))
        .route("/stream/publishers/{vhost}", get(no_clients_in_vhost))
        .route("/stream/consumers", get(no_clients))
        .route("/stream/consumers/{vhost}", get(no_clients_in_vhost))
}

fn find_stream(
    api: &Api,
    caller: &Caller,
    vhost: &VhostName,
    queue: &str,
) -> Result<Arc<QueueRecord>> {
    let record = find(api, caller, vhost, queue)?;
    if record.kind != QueueKind::Stream {
        return Err(ApiError::bad_request(format!(
            "queue '{queue}' in vhost '{vhost}' has no named offsets, because it is not a stream"
        )));
    }
    Ok(record)
}

async fn list_offsets(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let record = find_stream(&api, &caller, &VhostName::new(vhost), &queue)?;
    let offsets = api.broker().stream_offsets(record.id).await?;
    run_blocking(move || {
        query.respond(
            offsets.ok_or(ApiError::ObjectNotFound)?,
            |offset| offset.name.as_str(),
            |offset| render::json(&render::named_offset(offset)),
        )
    })
    .await
}

/// Needs the read permission, with which a consumer can also move the offset.
async fn delete_offset(
    caller: Caller,
    Path((vhost, queue, name)): Path<(String, String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    let record = find_stream(&api, &caller, &vhost, &queue)?;
    let operation = Operation::QueueRead { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    if api.broker().delete_stream_offset(record.id, &name).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::ObjectNotFound)
    }
}

/// Lists the clients of the stream protocol. There are none, because it is not served. Clients that
/// use streams over AMQP are in the ordinary lists.
// rabbitmq: the plugin rabbitmq_stream_management
async fn no_clients(query: ListQuery) -> Result<Response> {
    query.respond(Vec::<Value>::new(), |_| "", Value::clone)
}

async fn no_clients_in_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    caller.check_vhost_access(&api.broker().metadata(), &VhostName::new(vhost))?;
    no_clients(query).await
}
