//! Weighs a channel's commits and moves, so that those which free as much disk space as they use
//! pass the disk limits. `engine::disk_balance` makes the decision.

use std::sync::Arc;

use broker_core::flow::message_weight;
use broker_core::metadata::QueueId;
use broker_core::queue::Settlement;
use broker_core::{QueueName, VhostName};

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use super::transaction::Commit;
use crate::engine::disk_balance::QueueWeights;
use crate::queue::Queue;
use crate::session::node::Node;

/// The queue that loses a message for each one that a channel publishes.
#[derive(Clone, Copy)]
pub(super) struct MoveSource {
    pub(super) queue: QueueId,
    /// Whether the published message may have more properties than the original.
    pub(super) adds_properties: bool,
}

impl Commit {
    /// Returns whether the commit is disk-neutral. It is false while no disk limit is near.
    pub(super) fn is_disk_neutral(&self, node: &Node) -> bool {
        if self.parts.settlements.is_empty() || !node.context().flow.disk.may_hold() {
            return false;
        }
        let (mut added, mut removed) = (QueueWeights::default(), QueueWeights::default());
        let mut largest = 0;
        for publish in &self.parts.publishes {
            let lengths = publish.lengths();
            let weight = message_weight(lengths.properties.into(), lengths.body.into());
            largest = weight.max(largest);
            for (target, _) in publish.route().queues_and_stores() {
                added.count(&node.engine, target, weight, publish.is_persistent());
            }
        }
        for (how, deliveries) in &self.parts.settlements {
            let is_removed = |source: &Arc<Queue>| match how {
                Settlement::Ack | Settlement::AutoAck => true,
                Settlement::Discard(_) => !node.engine.has_dead_letter_exchange(source),
                Settlement::Requeue(_) => false,
            };
            for delivery in deliveries {
                if let Some(source) = node.context().queue(delivery.queue).filter(is_removed)
                    && let Some((weight, is_persistent)) =
                        node.engine
                            .weight_of_delivery(&source, delivery.entry, largest)
                {
                    removed.count(&node.engine, &source, weight, is_persistent);
                }
            }
        }
        node.engine.is_disk_neutral(&added, &removed)
    }
}

impl Channel {
    /// Declares that each message of [`Channel::publish_in_parts`] comes from this queue, and that
    /// the caller removes it there. A disk limit then lets it pass if it needs no more space than
    /// before. `adds_properties` says whether the caller may have enlarged its properties.
    pub fn publish_in_place_of(
        &mut self,
        vhost: &VhostName,
        queue: &QueueName,
        adds_properties: bool,
    ) {
        let metadata = self.node.engine.metadata.read();
        let vhost = metadata.vhost(vhost).ok();
        let record = vhost.and_then(|vhost| vhost.queue(queue.as_str()));
        self.move_source = record.map(|record| MoveSource {
            queue: record.id,
            adds_properties,
        });
    }

    /// Returns whether a publish that replaces a message of `source` is disk-neutral. It is false
    /// while no disk limit is near.
    pub(super) fn is_disk_neutral_move(
        &self,
        source: MoveSource,
        publish: &Publish<'_>,
        prepared: &PreparedPublish,
    ) -> bool {
        let node = &self.node;
        if prepared.skips_admission(node, publish.body.len())
            || !node.context().flow.disk.may_hold()
        {
            return false;
        }
        let Some(queue) = node.context().queue(source.queue) else {
            return false;
        };
        let body_bytes = publish.body.len() as u64;
        let weight = message_weight(publish.properties.len() as u64, body_bytes);
        let (mut added, mut removed) = (QueueWeights::default(), QueueWeights::default());
        for (target, _) in prepared.route.queues_and_stores() {
            added.count(&node.engine, target, weight, prepared.persistent);
        }
        let original = if source.adds_properties {
            message_weight(0, body_bytes)
        } else {
            weight
        };
        removed.count(&node.engine, &queue, original, prepared.persistent);
        node.engine.is_disk_neutral(&added, &removed)
    }
}
