//! Failover: what happens when a replica group changes its leader or a node is lost.
//!
//! The log of a group holds messages, removals and delivery counts. It does not record consumers or
//! which deliveries are unacknowledged, and an ack is logged only some time after the client sent
//! it. A new leader that relied on the log alone would therefore deliver messages that a client
//! still holds or has already acknowledged. The missing state survives on the nodes that the
//! clients are connected to, and the new leader collects it from them.
//!
//! Each node keeps its clients' unacknowledged deliveries. It also keeps their settlements until a
//! leader confirms that they are committed (`leader_client`, `barrier`). A new leader starts with a
//! *resync* (`resync`), during which it delivers, drops and expires nothing. It sends a request to every
//! reachable node. Each node replays its unconfirmed settlements, attaches its consumers to the new
//! leader together with their unacknowledged deliveries, reports the deliveries that have no
//! consumer, and then reports that it is done. When the last node is done, the leader knows which
//! messages are really ready. Acks for deliveries of the old leader stay valid, and a leader change
//! alone causes no duplicates. Nor does it replace a single active consumer.
//!
//! The old leader must not deliver at the same time, even if it has not noticed that it was
//! replaced. So a leader delivers only while a majority has recently confirmed its leadership
//! (`fencing`). When it steps down, it drops all consumers and asks the other nodes to attach them
//! again. A node ignores a delivery that arrives after its consumer has begun to move, because the
//! new leader will deliver that message again.
//!
//! The leader does not wait for nodes that are unreachable, and waits at most a second for others that
//! attach no consumers. It keeps what the log shows their clients to hold (`silent_nodes`). Messages that those
//! clients got or settled without a commit may be redelivered. None is lost, because a message leaves
//! the replicated state only through a committed removal.
//!
//!
//! [`Failover`] owns the state, and the modules add their methods to it.

use std::sync::Arc;
use std::sync::Weak;

use super::deletion::Deletions;
use super::epochs::Epochs;
use super::leader_client::LeaderClient;
use super::local_node::LocalNode;
use super::proxy::Proxy;

mod barrier;

mod fencing;
mod lost_log;

pub(crate) mod resync;
pub(super) mod silent_nodes;

/// What this node keeps about lost nodes and lost logs.
pub(crate) struct Failover {
    local: Arc<LocalNode>,
    epochs: Arc<Epochs>,
    deletions: Arc<Deletions>,
    leader_client: Arc<LeaderClient>,
    proxy: Arc<Proxy>,
    weak_self: Weak<Self>,
    recovering_groups: lost_log::RecoveringGroups,
    silent_nodes: silent_nodes::SilentNodes,
}

impl Failover {
    pub(in crate::replication) fn new(
        local: &Arc<LocalNode>,
        epochs: &Arc<Epochs>,
        deletions: &Arc<Deletions>,
        leader_client: &Arc<LeaderClient>,
        proxy: &Arc<Proxy>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            local: local.clone(),
            epochs: epochs.clone(),
            deletions: deletions.clone(),
            leader_client: leader_client.clone(),
            proxy: proxy.clone(),
            weak_self: weak_self.clone(),
            recovering_groups: Default::default(),
            silent_nodes: Default::default(),
        })
    }
}
