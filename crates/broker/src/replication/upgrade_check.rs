//! Refuses a change that an earlier release does not know while a node may run one: pausing a queue
//! or a shovel, limiting consumers, setting `max-disk`, and declaring a stream or an exchange of
//! type `x-federation-upstream`. Such a node would skip the change, so its metadata would differ
//! from that of the others.
//!
//! `MetadataChange::UpgradeRules` is the logged evidence that all nodes know these changes,
//! including the nodes that are down. Streams and federation exchanges also have capabilities of
//! their own.

use std::time::Duration;

use broker_core::Refusal;
use broker_core::arguments::MAX_CONSUMERS;
use broker_core::metadata::{Metadata, MetadataChange};
use cluster::{Capability, NodeId};
use tokio::time::{Instant, sleep};

use super::Replication;
use crate::metadata::revision::{declares_federation_exchange, declares_stream, new_key};

/// How long a change waits for the upgrade of the rules, or for this node's first link to another.
const UPGRADE_WAIT: Duration = Duration::from_secs(5);
const UPGRADE_POLL: Duration = Duration::from_millis(50);

// The reasons in a refusal, which follow the name of a node.
const EARLIER_RELEASE: &str = "runs an earlier release";
const UNKNOWN_RELEASE: &str = "has not connected, so its release is unknown";

/// Returns a description of the change if all nodes must be upgraded for it.
fn describe_if_new(metadata: &Metadata, change: &MetadataChange) -> Option<String> {
    match change {
        MetadataChange::SetQueuePaused { queue, paused } => {
            let record = metadata.queue_by_id(*queue);
            // All nodes had been upgraded when the queue was paused.
            if record.is_some_and(|record| record.paused) {
                return None;
            }
            let verb = if *paused { "pausing" } else { "resuming" };
            let name = record.map_or("", |record| record.name.as_str());
            Some(format!("{verb} queue '{name}'"))
        }
        MetadataChange::SetParameterPaused {
            component, name, ..
        } => Some(format!("pausing or resuming {component} '{name}'")),
        MetadataChange::DeclareQueue(wanted) if wanted.arguments.contains_key(MAX_CONSUMERS) => {
            let vhost = metadata.vhost(&wanted.vhost).ok()?;
            let is_new = vhost.queue(wanted.queue.as_str()).is_none();
            is_new.then(|| format!("'{MAX_CONSUMERS}' for queue '{}'", wanted.queue))
        }
        _ => new_key(change).map(str::to_owned),
    }
}

/// Whether the other nodes support streams.
#[derive(Debug, PartialEq, Eq)]
enum StreamSupport {
    Complete,
    /// This node runs an earlier release.
    Missing(NodeId),
    /// This node has not connected.
    Unknown(NodeId),
}

/// An existing stream shows that the nodes which have not connected support streams.
fn stream_support(
    mut nodes: Vec<NodeId>,
    supports: impl Fn(NodeId, Capability) -> bool,
    has_streams: bool,
) -> StreamSupport {
    nodes.retain(|node| !supports(*node, Capability::Streams));
    // Every release has `Joining`, so a node without it has never been linked.
    let earlier = nodes
        .iter()
        .find(|node| supports(**node, Capability::Joining));
    match (earlier, nodes.first()) {
        (Some(node), _) => StreamSupport::Missing(*node),
        (None, Some(node)) if !has_streams => StreamSupport::Unknown(*node),
        (None, _) => StreamSupport::Complete,
    }
}

impl Replication {
    /// Refuses new links with nodes that do not know streams. Call when this node has a stream.
    pub(super) fn require_streams(&self) {
        self.identity().require(Capability::Streams);
    }

    /// Refuses to introduce streams until every node supports them.
    async fn check_streams_supported(&self, change: &MetadataChange) -> Result<(), Refusal> {
        if !declares_stream(change) && !self.metadata.read().introduces_streams(change) {
            return Ok(());
        }
        let supports = |node: NodeId, capability| self.links.supports(node, capability);
        let end = Instant::now() + UPGRADE_WAIT;
        loop {
            let has_streams = !self.all_streams().is_empty();
            let (node, why) = match stream_support(self.other_nodes(), supports, has_streams) {
                StreamSupport::Complete => return Ok(()),
                StreamSupport::Missing(node) => (node, EARLIER_RELEASE),
                StreamSupport::Unknown(node) if Instant::now() >= end => (node, UNKNOWN_RELEASE),
                StreamSupport::Unknown(_) => {
                    sleep(UPGRADE_POLL).await;
                    continue;
                }
            };
            let name = self.node_name(node);
            let what = format!("the queue type 'stream' (node {name} {why})").into();
            return Err(Refusal::UpgradeUnfinished { what });
        }
    }

    /// Checks that all nodes can apply a change, if an earlier release does not know it.
    pub(super) async fn check_all_upgraded(&self, change: &MetadataChange) -> Result<(), Refusal> {
        self.check_streams_supported(change).await?;
        let described = describe_if_new(&self.metadata.read(), change);
        let Some(what) = described else {
            return Ok(());
        };
        let refusal = |node: NodeId, why: &str| Refusal::UpgradeUnfinished {
            what: format!("{what} (node {} {why})", self.node_name(node)).into(),
        };
        if declares_federation_exchange(change)
            && let Some(node) = self.node_without(Capability::FederationExchanges)
        {
            return Err(refusal(node, EARLIER_RELEASE));
        }
        // Every release stores a queue's arguments, so a declaration cannot make the nodes differ.
        let is_stored_by_all = matches!(change, MetadataChange::DeclareQueue(_));
        let end = Instant::now() + UPGRADE_WAIT;
        loop {
            if let Some(node) = self.node_of_earlier_release() {
                return Err(refusal(node, EARLIER_RELEASE));
            }
            if is_stored_by_all || self.metadata.read().has_upgraded_rules() {
                return Ok(());
            }
            let Some(node) = self.node_not_seen_upgraded() else {
                return Ok(());
            };
            if Instant::now() >= end {
                return Err(refusal(node, UNKNOWN_RELEASE));
            }
            sleep(UPGRADE_POLL).await;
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

    #[test]
    fn streams_need_every_node() {
        let (current, earlier, absent) = (NodeId(1), NodeId(2), NodeId(3));
        let supports = |node: NodeId, capability: Capability| {
            node == current || (node == earlier && capability == Capability::Joining)
        };
        for (nodes, has_streams, expected) in [
            (vec![current], false, StreamSupport::Complete),
            (
                vec![current, earlier],
                false,
                StreamSupport::Missing(earlier),
            ),
            (vec![absent, earlier], true, StreamSupport::Missing(earlier)),
            (vec![current, absent], false, StreamSupport::Unknown(absent)),
            (vec![current, absent], true, StreamSupport::Complete),
        ] {
            assert_eq!(stream_support(nodes, supports, has_streams), expected);
        }
    }
}
