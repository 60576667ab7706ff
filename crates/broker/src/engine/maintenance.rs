//! A node out of service for a while: it lets no client in and leads no queue. It stays a member, so its logs go on.
//!
//! Knows what was asked for; must not know sockets, which watch [`Broker::admission`]. Forgotten when the node stops.
// rabbitmq: rabbitmq-upgrade drain, revive; rabbitmqctl suspend_listeners, resume_listeners

use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::Refusal;
use tokio::sync::watch;

use super::Node;
use crate::broker::Broker;

// rabbitmq: what clients of a drained node are told
const REASON: &str = "Node was put into maintenance mode";

/// What operators asked for.
pub(crate) struct Maintenance {
    /// Whether new clients are let in.
    admission: watch::Sender<bool>,
    is_drained: AtomicBool,
}

impl Default for Maintenance {
    fn default() -> Self {
        Self {
            admission: watch::Sender::new(true),
            is_drained: AtomicBool::new(false),
        }
    }
}

impl Maintenance {
    pub(crate) fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }
}

impl Node {
    fn set_drained(&self, is_drained: bool) {
        let own = &self.maintenance;
        own.is_drained.store(is_drained, Ordering::Relaxed);
        own.admission.send_replace(!is_drained);
        for node in self.other_nodes() {
            self.tell_maintenance(node);
        }
    }
}

impl Broker {
    /// Whether new clients are let in, now and later: whoever listens closes its sockets meanwhile.
    pub fn admission(&self) -> watch::Receiver<bool> {
        self.node().maintenance.admission.subscribe()
    }

    /// Lets new clients in, or no more of them. Those that are connected go on.
    pub fn admit(&self, clients: bool) {
        self.node().maintenance.admission.send_replace(clients);
    }

    /// Whether the node was taken out of service.
    pub fn is_drained(&self) -> bool {
        self.node().maintenance.is_drained()
    }

    /// Takes the node out of service: no client stays or comes in, and other members lead what it led. Done when
    /// they do, or have not within seconds.
    pub async fn drain(&self) {
        tracing::warn!(
            "entering maintenance mode: closing client connections and transferring queue \
            leadership to other nodes"
        );
        self.node().set_drained(true);
        let reason = REASON.into();
        let refusal = Refusal::ClosedByOperator { reason };
        self.node()
            .close_sessions(refusal, |session| !session.is_internal());
        if let Some(replication) = &self.node().replication {
            replication.hand_over().await;
        }
    }

    /// Puts the node back into service. It takes its share of the queues again by itself.
    pub fn revive(&self) {
        tracing::info!("left maintenance mode; the node is back in service");
        self.node().set_drained(false);
    }
}
