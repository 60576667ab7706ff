//! Routes for bindings.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use broker_core::metadata::{Binding as StoredBinding, Destination, MetadataChange, Vhost};
use broker_core::permission::Operation;
use broker_core::refusal::Permission;
use broker_core::{ExchangeName, QueueName, Refusal, VhostName};
use management_api::{Binding, encoded};
use serde::{Serialize, Serializer};

use super::RouteTable;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::http::paths::{exchange_name, form_encoded};
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/bindings", get(list).returns_pages::<Binding>())
        .route(
            "/bindings/{vhost}",
            get(list_of_vhost).returns_pages::<Binding>(),
        )
        .route(
            "/bindings/{vhost}/e/{source}/{kind}/{destination}",
            get(between).post(bind),
        )
        .route(
            "/bindings/{vhost}/e/{source}/{kind}/{destination}/{key}",
            get(one).delete(unbind),
        )
}

/// A binding in a list. It is rendered when it is serialized, so that a list has no second copy of all
/// arguments.
pub(super) struct BindingRow {
    vhost: VhostName,
    binding: Arc<StoredBinding>,
}

impl Serialize for BindingRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        render::binding(&self.vhost, &self.binding).serialize(serializer)
    }
}

/// Returns all bindings of a vhost: the default exchange's implicit ones first, then by source.
fn all(vhost: &Vhost) -> Vec<BindingRow> {
    let mut rows = from_exchange(vhost, "");
    let mut sources: Vec<&str> = vhost
        .exchanges()
        .map(|exchange| exchange.record().name.as_str())
        .collect();
    sources.sort_unstable();
    for source in sources.into_iter().filter(|source| !source.is_empty()) {
        rows.extend(from_exchange(vhost, source));
    }
    rows
}

/// Returns the bindings that have this exchange as their source.
pub(super) fn from_exchange(vhost: &Vhost, exchange: &str) -> Vec<BindingRow> {
    if exchange.is_empty() {
        let mut queues: Vec<&QueueName> = vhost.queues().map(|record| &record.name).collect();
        queues.sort_unstable();
        return rows_of(vhost, queues.into_iter().map(implicit_binding));
    }
    rows_of(vhost, vhost.bindings_from(exchange))
}

/// Returns the bindings to a queue or an exchange, with the implicit default binding first.
pub(super) fn to_destination(vhost: &Vhost, destination: &Destination) -> Vec<BindingRow> {
    let implicit = match destination {
        Destination::Queue(queue) if vhost.queue(queue.as_str()).is_some() => {
            Some(implicit_binding(queue))
        }
        _ => None,
    };
    rows_of(
        vhost,
        implicit.into_iter().chain(vhost.bindings_to(destination)),
    )
}

/// Returns the binding from the default exchange to a queue, which is not stored.
fn implicit_binding(queue: &QueueName) -> Arc<StoredBinding> {
    Arc::new(StoredBinding {
        source: ExchangeName::new(""),
        destination: Destination::Queue(queue.clone()),
        key: queue.as_str().into(),
        arguments: amqp::Table::new(),
    })
}

fn rows_of(
    vhost: &Vhost,
    bindings: impl IntoIterator<Item = Arc<StoredBinding>>,
) -> Vec<BindingRow> {
    let row = |binding| BindingRow {
        vhost: vhost.name().clone(),
        binding,
    };
    bindings.into_iter().map(row).collect()
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    run_blocking(move || {
        let rows: Vec<BindingRow> = {
            let metadata = api.broker().metadata();
            let vhosts = metadata.vhosts();
            let seen = vhosts.filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
            seen.flat_map(all).collect()
        };
        Ok(query.respond_unpaged(rows, render::json))
    })
    .await
}

async fn list_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    run_blocking(move || {
        let rows = {
            let metadata = api.broker().metadata();
            caller.check_vhost_access(&metadata, &vhost)?;
            all(metadata.vhost(&vhost)?)
        };
        Ok(query.respond_unpaged(rows, render::json))
    })
    .await
}

/// The source and destination of a binding, parsed from a path.
struct BindingEndpoints {
    vhost: VhostName,
    source: ExchangeName,
    destination: Destination,
}

impl BindingEndpoints {
    fn of(vhost: &str, source: &str, kind: &str, destination: &str) -> Result<Self> {
        let destination = match kind {
            "q" => Destination::Queue(QueueName::new(destination)),
            "e" => Destination::Exchange(ExchangeName::new(exchange_name(destination))),
            _ => return Err(ApiError::ObjectNotFound),
        };
        Ok(Self {
            vhost: VhostName::new(vhost),
            source: ExchangeName::new(exchange_name(source)),
            destination,
        })
    }

    /// Returns the bindings from the source to the destination.
    fn bindings(&self, vhost: &Vhost) -> Vec<BindingRow> {
        let mut rows = to_destination(vhost, &self.destination);
        rows.retain(|row| row.binding.source == self.source);
        rows
    }

