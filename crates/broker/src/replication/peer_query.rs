//! Queries from a handler on one node to the same handler on another. The broker treats queries and
//! responses as opaque bytes.
//!
//! This is how a list of connections can cover the whole cluster, although each node knows only its
//! own.

use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::NodeId;
use futures::future::BoxFuture;

use super::local_node::LocalNode;
use super::protocol::{Call, CallResponse, Wire, WireError};

/// Responds to the queries that other nodes send to this node.
pub trait QueryHandler: Send + Sync {
    /// Returns the response to a query from another node.
    fn respond(&self, question: Bytes) -> BoxFuture<'static, Bytes>;

    /// Returns what [`Broker::expiring_queues`](crate::Broker::expiring_queues) returns on the other
    /// nodes. The handler asks them, because the format of queries is its own.
    fn expiring_queues(&self, queues: Vec<QueueId>) -> BoxFuture<'static, Vec<(QueueId, bool)>>;
}

/// Sends queries, and passes those of other nodes to the handler.
pub(crate) struct PeerQueries {
    local: Arc<LocalNode>,
    handler: OnceLock<Arc<dyn QueryHandler>>,
}

impl PeerQueries {
    pub(in crate::replication) fn new(local: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self {
            local: local.clone(),
            handler: Default::default(),
        })
    }

    /// Passes another node's query to the handler. It runs in its own task, because it may be slow.
    pub(super) fn on_query(&self, from: NodeId, number: u64, question: Bytes) {
        let Some(handler) = self.handler.get().cloned() else {
            let response = CallResponse::Error(WireError::Unavailable);
            self.local
                .send_to(from, &Wire::Response { number, response });
            return;
        };
        let weak = Arc::downgrade(&self.local);
        tokio::spawn(async move {
            let response = CallResponse::Query(handler.respond(question).await);
            if let Some(local) = weak.upgrade() {
                local.send_to(from, &Wire::Response { number, response });
            }
        });
    }

    /// Sets the handler for the queries of other nodes. Only the first call has an effect.
    pub(crate) fn set_query_handler(&self, handler: Arc<dyn QueryHandler>) {
        let _ = self.handler.set(handler);
    }

    /// See [`QueryHandler::expiring_queues`]. Without a handler, no other node tells.
    pub(crate) async fn expiring_queues(&self, queues: Vec<QueueId>) -> Vec<(QueueId, bool)> {
        match self.handler.get() {
            Some(handler) => handler.expiring_queues(queues).await,
            None => Vec::new(),
        }
    }

    /// Queries another node. Returns `None` if it does not answer in time.
    pub(crate) async fn query(
        &self,
        node: NodeId,
        question: Bytes,
        timeout: Duration,
    ) -> Option<Bytes> {
        if !self.local.links.is_up(node) {
            return None;
        }
        match self
            .local
            .call_with_timeout(node, QueueId(0), Call::Query(question), timeout)
            .await?
        {
            CallResponse::Query(response) => Some(response),
            _ => None,
        }
    }
}
