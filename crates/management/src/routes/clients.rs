//! Routes for connections and channels. Lists combine the clients of all nodes.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use broker::admin::{ChannelView, ConnectionView};
use broker_core::{Refusal, VhostName};
use management_api::{Connection, REASON_HEADER, UserConnection};
use serde_json::{Value, json};

use super::RouteTable;
use super::consumers;
use crate::access::{Caller, ClientFilter};
use crate::base::blocking::run_blocking;
use crate::base::time::now_ms;
use crate::cluster::peers::queries;
use crate::cluster::peers::{self, Replies};
use crate::error::{ApiError, Result};
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/connections",
            get(connections)
                .with_query(HISTORY_QUERY)
                .returns_pages::<Connection>(),
        )
        .route(
            "/connections/{name}",
            get(connection)
                .with_query(HISTORY_QUERY)
                .returns::<Connection>()
                .delete(close_connection)
                .without_general_record(),
        )
        .route(
            "/connections/{name}/channels",
            get(channels_of_connection)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Channel>(),
        )
        .route(
            "/connections/username/{user}",
            get(connections_of_user)
                .returns_pages::<UserConnection>()
                .delete(close_connections_of_user)
                .without_general_record(),
        )
        .route(
            "/vhosts/{vhost}/connections",
            get(connections_of_vhost)
                .with_query(HISTORY_QUERY)
                .returns_pages::<Connection>(),
        )
        .route(
            "/channels",
            get(channels)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Channel>(),
        )
        .route(
            "/channels/{name}",
            get(channel)
                .with_query(HISTORY_QUERY)
                .returns::<management_api::Channel>(),
        )
        .route(
            "/vhosts/{vhost}/channels",
            get(channels_of_vhost)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Channel>(),
        )
}

/// The reason given to a user who requests another user's connections.
const NOT_OWNER_REASON: &str = "User not authorised to access object";

/// A list waits until its connections have been open for this long. Scripts wait for a client's
/// connection to appear, and then assume that the client has finished its setup, such as redeclaring
/// its topology.
// rabbitmq: a connection is listed with its first statistics, after up to five seconds
const LISTED_AFTER_MS: u64 = 250;

/// Like [`ClientFilter::select`], once the newest of the connections that are open now has reached
/// [`LISTED_AFTER_MS`]. Those that open during the wait are left to the next list.
async fn settled_views(api: &Api, clients: &ClientFilter) -> Vec<ConnectionView> {
    let views = clients.select(api.broker());
    let newest_ms = views.iter().map(ConnectionView::connected_at_ms).max();
    let Some(newest_ms) = newest_ms else {
        return views;
    };
    let wait_ms = LISTED_AFTER_MS.saturating_sub(now_ms().saturating_sub(newest_ms));
    if wait_ms == 0 {
        return views;
    }
    drop(views);
    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    let mut views = clients.select(api.broker());
    views.retain(|view| view.connected_at_ms() <= newest_ms);
    views
}

/// Renders this node's connections for a peer's query.
pub(crate) fn local_connections(
    api: &Api,
    clients: &ClientFilter,
    query: &ListQuery,
) -> Vec<Value> {
    let histories = HistoryRanges::of(api, query).unwrap_or_default();
    let views = clients.select(api.broker()).into_iter();
    let rendered = views.map(|view| render::json(&render::connection(api, &view, histories)));
    rendered.collect()
}

/// Renders the connection with this name, if it is on this node.
pub(crate) fn local_connection(api: &Api, name: &str, query: &ListQuery) -> Vec<Value> {
    let histories = HistoryRanges::of(api, query).unwrap_or_default();
    let views = api.broker().connections_named(name).into_iter();
    views
        .map(|view| render::json(&render::connection(api, &view, histories)))
        .collect()
}

/// Renders this node's channels for a peer's query.
pub(crate) fn local_channels(api: &Api, clients: &ClientFilter, query: &ListQuery) -> Vec<Value> {
    let histories = HistoryRanges::of(api, query).unwrap_or_default();
    let views = clients.select(api.broker());
    let channels = views.iter().flat_map(ConnectionView::channels);
    let rendered = channels.map(|view| render::json(&render::channel(api, &view, histories)));
    rendered.collect()
}

/// A row of a list: a local view with its name, or JSON rendered by another node.
enum ClientRow<V> {
    Local(String, V),
    Remote(Value),
}

impl<V> ClientRow<V> {
    fn name(&self) -> &str {
        match self {
            Self::Local(name, _) => name,
            Self::Remote(rendered) => rendered["name"].as_str().unwrap_or_default(),
        }
    }

