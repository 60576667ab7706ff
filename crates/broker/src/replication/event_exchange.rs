//! Creates the event exchange in a cluster, once every node is known to understand that change.

use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{EVENT_EXCHANGE, MetadataChange, MetadataOutcome};
use cluster::Capability;
use tokio::time::{Instant, sleep};

use super::Replication;

/// How long the change waits for this node's first link to each of the others.
const LINK_WAIT: Duration = Duration::from_secs(5);
const LINK_POLL: Duration = Duration::from_millis(50);

impl Replication {
    /// Applies a `CreateEventExchange`, or refuses it while a node may run an earlier release.
    pub(crate) async fn create_event_exchange(
        &self,
        change: &MetadataChange,
    ) -> Result<MetadataOutcome, Refusal> {
        let end = Instant::now() + LINK_WAIT;
        loop {
            let mut others = self.other_nodes().into_iter();
            let unknown = others.find(|node| !self.links.supports(*node, Capability::AuditTrail));
            let Some(node) = unknown else {
                return self.apply(change).await;
            };
            // Every release has `Joining`, so a node without it has never been linked.
            let why = match self.links.supports(node, Capability::Joining) {
                true => "runs an earlier release",
                false if Instant::now() >= end => "has not connected, so its release is unknown",
                false => {
                    sleep(LINK_POLL).await;
                    continue;
                }
            };
            let what = format!(
                "exchange '{EVENT_EXCHANGE}' (node {} {why})",
                self.node_name(node)
            );
            return Err(Refusal::UpgradeUnfinished { what: what.into() });
        }
    }
}
