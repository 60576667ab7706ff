//! Queries to the other nodes of the cluster.
//!
//! Each node knows only its own clients and its own process, so a cluster-wide response combines
//! rows from all nodes. A query and its response are JSON, and [`crate::server::peer_handler`] is the
//! receiving side. The node that received the HTTP request has already authenticated the caller.
//!
//! Each [`Query`] names the type of its reply, for both sides. A node is *silent* if it is
//! unreachable, replies too late, or sends something else. [`ask`] then fails, and [`ask_all`]
//! returns [`Replies`], whose caller chooses between a partial result and an error. A query whose
//! feature is not enabled yet is sent to no node.

mod consumer_filter;
pub(crate) mod delegation;
mod needed_feature;
mod node_action;
mod problem_filter;
pub(crate) mod queries;
mod queue_operation;
mod scan_request;
mod traffic_selection;

use std::time::Duration;

use broker::Broker;
use broker::admin::{AuditScope, ClusterNodeView};
use broker_core::Refusal;
use broker_core::audit::Actor;
use bytes::Bytes;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::access::ClientFilter;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::state::Api;

pub(crate) use consumer_filter::ConsumerFilter;
pub(crate) use node_action::NodeAction;
pub(crate) use problem_filter::ProblemFilter;
pub(crate) use queries::PeerQuery;
pub(crate) use queue_operation::{QueueOperation, QueueOperationKind};
pub(crate) use scan_request::{ScanPosition, ScanRequest, SearchCriteria};
pub(crate) use traffic_selection::TrafficSelection;

/// A query to another node, with the type of its reply.
pub(crate) trait Query: Into<PeerRequest> {
    /// Every reply is a JSON array, so a single value is `[T; 1]` and a confirmation `[(); 0]`.
    type Reply: Serialize + DeserializeOwned;

    /// Replaces the broker's default of two seconds.
    const TIMEOUT: Option<Duration> = None;
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerRequest {
    pub(crate) question: PeerQuery,
    /// Limits the response to these connections.
    #[serde(flatten)]
    pub(crate) clients: ClientFilter,
    /// The query string of the HTTP request, which controls how rows are rendered.
    pub(crate) query: ListQuery,
    /// Who made the HTTP request.
    pub(crate) actor: Option<Actor>,
}

impl PeerRequest {
    /// Returns a request for all users, without a query string, from the current caller.
    fn new(question: PeerQuery) -> Self {
        Self {
            question,
            clients: ClientFilter::default(),
            query: ListQuery::default(),
            actor: AuditScope::current().map(|scope| scope.actor()),
        }
    }
}

/// The outcome of a query to all other nodes.
#[must_use]
pub(crate) struct Replies<R> {
    received: Vec<R>,
    silent: Vec<ClusterNodeView>,
    /// Why the query was not sent, so that all nodes are silent.
    refusal: Option<Refusal>,
}

impl<R> Replies<R> {
    /// Returns the replies, and accepts that those of silent nodes are missing.
    pub(crate) fn partial(self) -> Vec<R> {
        self.received
    }

    /// Fails if any node is silent.
    pub(crate) fn require_all(&self) -> Result<()> {
        self.require_none(&self.silent_names())
    }

    /// Fails if a node is silent although it is reachable.
    pub(crate) fn require_reachable(&self) -> Result<()> {
        self.require_none(&self.reachable_silent_names())
    }

    fn require_none(&self, silent: &[String]) -> Result<()> {
        match &self.refusal {
            Some(refusal) => Err(refusal.clone().into()),
            None if silent.is_empty() => Ok(()),
            None => Err(unavailable(silent)),
        }
    }

    pub(crate) fn silent_names(&self) -> Vec<String> {
        self.silent.iter().map(|node| node.name.clone()).collect()
    }

    pub(crate) fn reachable_silent_names(&self) -> Vec<String> {
        let reachable = self.silent.iter().filter(|node| node.is_up);
        reachable.map(|node| node.name.clone()).collect()
    }
}

impl<T> Replies<Vec<T>> {
    /// Like [`Replies::partial`], with the rows of all replies in one list.
    pub(crate) fn partial_rows(self) -> Vec<T> {
        self.received.into_iter().flatten().collect()
    }
}

/// Queries the node with this number.
///
/// # Errors
/// The node is silent, or the feature of the query is not enabled.
pub(crate) async fn ask<Q: Query>(api: &Api, node: u64, query: Q) -> Result<Q::Reply> {
    let request = encode(api.broker(), query)?;
    let reply = send::<Q::Reply>(api.broker(), node, request, Q::TIMEOUT).await;
    reply.ok_or_else(|| unavailable(&[api.node_name(node)]))
}

/// Queries all other nodes at once.
pub(crate) async fn ask_all<Q: Query>(api: &Api, query: Q) -> Replies<Q::Reply> {
    ask_peers(api.broker(), query).await
}

/// Like [`ask_all`], for callers outside a request.
pub(crate) async fn ask_peers<Q: Query>(broker: &Broker, query: Q) -> Replies<Q::Reply> {
    let this_node = broker.cluster_node();
    let mut nodes = broker.cluster_nodes();
    nodes.retain(|node| Some(node.node) != this_node);
    let request = match encode(broker, query) {
        Ok(request) => request,
        Err(refusal) => {
            return Replies {
                received: Vec::new(),
                silent: nodes,
                refusal: Some(refusal),
            };
        }
    };
    let mut pending = Vec::new();
    for node in &nodes {
        pending.push(send::<Q::Reply>(
            broker,
            node.node,
            request.clone(),
            Q::TIMEOUT,
        ));
    }
    let outcomes = join_all(pending).await;
    let (mut received, mut silent) = (Vec::new(), Vec::new());
    for (node, outcome) in nodes.into_iter().zip(outcomes) {
        match outcome {
            Some(reply) => received.push(reply),
            None => silent.push(node),
        }
    }
    Replies {
        received,
        silent,
        refusal: None,
    }
}

/// Fails unless all other nodes respond. An action that needs all of them checks this first, so
/// that it does not take effect on only some.
pub(crate) async fn require_all_responding(api: &Api) -> Result<()> {
    ask_all(api, queries::Node::default()).await.require_all()
}

fn unavailable(silent: &[String]) -> ApiError {
    ApiError::Unavailable(match silent {
        [node] => format!("node {node} did not respond; check that it runs, and try again"),
        nodes => format!(
            "nodes {} did not respond; check that they run, and try again",
            nodes.join(", ")
        ),
    })
}

fn encode(broker: &Broker, query: impl Query) -> std::result::Result<Bytes, Refusal> {
    let request: PeerRequest = query.into();
    if let Some((feature, what)) = request.question.needed_feature() {
        broker.metadata().require_feature(feature, what)?;
    }
    // These types always serialize successfully.
    Ok(serde_json::to_vec(&request).unwrap_or_default().into())
}

/// Returns `None` if the node is silent.
async fn send<R: DeserializeOwned>(
    broker: &Broker,
    node: u64,
    request: Bytes,
    timeout: Option<Duration>,
) -> Option<R> {
    let reply = match timeout {
        Some(timeout) => broker.query_peer_with_timeout(node, request, timeout).await,
        None => broker.query_peer(node, request).await,
    };
    // A node that has failed to handle the request sends no bytes.
    let reply = reply.filter(|reply| !reply.is_empty())?;
    match serde_json::from_slice(&reply) {
        Ok(reply) => Some(reply),
        Err(error) => {
            tracing::warn!(node, %error, "failed to decode a response from another node");
            None
        }
    }
}