    fn to_json(&self, local: impl Fn(&V) -> Value) -> Value {
        match self {
            Self::Local(_, view) => local(view),
            Self::Remote(rendered) => rendered.clone(),
        }
    }
}

/// The connections or channels of all nodes that a caller may see.
struct VisibleClients {
    local: Vec<ConnectionView>,
    remote: Vec<Value>,
}

/// Fails if the other nodes' connections or channels would have too many samples.
async fn check_remote_samples(
    api: &Api,
    kind: ClientKind,
    clients: &ClientFilter,
    query: &ListQuery,
) -> Result<()> {
    let histories = HistoryRanges::of(api, query)?;
    if !histories.is_requested() {
        return Ok(());
    }
    let clients = clients.clone();
    let replies = peers::ask_all(api, queries::Summary { clients }).await;
    let counts = replies.partial().into_iter().map(|[node]| match kind {
        ClientKind::Connections => node.connections,
        ClientKind::Channels => node.channels,
    });
    histories.check_remote_list(counts.sum::<usize>())
}

#[derive(Clone, Copy)]
enum ClientKind {
    Connections,
    Channels,
}

/// Asks all other nodes for the clients of one user or of all.
async fn remote_clients(
    api: &Api,
    kind: ClientKind,
    clients: &ClientFilter,
    query: &ListQuery,
) -> Replies<Vec<Value>> {
    let (clients, query) = (clients.clone(), query.clone());
    match kind {
        ClientKind::Connections => {
            peers::ask_all(api, queries::Connections { clients, query }).await
        }
        ClientKind::Channels => peers::ask_all(api, queries::Channels { clients, query }).await,
    }
}

async fn remote_connections_of(api: &Api, clients: &ClientFilter) -> Replies<Vec<Value>> {
    remote_clients(api, ClientKind::Connections, clients, &ListQuery::default()).await
}

/// Collects the caller's own clients, or all clients for a monitoring user.
async fn visible_clients(
    api: &Api,
    caller: &Caller,
    kind: ClientKind,
    query: &ListQuery,
) -> Result<VisibleClients> {
    let clients = &caller.visible_clients();
    check_remote_samples(api, kind, clients, query).await?;
    let local = settled_views(api, clients).await;
    let replies = remote_clients(api, kind, clients, query).await;
    Ok(VisibleClients {
        local,
        remote: replies.partial_rows(),
    })
}

/// Like [`visible_clients`], limited to one vhost, to which the caller must have access.
async fn visible_clients_in(
    api: &Api,
    caller: &Caller,
    vhost: VhostName,
    kind: ClientKind,
    query: &ListQuery,
) -> Result<VisibleClients> {
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let mut seen = visible_clients(api, caller, kind, query).await?;
    seen.local.retain(|view| *view.vhost() == vhost);
    seen.remote
        .retain(|rendered| rendered["vhost"] == vhost.as_str());
    Ok(seen)
}

async fn connections(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let seen = visible_clients(&api, &caller, ClientKind::Connections, &query).await?;
    run_blocking(move || connections_response(&api, &query, seen)).await
}

async fn connections_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let seen = visible_clients_in(&api, &caller, vhost, ClientKind::Connections, &query).await?;
    run_blocking(move || connections_response(&api, &query.without_page(), seen)).await
}

fn connections_response(api: &Api, query: &ListQuery, seen: VisibleClients) -> Result<Response> {
    let local = seen.local.into_iter();
    let local = local.map(|view| ClientRow::Local(view.name(), view));
    let remote = seen.remote.into_iter().map(ClientRow::Remote);
    let rows: Vec<_> = local.chain(remote).collect();
    let histories = HistoryRanges::of(api, query)?;
    histories.check_list(query.rendered_rows(rows.len(), |_| false))?;
    let show = |view: &ConnectionView| render::json(&render::connection(api, view, histories));
    query.respond(rows, ClientRow::name, |row| row.to_json(show))
}

/// Which nodes must have replied before a connection or a channel counts as missing.
#[derive(Clone, Copy)]
enum Required {
    /// The lists leave out the clients of unreachable nodes too.
    Reachable,
    /// An unreachable node may only be paused, and then keeps its clients.
    All,
}

/// Returns the row of the one node that has a connection or a channel.
fn only_row(replies: Replies<Vec<Value>>, required: Required) -> Result<Value> {
    let complete = match required {
        Required::Reachable => replies.require_reachable(),
        Required::All => replies.require_all(),
    };
    match replies.partial_rows().into_iter().next() {
        Some(row) => Ok(row),
        None => complete.and(Err(ApiError::ObjectNotFound)),
    }
}

