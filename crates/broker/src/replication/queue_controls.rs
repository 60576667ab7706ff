//! Refuses to pause a queue or to limit its consumers while a node lacks
//! [`Capability::QueueControls`]. Such a node would skip the change, so its metadata would differ
//! from that of the others.

use std::time::Duration;

use broker_core::Refusal;
use broker_core::arguments::MAX_CONSUMERS;
use broker_core::metadata::{Metadata, MetadataChange};
use cluster::{Capability, NodeId};
use tokio::time::{Instant, sleep};

use super::Replication;
use crate::metadata::revision::sets_max_consumers;

/// How long a change waits for the first link to a node. The nodes of a new cluster serve clients
/// as soon as a majority has started.
const FIRST_LINK_WAIT: Duration = Duration::from_secs(5);
const FIRST_LINK_POLL: Duration = Duration::from_millis(50);

/// What this node knows about the release of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerRelease {
    Current,
    Earlier,
    /// There has been no link to the node since this one started.
    Unknown,
}

/// Returns a description of the change if it needs the capability on all nodes.
fn describe_if_new(metadata: &Metadata, change: &MetadataChange) -> Option<String> {
    match change {
        MetadataChange::SetQueuePaused { queue, paused } => {
            let record = metadata.queue_by_id(*queue);
            // All nodes had the capability when the queue was paused.
            if record.is_some_and(|record| record.paused) {
                return None;
            }
            let verb = if *paused { "pausing" } else { "resuming" };
            let name = record.map_or("", |record| record.name.as_str());
            Some(format!("{verb} queue '{name}'"))
        }
        MetadataChange::DeclareQueue(wanted) if wanted.arguments.contains_key(MAX_CONSUMERS) => {
            let vhost = metadata.vhost(&wanted.vhost).ok()?;
            let is_new = vhost.queue(wanted.queue.as_str()).is_none();
            is_new.then(|| format!("'{MAX_CONSUMERS}' for queue '{}'", wanted.queue))
        }
        _ => sets_max_consumers(change).then(|| "the policy key 'max-consumers'".to_owned()),
    }
}

impl Replication {
    /// Checks that all nodes can apply a change, if it is one of the queue controls.
    pub(super) async fn check_queue_controls(
        &self,
        change: &MetadataChange,
    ) -> Result<(), Refusal> {
        let described = describe_if_new(&self.metadata.read(), change);
        let Some(what) = described else {
            return Ok(());
        };
        let refusal = |node: NodeId, why: &str| Refusal::UpgradeUnfinished {
            what: format!("{what} (node {} {why})", self.node_name(node)).into(),
        };
        // Every release stores a queue's arguments, so a declaration cannot make the nodes differ.
        let is_stored_by_all = matches!(change, MetadataChange::DeclareQueue(_));
        let end = Instant::now() + FIRST_LINK_WAIT;
        loop {
            if let Some(node) = self.node_with(PeerRelease::Earlier) {
                return Err(refusal(node, "runs an earlier release"));
            }
            // Release 0.1.0 cannot join a cluster that has an id.
            if is_stored_by_all || self.identity().cluster_id().is_some() {
                return Ok(());
            }
            let mut others = self.other_nodes().into_iter();
            let Some(node) = others.find(|node| self.release_of(*node) != PeerRelease::Current)
            else {
                return Ok(());
            };
            if Instant::now() >= end {
                return Err(refusal(
                    node,
                    "has not connected, so its release is unknown",
                ));
            }
            sleep(FIRST_LINK_POLL).await;
        }
    }

    fn node_with(&self, release: PeerRelease) -> Option<NodeId> {
        let mut others = self.other_nodes().into_iter();
        others.find(|node| self.release_of(*node) == release)
    }

    /// Returns the release that a node ran when it was last linked to this one.
    fn release_of(&self, node: NodeId) -> PeerRelease {
        // Every release has this capability, so a node without it has never been linked.
        if !self.links.supports(node, Capability::Joining) {
            return PeerRelease::Unknown;
        }
        match self.links.supports(node, Capability::QueueControls) {
            true => PeerRelease::Current,
            false => PeerRelease::Earlier,
        }
    }
}

#[cfg(test)]
mod tests {
    use amqp::{Table, Value};
    use broker_core::metadata::{QueueDeclaration, VhostRecord};
    use broker_core::{QueueName, VhostName};

    use super::*;

    #[test]
    fn only_what_an_earlier_release_would_miss_needs_all_nodes() {
        let mut metadata = Metadata::default();
        let put_vhost = MetadataChange::PutVhost {
            vhost: VhostName::new("/"),
            record: VhostRecord::default(),
        };
        let mut arguments = Table::new();
        arguments.insert(MAX_CONSUMERS, Value::I32(1));
        let declare = MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: VhostName::new("/"),
            queue: QueueName::new("q"),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
            connection: None,
            user: None,
            node: Default::default(),
            groups: 1,
            group: None,
        });
        let queue = metadata.next_queue_id();
        let set_paused = |paused| MetadataChange::SetQueuePaused { queue, paused };
        for (change, described) in [
            (put_vhost, None),
            (declare.clone(), Some("'x-max-consumers' for queue 'q'")),
            (declare, None),
            (set_paused(false), Some("resuming queue 'q'")),
            (set_paused(true), Some("pausing queue 'q'")),
            (set_paused(false), None),
        ] {
            assert_eq!(describe_if_new(&metadata, &change).as_deref(), described);
            metadata.apply(&change).unwrap();
        }
    }
}