    /// Returns the stored binding that the last segment of a path names.
    fn find(&self, vhost: &Vhost, name: &str) -> Option<Arc<StoredBinding>> {
        let mut bindings = vhost.bindings_to(&self.destination);
        bindings.retain(|binding| binding.source == self.source);
        candidate_keys(name).into_iter().find_map(|name| {
            let found = bindings
                .iter()
                .find(|binding| render::properties_key(&binding.key, &binding.arguments) == name);
            found.cloned()
        })
    }

    async fn check_permission(&self, api: &Api, caller: &Caller, key: &str) -> Result<()> {
        let operation = Operation::Bind {
            source: self.source.as_str(),
            destination: &self.destination,
        };
        caller.authorize(api, &self.vhost, &operation).await?;
        let is_default = |name: &str| name.is_empty();
        if is_default(self.source.as_str()) || is_default(self.destination.name()) {
            return Err(Refusal::DefaultExchange.into());
        }
        let source = self.source.as_str();
        caller
            .authorize_key(api, &self.vhost, source, key, Permission::Read)
            .await
    }
}

type EndpointsPath = Path<(String, String, String, String)>;
type KeyPath = Path<(String, String, String, String, String)>;

async fn between(
    caller: Caller,
    Path((vhost, source, kind, destination)): EndpointsPath,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let ends = BindingEndpoints::of(&vhost, &source, &kind, &destination)?;
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &ends.vhost)?;
    Ok(query.respond_unpaged(ends.bindings(metadata.vhost(&ends.vhost)?), render::json))
}

async fn bind(
    caller: Caller,
    Path((vhost, source, kind, destination)): EndpointsPath,
    State(api): State<Api>,
    body: Body,
) -> Result<Response> {
    let ends = BindingEndpoints::of(&vhost, &source, &kind, &destination)?;
    let key = match body.get("routing_key") {
        Some(_) => body.required_text("routing_key")?,
        None => String::new(),
    };
    let mut arguments = body.arguments()?;
    ends.check_permission(&api, &caller, &key).await?;
    let BindingEndpoints {
        vhost,
        source,
        destination,
    } = ends;
    let change = MetadataChange::Bind {
        vhost,
        source,
        destination: destination.clone(),
        key: key.as_str().into(),
        arguments: arguments.clone(),
        connection: None,
    };
    api.apply(change).await?;
    // The stored binding has sorted arguments, and the hash must match those.
    arguments.sort();
    let properties_key = render::properties_key(&key, &arguments);
    let location = format!(
        "{}/{}",
        form_encoded(destination.name()),
        encoded(&properties_key)
    );
    let location = HeaderValue::try_from(location).map_err(|error| {
        ApiError::Internal(format!(
            "failed to build the Location header of a binding: {error}"
        ))
    })?;
    Ok((StatusCode::CREATED, [(header::LOCATION, location)]).into_response())
}

async fn one(
    caller: Caller,
    Path((vhost, source, kind, destination, key)): KeyPath,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let ends = BindingEndpoints::of(&vhost, &source, &kind, &destination)?;
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &ends.vhost)?;
    let vhost = metadata.vhost(&ends.vhost)?;
    let found = if ends.source.as_str().is_empty() {
        // The bindings of the default exchange are not stored.
        let names = candidate_keys(&key);
        let implicit = ends.bindings(vhost).into_iter();
        implicit
            .map(|row| render::binding(&row.vhost, &row.binding))
            .find(|binding| names.contains(&binding.properties_key))
    } else {
        let stored = ends.find(vhost, &key);
        stored.map(|binding| render::binding(&ends.vhost, &binding))
    };
    Ok(query.respond_one(render::json(&found.ok_or(ApiError::ObjectNotFound)?)))
}

/// Returns the `properties_key` values that a decoded path segment can stand for: the segment
/// itself, and its re-encoded form. The second matches if the client put a listed key into the path
/// without encoding it again.
// rabbitmq: DELETE /api/bindings/%2F/e/amq.topic/q/orders/orders.%2A, as sent by Ansible's modules
fn candidate_keys(name: &str) -> [String; 2] {
    // Browsers cannot send a segment of one or two dots, so these may have an empty hash.
    let name = match name {
        ".~" => ".",
        "..~" => "..",
        other => other,
    };
    let (key, hash) = name.split_at(name.find('~').unwrap_or(name.len()));
    let encoded_anew = form_encoded(&key.replace('+', " ")) + hash;
    [name.to_owned(), encoded_anew]
}

async fn unbind(
    caller: Caller,
    Path((vhost, source, kind, destination, key)): KeyPath,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let ends = BindingEndpoints::of(&vhost, &source, &kind, &destination)?;
    if ends.source.as_str().is_empty() {
        ends.check_permission(&api, &caller, &key).await?;
    }
    let found = {
        let metadata = api.broker().metadata();
        caller.check_vhost_access(&metadata, &ends.vhost)?;
        ends.find(metadata.vhost(&ends.vhost)?, &key)
    };
    let binding = found.ok_or(ApiError::ObjectNotFound)?;
    ends.check_permission(&api, &caller, &binding.key).await?;
    let BindingEndpoints {
        vhost,
        source,
        destination,
    } = ends;
    api.apply(MetadataChange::Unbind {
        vhost,
        source,
        destination,
        key: binding.key.as_ref().into(),
        arguments: binding.arguments.clone(),
        connection: None,
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}
