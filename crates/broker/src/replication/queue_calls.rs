//! The requests about a queue that only its leader can answer, other than those of consumers. Each module
//! has both sides of its requests, and neither side keeps state.

mod capacity;
mod current_counts;
mod direct_reply;
mod purge;
pub(crate) mod queue_ops;
mod retry;
pub(crate) mod stream;

use std::sync::{Arc, Weak};

use super::deletion::Deletions;
use super::epochs::Epochs;
use super::leader_calls::LeaderCalls;
use super::leader_client::LeaderClient;
use super::local_node::LocalNode;

/// Makes and serves these requests.
pub(crate) struct QueueCalls {
    local: Arc<LocalNode>,
    epochs: Arc<Epochs>,
    leader_calls: Arc<LeaderCalls>,
    deletions: Arc<Deletions>,
    leader_client: Arc<LeaderClient>,
    weak_self: Weak<Self>,
}

impl QueueCalls {
    pub(in crate::replication) fn new(
        local: &Arc<LocalNode>,
        epochs: &Arc<Epochs>,
        leader_calls: &Arc<LeaderCalls>,
        deletions: &Arc<Deletions>,
        leader_client: &Arc<LeaderClient>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            local: local.clone(),
            epochs: epochs.clone(),
            leader_calls: leader_calls.clone(),
            deletions: deletions.clone(),
            leader_client: leader_client.clone(),
            weak_self: weak_self.clone(),
        })
    }
}
