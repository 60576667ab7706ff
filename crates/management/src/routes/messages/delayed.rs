//! The route that lists the messages waiting in a delayed exchange.
//!
//! They are in the exchange's *store*, a hidden queue in which they expire when they are due. The
//! store of a durable exchange is read on its leader. A transient exchange has one on each node.

use axum::Json;
use axum::extract::State;
use broker::admin::MessageStateFilter;
use broker_core::metadata::QueueId;
use broker_core::permission::Operation;
use management_api::QueuedMessage;

use super::check_session_access;
use super::peek::{PAGE_QUERY, PeekOptions, read_page};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::peers::{self, queries};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::http::paths::exchange_name;
use crate::routes::RouteTable;
use crate::state::Api;
use crate::state::memory_budget::Reservation;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        "/exchanges/{vhost}/{exchange}/delayed",
        get(list)
            .with_query(PAGE_QUERY)
            .returns_list::<QueuedMessage>(),
    )
}

async fn list(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
    memory: Reservation,
) -> Result<Json<Vec<QueuedMessage>>> {
    let (store, is_durable) =
        readable_store(&api, &caller, &vhost, exchange_name(&exchange)).await?;
    let options = PeekOptions::parse(&query)?;
    let question = queries::DelayedPage { store, query };
    let pages = if !is_durable {
        peers::ask_all(&api, question).await.partial()
    } else if let Some(leader) = api.broker().remote_leader_of(store) {
        let [page] = peers::ask(&api, leader, question).await?;
        return Ok(Json(page));
    } else if api.broker().leads_queue(store) {
        Vec::new()
    } else {
        return Err(no_leader());
    };
    let mut messages = run_blocking(move || read(&api, store, &options, &memory)).await?;
    for [page] in pages {
        messages.extend(page);
    }
    Ok(Json(messages))
}

/// The error of a node that neither leads a durable store nor can forward to its leader.
pub(super) fn no_leader() -> ApiError {
    ApiError::Unavailable(
        "the exchange's messages currently have no leader; try again later".into(),
    )
}

/// Returns the exchange's store and whether it is durable, if the caller has read permission.
pub(super) async fn readable_store(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    exchange: &str,
) -> Result<(QueueId, bool)> {
    let vhost = check_session_access(api, caller, vhost)?;
    let operation = Operation::ExchangeRead { exchange };
    let permitted = caller.authorize(api, &vhost, &operation).await;
    let metadata = api.broker().metadata();
    let found = metadata.vhost(&vhost)?.exchange(exchange);
    let record = found.ok_or(ApiError::ObjectNotFound)?.record();
    permitted?;
    let Some(store) = record.delay_store else {
        return Err(ApiError::bad_request(format!(
            "exchange '{exchange}' holds no messages, because its type is not x-delayed-message"
        )));
    };
    Ok((store, record.durable))
}

/// Returns this node's reply to [`queries::DelayedPage`].
pub(crate) fn local_page(
    api: &Api,
    store: QueueId,
    query: &ListQuery,
) -> Result<Vec<QueuedMessage>> {
    let options = PeekOptions::parse(query)?;
    read(api, store, &options, &query.reservation(api.memory()))
}

fn read(
    api: &Api,
    store: QueueId,
    options: &PeekOptions,
    memory: &Reservation,
) -> Result<Vec<QueuedMessage>> {
    let mut messages = read_page(api, store, MessageStateFilter::All, options, memory)?;
    for message in &mut messages {
        "delayed".clone_into(&mut message.state);
        message.delayed_until = message.expires_at.take();
        message.node = Some(api.node().to_owned());
    }
    Ok(messages)
}
