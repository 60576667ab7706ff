//! Questions that somebody on one node asks his like on another: carried, and not understood.
//!
//! So lists of connections are of all nodes, although each node knows its own only.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{NodeId, Skill};
use futures::future::BoxFuture;

use super::Replication;
use super::protocol::{Answer, Call, Wire, WireFault};

/// Who answers on this node what others ask.
pub trait Informant: Send + Sync {
    /// Answers the informant of another node.
    fn tell(&self, question: Bytes) -> BoxFuture<'static, Bytes>;
}

impl Replication {
    /// Another node asks this one's informant, who may take his time.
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

    /// Sets who answers the queries of other nodes; the first one stays.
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
        // A program of the release before would not understand it.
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
