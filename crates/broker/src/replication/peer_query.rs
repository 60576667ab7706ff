//! Questions that somebody on one node asks his like on another: carried, and not understood.
//!
//! So lists of connections are of all nodes, although each node knows its own only.

use bytes::Bytes;
use cluster::NodeId;
use futures::future::BoxFuture;

use super::protocol::{Answer, Wire, WireFault};
use crate::engine::Node;

/// Who answers on this node what others ask.
pub trait Informant: Send + Sync {
    /// Answers the informant of another node.
    fn tell(&self, question: Bytes) -> BoxFuture<'static, Bytes>;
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