/// Finds a connection by name on any node. Fails if the caller may not see it.
async fn find_connection(
    api: &Api,
    caller: &Caller,
    name: &str,
    query: &ListQuery,
    required: Required,
) -> Result<ClientRow<ConnectionView>> {
    let local = api.broker().connections_named(name).into_iter().next();
    let row = match local {
        Some(view) => ClientRow::Local(name.to_owned(), view),
        None => {
            let question = queries::Connection {
                name: name.to_owned(),
                query: query.clone(),
            };
            let replies = peers::ask_all(api, question).await;
            ClientRow::Remote(only_row(replies, required)?)
        }
    };
    if !caller.is_monitor() && !is_own(caller, &row) {
        return Err(ApiError::NotAuthorised(NOT_OWNER_REASON));
    }
    Ok(row)
}

fn is_own(caller: &Caller, row: &ClientRow<ConnectionView>) -> bool {
    match row {
        ClientRow::Local(_, view) => caller.own_clients().matches(view),
        ClientRow::Remote(rendered) => caller.is_user(
            rendered["user_backend"].as_str(),
            rendered["user"].as_str().unwrap_or_default(),
        ),
    }
}

/// Selects the connections under a user name: those of all back ends for a caller that may act on any,
/// and otherwise only the caller's own.
fn clients_named(caller: &Caller, user: &str, may_act_on_any: bool) -> Result<ClientFilter> {
    if may_act_on_any {
        Ok(ClientFilter::named(user))
    } else if caller.user.as_str() == user {
        Ok(caller.own_clients())
    } else {
        Err(ApiError::NotAuthorised(NOT_OWNER_REASON))
    }
}

async fn connection(
    caller: Caller,
    Path(name): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let histories = HistoryRanges::of(&api, &query)?;
    let found = find_connection(&api, &caller, &name, &query, Required::Reachable).await?;
    let rendered = found.to_json(|view| render::json(&render::connection(&api, view, histories)));
    Ok(query.respond_one(rendered))
}

// rabbitmq: the reason for a close if the request gives none
const REASON_DEFAULT: &str = "Closed via management plugin";

/// Returns the reason to send to the client whose connection is closed.
fn reason(headers: &HeaderMap) -> String {
    let given = headers.get(REASON_HEADER).map(header_text);
    given.unwrap_or_else(|| REASON_DEFAULT.into())
}

/// Closes a connection of this node.
pub(crate) async fn close_local(api: &Api, name: &str, reason: &str) {
    let views = api.broker().connections_named(name);
    close(api, &views, reason).await;
}

async fn close(api: &Api, views: &[ConnectionView], reason: &str) {
    let ids: Vec<_> = views.iter().map(ConnectionView::id).collect();
    let refusal = Refusal::ClosedByOperator {
        reason: reason.into(),
    };
    api.broker().close_connections_of(&ids, &refusal).await;
}

/// Returns the number of the node that has rendered a connection.
fn node_of(api: &Api, rendered: &Value) -> Result<u64> {
    let name = rendered["node"].as_str().unwrap_or_default();
    api.node_number(name).ok_or_else(|| {
        ApiError::Unavailable(format!(
            "node {name}, which has the connection, is not among the cluster's nodes; send the \
             request to that node"
        ))
    })
}

/// Closes a connection of another node, given the JSON that that node rendered for it.
async fn close_remote(api: &Api, rendered: &Value, reason: &str) -> Result<()> {
    let node = node_of(api, rendered)?;
    let close = queries::Close {
        name: rendered["name"].as_str().unwrap_or_default().to_owned(),
        reason: reason.to_owned(),
    };
    peers::ask(api, node, close).await?;
    Ok(())
}

/// Decodes a header value. Some clients send UTF-8 and others Latin-1.
fn header_text(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    let latin = || bytes.iter().copied().map(char::from).collect();
    std::str::from_utf8(bytes).map_or_else(|_| latin(), str::to_owned)
}

