//! Takes a node out of service and puts it back.

use broker_core::Refusal;
use tokio::sync::watch;

use crate::broker::Broker;

// rabbitmq: what clients of a drained node are told
const REASON: &str = "Node was put into maintenance mode";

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
        self.set_drained(true);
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
        self.set_drained(false);
    }

    fn set_drained(&self, is_drained: bool) {
        self.node().maintenance.set_drained(is_drained);
        if let Some(replication) = &self.node().replication {
            for node in replication.other_nodes() {
                replication.tell_maintenance(node);
            }
        }
    }
}
