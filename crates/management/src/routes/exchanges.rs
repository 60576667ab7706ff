//! Routes for exchanges.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::metadata::{Destination, ExchangeRecord, MetadataChange, Vhost};
use broker_core::permission::Operation;
use broker_core::{ExchangeName, Refusal, VhostName};
use futures::future::join;
use management_api::Binding;
use std::sync::Arc;

use super::bindings::{from_exchange, to_destination};
use super::{RouteTable, put_status};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::delayed_counts::DelayedCounts;
use crate::cluster::peers::TrafficSelection;
use crate::cluster::traffic::ClusterTraffic;
use crate::error::{ApiError, Result};
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::http::paths::exchange_name;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/exchanges",
            get(list)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Exchange>(),
        )
        .route(
            "/exchanges/{vhost}",
            get(list_of_vhost)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Exchange>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}",
            get(one)
                .with_query(HISTORY_QUERY)
                .returns::<management_api::Exchange>()
                .put(put)
                .delete(delete),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/bindings/source",
            get(outgoing).returns_pages::<Binding>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/bindings/destination",
            get(incoming).returns_pages::<Binding>(),
        )
}

/// Returns the exchanges of a vhost, sorted by name.
fn sorted(vhost: &Vhost) -> Vec<Arc<ExchangeRecord>> {
    let mut records: Vec<_> = vhost
        .exchanges()
        .map(|exchange| exchange.record().clone())
        .collect();
    records.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    records
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let rows: Vec<_> = {
        let metadata = api.broker().metadata();
        let seen = metadata
            .vhosts()
            .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
        seen.flat_map(sorted).collect()
    };
    list_response(api, query, rows).await
}

async fn list_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let rows = {
        let metadata = api.broker().metadata();
        caller.check_vhost_access(&metadata, &vhost)?;
        sorted(metadata.vhost(&vhost)?)
    };
    list_response(api, query, rows).await
}

async fn list_response(
    api: Api,
    query: ListQuery,
    rows: Vec<Arc<ExchangeRecord>>,
) -> Result<Response> {
    let histories = HistoryRanges::of(&api, &query)?;
    histories.check_list(rows.len())?;
    let mut vhosts: Vec<VhostName> = rows.iter().map(|record| record.vhost.clone()).collect();
    vhosts.dedup();
    let traffic = ClusterTraffic::gather(&api, TrafficSelection::Exchanges(vhosts), &query);
    let (traffic, delayed) = join(traffic, DelayedCounts::gather(&api, &rows)).await;
    let traffic = traffic?;
    run_blocking(move || {
        query.respond(
            rows,
            |record| record.name.as_str(),
            |record| {
                render::json(&render::exchange(
                    &api, record, &delayed, &traffic, histories,
                ))
            },
        )
    })
    .await
}

async fn one(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let record = {
        let metadata = api.broker().metadata();
        caller.check_vhost_access(&metadata, &vhost)?;
        let found = metadata.vhost(&vhost)?.exchange(exchange_name(&exchange));
        found.ok_or(ApiError::ObjectNotFound)?.record().clone()
    };
    let histories = HistoryRanges::of(&api, &query)?;
    let selection = TrafficSelection::Exchange(vhost, record.name.clone());
    let traffic = ClusterTraffic::gather(&api, selection, &query);
    let delayed = DelayedCounts::gather(&api, std::slice::from_ref(&record));
    let (traffic, delayed) = join(traffic, delayed).await;
    let mut rendered = render::exchange(&api, &record, &delayed, &traffic?, histories);
    rendered.incoming = Some(Vec::new());
    rendered.outgoing = Some(Vec::new());
    Ok(query.respond_one(render::json(&rendered)))
}

async fn put(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let (vhost, name) = (
        VhostName::new(vhost),
        ExchangeName::sanitized(exchange_name(&exchange)),
    );
    let arguments = body.arguments()?;
    if name.as_str().is_empty() {
        return Err(Refusal::DefaultExchange.into());
    }
    let operation = Operation::ExchangeDeclare {
        exchange: name.as_str(),
        arguments: &arguments,
    };
    let creation_refusal = caller
        .authorize_declaration(&api, &vhost, &operation)
        .await?;
    let change = MetadataChange::DeclareExchange {
        vhost,
        exchange: name,
        exchange_type: body.text("type")?.unwrap_or("direct").into(),
        durable: body.flag("durable")?,
        auto_delete: body.flag("auto_delete")?,
        internal: body.flag("internal")?,
        arguments,
    };
    if let Some(refusal) = creation_refusal {
        let exists = api.broker().metadata().redeclares_exchange(&change)?;
        return exists.then_some(StatusCode::NO_CONTENT).ok_or(refusal);
    }
    let outcome = api.broker().apply_as(&change, caller.broker_user()).await?;
    Ok(put_status(&outcome))
}

async fn delete(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let (vhost, name) = (
        VhostName::new(vhost),
        ExchangeName::new(exchange_name(&exchange)),
    );
    {
        let metadata = api.broker().metadata();
        caller.check_vhost_access(&metadata, &vhost)?;
        if metadata.vhost(&vhost)?.exchange(name.as_str()).is_none() {
            return Err(ApiError::ObjectNotFound);
        }
    }
    let operation = Operation::ExchangeDelete {
        exchange: name.as_str(),
    };
    caller.authorize(&api, &vhost, &operation).await?;
    if name.as_str().is_empty() {
        return Err(Refusal::DefaultExchange.into());
    }
    let if_unused = query.is_true("if-unused");
    api.apply(MetadataChange::DeleteExchange {
        vhost,
        exchange: name,
        if_unused,
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn outgoing(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let rows = from_exchange(metadata.vhost(&vhost)?, exchange_name(&exchange));
    Ok(query.respond_unpaged(rows, render::json))
}

async fn incoming(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let destination = Destination::Exchange(ExchangeName::new(exchange_name(&exchange)));
    let rows = to_destination(metadata.vhost(&vhost)?, &destination);
    Ok(query.respond_unpaged(rows, render::json))
}