async fn close_connection(
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let plain = ListQuery::default();
    let found = find_connection(&api, &caller, &name, &plain, Required::All).await?;
    if !caller.is_administrator() && !is_own(&caller, &found) {
        return Err(ApiError::NotAuthorised(NOT_OWNER_REASON));
    }
    match found {
        ClientRow::Local(..) => close_local(&api, &name, &reason(&headers)).await,
        ClientRow::Remote(rendered) => close_remote(&api, &rendered, &reason(&headers)).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn connections_of_user(
    caller: Caller,
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let clients = clients_named(&caller, &user, caller.is_monitor())?;
    let local = clients.select(api.broker()).into_iter();
    let local = local.map(|view| render::json(&render::user_connection(&view, api.node())));
    let remote = remote_connections_of(&api, &clients).await.partial_rows();
    let remote = remote.iter().map(|rendered| {
        json!({
            "name": rendered["name"],
            "vhost": rendered["vhost"],
            "user": rendered["user"],
            "node": rendered["node"],
        })
    });
    Ok(query.respond_unpaged(local.chain(remote).collect(), Value::clone))
}

/// Closes the connections on every node that responds, and fails if one does not.
async fn close_connections_of_user(
    caller: Caller,
    Path(user): Path<String>,
    headers: HeaderMap,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let clients = clients_named(&caller, &user, caller.is_administrator())?;
    let reason = reason(&headers);
    close(&api, &clients.select(api.broker()), &reason).await;
    let replies = remote_connections_of(&api, &clients).await;
    let complete = replies.require_all();
    for rendered in replies.partial_rows() {
        close_remote(&api, &rendered, &reason).await?;
    }
    complete?;
    Ok(StatusCode::NO_CONTENT)
}

async fn channels(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let seen = visible_clients(&api, &caller, ClientKind::Channels, &query).await?;
    run_blocking(move || channels_response(&api, &query, seen)).await
}

async fn channels_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let seen = visible_clients_in(&api, &caller, vhost, ClientKind::Channels, &query).await?;
    run_blocking(move || channels_response(&api, &query.without_page(), seen)).await
}

async fn channels_of_connection(
    caller: Caller,
    Path(name): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let (mut local_rows, mut remote_rows) = (Vec::new(), Vec::<Value>::new());
    match find_connection(&api, &caller, &name, &query, Required::Reachable).await? {
        ClientRow::Local(_, view) => local_rows.push(view),
        ClientRow::Remote(connection) => {
            let clients = ClientFilter::of_connection(&name);
            check_remote_samples(&api, ClientKind::Channels, &clients, &query).await?;
            let node = node_of(&api, &connection)?;
            let question = queries::Channels {
                clients,
                query: query.clone(),
            };
            remote_rows = peers::ask(&api, node, question).await?;
        }
    }
    channels_response(
        &api,
        &query,
        VisibleClients {
            local: local_rows,
            remote: remote_rows,
        },
    )
}

fn channels_response(api: &Api, query: &ListQuery, seen: VisibleClients) -> Result<Response> {
    let local = seen.local.iter().flat_map(ConnectionView::channels);
    let local = local.map(|view| ClientRow::Local(view.name(), view));
    let remote = seen.remote.into_iter().map(ClientRow::Remote);
    let rows: Vec<_> = local.chain(remote).collect();
    let histories = HistoryRanges::of(api, query)?;
    histories.check_list(query.rendered_rows(rows.len(), |_| false))?;
    let show = |view: &ChannelView| render::json(&render::channel(api, view, histories));
    query.respond(rows, ClientRow::name, |row| row.to_json(show))
}

async fn channel(
    caller: Caller,
    Path(name): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    HistoryRanges::of(&api, &query)?;
    let clients = &caller.visible_clients();
    let local = local_channel(&api, clients, &name, &query).pop();
    let mut rendered = match local {
        Some(rendered) => rendered,
        None => {
            let question = queries::Channel {
                name: name.clone(),
                clients: clients.clone(),
                query: query.clone(),
            };
            only_row(peers::ask_all(&api, question).await, Required::Reachable)?
        }
    };
    let vhost = rendered["vhost"].as_str().unwrap_or_default();
    let consumers = consumers::of_channel(&api, vhost, &name).await?;
    rendered["consumer_details"] = render::json(&consumers);
    Ok(query.respond_one(rendered))
}

/// Renders the channel with this name, if it is on this node.
pub(crate) fn local_channel(
    api: &Api,
    clients: &ClientFilter,
    name: &str,
    query: &ListQuery,
) -> Vec<Value> {
    let mut named = api.broker().channels_named(name).into_iter();
    let found = named.find(|view| clients.matches(&view.connection()));
    let rendered = found.map(|view| {
        let histories = HistoryRanges::of(api, query).unwrap_or_default();
        let mut rendered = render::channel(api, &view, histories);
        rendered.consumer_details = Some(Vec::new());
        rendered.deliveries = Some(Vec::new());
        rendered.publishes = Some(Vec::new());
        render::json(&rendered)
    });
    rendered.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_read_in_either_way_that_clients_write_it() {
        for bytes in ["für heute".as_bytes(), b"f\xfcr heute"] {
            let value = HeaderValue::from_bytes(bytes).expect("a header");
            assert_eq!(header_text(&value), "für heute");
        }
    }
}
