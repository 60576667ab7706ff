//! Queries from a handler on one node to the same handler on another. The broker treats queries and
//! responses as opaque bytes.
//!
//! This is how a list of connections can cover the whole cluster, although each node knows only its
//! own.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{NodeId, Skill};
use futures::future::BoxFuture;

use super::Replication;
use super::protocol::{Answer, Call, Wire, WireFault};

/// Responds to the queries that other nodes send to this node.
pub trait Informant: Send + Sync {
    /// Returns the response to a query from another node.
    fn tell(&self, question: Bytes) -> BoxFuture<'static, Bytes>;
}

impl Replication {
    /// Passes another node's query to the handler. It runs in its own task, because it may be slow.
    pub(super) fn enquired(&self, from: NodeId, number: u64, question: Bytes) {
        let Some(informant) = self.informant.get().cloned() else {
            let answer = Answer::Fault(WireFault::NotHere);
            self.say(from, &Wire::Answered { number, answer });
            return;
        };
        let weak = self.weak_self.clone();
        tokio::spawn(async move {
            let answer = Answer::Told(informant.tell(question).await);
            if let Some(this) = weak.upgrade() {
                this.say(from, &Wire::Answered { number, answer });
            }
        });
    }

    /// Sets the handler for the queries of other nodes. Only the first call has an effect.
    pub(crate) fn set_informant(&self, informant: Arc<dyn Informant>) {
        let _ = self.informant.set(informant);
    }

    /// Queries another node. Returns `None` if it does not answer in time.
    pub(crate) async fn query(
        &self,
        node: NodeId,
        question: Bytes,
        timeout: Duration,
    ) -> Option<Bytes> {
        // A node that runs an older release would not understand the query.
        if !self.links.is_up(node) || !self.links.has(node, Skill::RollCalls) {
            return None;
        }
        match self
            .ask_within(node, QueueId(0), Call::Tell(question), timeout)
            .await?
        {
            Answer::Told(answer) => Some(answer),
            _ => None,
        }
    }
}
