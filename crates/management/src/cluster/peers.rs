//! Queries to the other nodes of the cluster.
//!
//! Each node knows only its own clients and its own process, so a cluster-wide response combines
//! rows from all nodes. A query and its response are JSON, and [`crate::server::peer_handler`] is the
//! receiving side. The node that received the HTTP request has already authenticated the caller.
//!
//! A node that responds too slowly is left out of the result.

mod consumer_filter;
pub(crate) mod delegation;
mod node_action;
mod problem_filter;
mod queue_operation;
mod traffic_selection;

use std::time::Duration;

use broker::admin::AuditScope;
use broker_core::audit::Actor;
use broker_core::grants::AccessRequest;
use broker_core::metadata::QueueId;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::state::Api;

pub(crate) use consumer_filter::ConsumerFilter;
pub(crate) use node_action::NodeAction;
pub(crate) use problem_filter::ProblemFilter;
pub(crate) use queue_operation::{QueueOperation, QueueOperationKind};
pub(crate) use traffic_selection::TrafficSelection;

/// The timeout of [`query_required`], whose reports may read every queue.
const REQUIRED_TIMEOUT: Duration = Duration::from_secs(30);

/// A query to another node. Variant and field names are part of the format between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PeerQuery {
    /// The node's own entry in the node list.
    Node,
    Connections,
    Channels,
    /// The details of the channel with this name.
    Channel(String),
    /// What the node knows about the consumers of the selected queues.
    Consumers(ConsumerFilter),
    /// The diagnosis of a queue. Sent to the queue's leader.
    Why {
        vhost: String,
        queue: String,
    },
    /// An operation on the messages of a queue. Sent to the queue's leader.
    Errand(Box<QueueOperation>),
    /// Whether the caller of an operation that the node has forwarded may do something.
    Permission(delegation::Ticket, AccessRequest<'static>),
    /// Runs the action on the node.
    NodeAction(NodeAction),
    /// The node's recent audit records, as one list.
    Audit,
    /// Empties the cache of the authentication back ends.
    ClearAuthCache,
    /// The numbers of connections and channels.
    ClientTotals,
    /// The number of messages waiting in each transient delayed exchange on the node.
    DelayedMessages,
    /// The node's problems that pass the filter, as one `Problems`.
    Problems(ProblemFilter),
    /// The queue id and the kind of each of the node's problems with a queue.
    QueueProblems,
    /// The status of the node's shovels and federation links.
    Links,
    /// Restarts the link if the node runs it.
    RestartLink(bridge::LinkId),
    /// Closes the connection with this name.
    Close {
        name: String,
        reason: String,
    },
    /// The connection with this name.
    Connection(String),
    /// What the node has counted of the selected objects.
    Traffic(TrafficSelection),
    /// What only the node knows about a queue.
    Queue(QueueId),
    /// The messages in the store of a delayed exchange that the query string selects.
    DelayedPage(QueueId),
    /// The node's memory by RabbitMQ's categories.
    Memory,
    MemoryTree,
    /// The node's disk usage, with at most this many queues.
    Disk(usize),
    /// The state of the node's logs in its replica groups.
    Groups,
    /// The state of the node's scrub, after starting one if `start` is set.
    Scrub {
        start: bool,
    },
    /// The node's channels that match a name, limited to one user's unless that is `None`.
    Publishers {
        name: String,
        user: Option<String>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerRequest {
    pub(crate) question: PeerQuery,
    /// Limits the response to this user's connections; `None` means all users.
    pub(crate) user: Option<String>,
    /// The query string of the HTTP request, which controls how rows are rendered.
    pub(crate) query: ListQuery,
    /// Who made the HTTP request.
    pub(crate) actor: Option<Actor>,
}

/// Queries all other nodes and concatenates their rows. `user` limits them to one user's
/// connections.
pub(crate) async fn query_all(
    api: &Api,
    question: PeerQuery,
    user: Option<&str>,
    query: &ListQuery,
) -> Vec<Value> {
    let broker = api.broker();
    if broker.cluster_node().is_none() {
        return Vec::new();
    }
    let request = encode_request(question, user, query);
    let answers = broker.query_peers(request).await;
    answers
        .iter()
        .flat_map(|answer| decode_rows(answer))
        .collect()
}

/// Queries the node with this name. Returns no rows if it is unknown or does not respond.
pub(crate) async fn query_by_name(
    api: &Api,
    node: &str,
    question: PeerQuery,
    query: &ListQuery,
) -> Vec<Value> {
    match api.node_number(node) {
        Some(node) => query_node(api, node, question, query).await,
        None => Vec::new(),
    }
}

/// Queries the node with this number. Returns no rows if it does not respond.
pub(crate) async fn query_node(
    api: &Api,
    node: u64,
    question: PeerQuery,
    query: &ListQuery,
) -> Vec<Value> {
    let request = encode_request(question, None, query);
    let answer = api.broker().query_peer(node, request).await;
    answer.map_or_else(Vec::new, |answer| decode_rows(&answer))
}

/// Like [`query_node`], with a custom timeout for slow operations.
pub(crate) async fn query_node_with_timeout(
    api: &Api,
    node: u64,
    question: PeerQuery,
    query: &ListQuery,
    timeout: Duration,
) -> Vec<Value> {
    let answer = api
        .broker()
        .query_peer_with_timeout(node, encode_request(question, None, query), timeout)
        .await;
    answer.map_or_else(Vec::new, |answer| decode_rows(&answer))
}

/// Queries a node for one row, without which the request cannot be answered.
pub(crate) async fn query_required<T: DeserializeOwned>(
    api: &Api,
    node: u64,
    question: PeerQuery,
    query: &ListQuery,
) -> Result<T> {
    let mut rows = query_node_with_timeout(api, node, question, query, REQUIRED_TIMEOUT).await;
    let row = rows.pop().and_then(|row| serde_json::from_value(row).ok());
    row.ok_or_else(|| unavailable(api, node))
}

/// Returns the error for a node that does not answer a query.
pub(crate) fn unavailable(api: &Api, node: u64) -> ApiError {
    ApiError::Unavailable(format!(
        "node {} did not respond; check that it runs, and try again",
        api.node_name(node)
    ))
}

fn encode_request(question: PeerQuery, user: Option<&str>, query: &ListQuery) -> Bytes {
    let request = PeerRequest {
        question,
        user: user.map(str::to_owned),
        query: query.clone(),
        actor: AuditScope::current().map(|scope| scope.actor()),
    };
    // These types always serialize successfully.
    serde_json::to_vec(&request).unwrap_or_default().into()
}

fn decode_rows(answer: &[u8]) -> Vec<Value> {
    serde_json::from_slice(answer).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to decode a response from another node");
        Vec::new()
    })
}
