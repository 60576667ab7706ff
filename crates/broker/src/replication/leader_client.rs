//! This node as a client of the queues' leaders: its consumers, and the settlements of its channels.
//!
//! A leader's log knows neither, so [`LeaderClient`] keeps both and gives them to every new leader.
//! `proxy` and `failover` have the leader's side.
//!
//! | Modules | Purpose |
//! |---|---|
//! | `settlements` | Where each settlement is until it is committed. It sends nothing itself |
//! | `settle`, `receipts`, `close` | Pass acks, automatic acks and the requeues of a close to a leader |
//! | `replay` | Repeats settlements to a new leader, and requests barriers |
//! | `registry`, `consumer`, `reattach_backlog` | The consumers, and the leader to which each is attached |
//! | `resync`, `delivery_ages`, `active_consumer` | What a new leader is told |

mod active_consumer;
mod close;
pub(crate) mod consumer;
mod delivery_ages;
mod reattach_backlog;
mod receipts;
mod registry;
pub(crate) mod replay;
pub(super) mod resync;
mod settle;
pub(crate) mod settlements;

use std::sync::Arc;
use std::sync::Weak;

use broker_core::metadata::GroupId;
use cluster::NodeId;
use parking_lot::Mutex;

use super::epochs::Epochs;
use super::leader_calls::LeaderCalls;
use super::local_node::LocalNode;

/// Receives the messages for a group's leader when that is this node, which has no link to itself.
pub(super) trait LocalLeader: Send + Sync {
    fn request_barrier(&self, group: GroupId, barrier_id: u64);

    fn finish_resync_response(&self, group: GroupId);
}

/// What this node keeps for its clients of queues that another node leads or may come to lead.
pub(crate) struct LeaderClient {
    local: Arc<LocalNode>,
    epochs: Arc<Epochs>,
    leader_calls: Arc<LeaderCalls>,
    weak_self: Weak<Self>,
    attachments: registry::Attachments,
    reattach_backlog: reattach_backlog::ReattachBacklog,
    receipts: receipts::Receipts,
    pub(super) settlements: settlements::Settlements,
    /// Held while replays and barrier requests are sent. A barrier request must not overtake
    /// settlements that are already marked as sent.
    replay_lock: Mutex<()>,
    pending_resyncs: resync::PendingResyncs,
    local_leader: Weak<dyn LocalLeader>,
}

impl LeaderClient {
    pub(in crate::replication) fn new(
        local: &Arc<LocalNode>,
        epochs: &Arc<Epochs>,
        leader_calls: &Arc<LeaderCalls>,
        local_leader: Weak<dyn LocalLeader>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            local: local.clone(),
            epochs: epochs.clone(),
            leader_calls: leader_calls.clone(),
            weak_self: weak_self.clone(),
            attachments: Default::default(),
            reattach_backlog: Default::default(),
            receipts: Default::default(),
            settlements: Default::default(),
            replay_lock: Default::default(),
            pending_resyncs: Default::default(),
            local_leader,
        })
    }

    /// Returns the registry of this node's consumers.
    pub(crate) fn attachments(&self) -> &registry::Attachments {
        &self.attachments
    }

    /// Resets what this node assumes `node` has received in an earlier session.
    pub(super) fn on_session_started(&self, node: NodeId) {
        self.settlements.on_link_change(node);
        self.resync_after_reconnect(node);
    }
}
