//! Questions that somebody on one node asks his like on another: carried, and not understood.
//!
//! So lists of connections are of all nodes, although each node knows its own only.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{NodeId, Skill};
use futures::future::{BoxFuture, join_all};

use super::protocol::{Answer, Call, Wire, WireFault};
use crate::base::limits::ENQUIRY_MS_MAX;
use crate::broker::Broker;
use crate::engine::Node;

/// Who answers on this node what others ask.
pub trait Informant: Send + Sync {
    /// Answers the informant of another node.
    fn tell(&self, question: Bytes) -> BoxFuture<'static, Bytes>;
}

impl Broker {
    /// Says who answers other nodes; the first one stays.
    pub fn inform_through(&self, informant: Arc<dyn Informant>) {
        if let Some(replication) = &self.node().replication {
            let _ = replication.informant.set(informant);
        }
    }

    /// Asks all other nodes that can be reached. Those that take too long are missing in the answer.
    pub async fn ask_others(&self, question: Bytes) -> Vec<Bytes> {
        let others = self.node().other_nodes().into_iter();
        let asking = others.map(|node| self.ask_node(node.0, question.clone()));
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Asks one other node; `None` when it does not answer in time.
    pub async fn ask_node(&self, node: u64, question: Bytes) -> Option<Bytes> {
        self.ask_node_within(node, question, Duration::from_millis(ENQUIRY_MS_MAX))
            .await
    }

    /// The same for what takes its time.
    pub async fn ask_node_within(
        &self,
        node: u64,
        question: Bytes,
        patience: Duration,
    ) -> Option<Bytes> {
        let node = NodeId(node);
        let links = &self.node().replication.as_ref()?.links;
        // A program of the release before would not understand it.
        if !links.is_up(node) || !links.has(node, Skill::RollCalls) {
            return None;
        }

        let asked = self
            .node()
            .ask_within(node, QueueId(0), Call::Tell(question), patience);
        match asked.await? {
            Answer::Told(answer) => Some(answer),
            _ => None,
        }
    }
}

impl Node {
    /// Another node asks this one's informant, who may take his time.
    pub(super) fn enquired(&self, from: NodeId, number: u64, question: Bytes) {
        let informant = self.replication.as_ref();
        let informant = informant.and_then(|own| own.informant.get().cloned());
        let Some(informant) = informant else {
            let answer = Answer::Fault(WireFault::NotHere);
            self.say(from, &Wire::Answered { number, answer });
            return;
        };
        let me = self.me.clone();
        tokio::spawn(async move {
            let answer = Answer::Told(informant.tell(question).await);
            if let Some(node) = me.upgrade() {
                node.say(from, &Wire::Answered { number, answer });
            }
        });
    }
}
