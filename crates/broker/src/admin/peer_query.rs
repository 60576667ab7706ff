//! Sends opaque queries to the other nodes of the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::NodeId;
use futures::future::join_all;

use crate::base::limits::ENQUIRY_MS_MAX;
use crate::broker::Broker;
use crate::replication::peer_query::Informant;

impl Broker {
    /// Says who answers other nodes; the first one stays.
    pub fn inform_through(&self, informant: Arc<dyn Informant>) {
        if let Some(replication) = &self.node().replication {
            replication.set_informant(informant);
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
        let replication = self.node().replication.as_ref()?;
        replication.query(NodeId(node), question, patience).await
    }
}
