//! Keeps what the clients of a silent node hold, until that node is back, its epoch has ended, or the
//! queue's `consumer-disconnected-timeout` has passed.
//!
//! A leader that knew those consumers keeps them, and only pauses them. A new leader does not know
//! them, because their node is *absent* from its resync. It keeps the deliveries that the log shows as
//! unacknowledged (`queue::delivery_log::lost_deliveries`), and the place of a single active consumer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, ReturnCause};
use cluster::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Failover;
use crate::engine::node_of_id;
use crate::queue::Queue;
use crate::replication::protocol::Wire;

/// The silence after which a node's consumers get no more deliveries.
const PAUSE_AFTER: Duration = Duration::from_secs(1);

/// Both tables are bounded by the queues that this node leads.
#[derive(Default)]
pub(in crate::replication) struct SilentNodes {
    /// Since when each queue keeps something for absent nodes.
    holds: Mutex<BTreeMap<QueueId, Instant>>,
    /// For each node whose consumers are paused, the replicated queues that still have its channels.
    paused: Mutex<BTreeMap<NodeId, Vec<QueueId>>>,
}

impl SilentNodes {
    pub(super) fn record_hold(&self, queue: QueueId) {
        self.holds.lock().insert(queue, Instant::now());
    }
}

impl Failover {
    pub(in crate::replication) fn record_hold(&self, queue: QueueId) {
        self.silent_nodes.record_hold(queue);
    }

    /// Returns `None` unless nodes are absent from the resync of this queue. Otherwise returns whether
    /// its single active consumer is on one of them.
    pub(in crate::replication) fn absent_clients(&self, queue: &Queue) -> Option<bool> {
        let absent = self
            .local
            .group(queue.driver.group()?)?
            .machine()
            .resync()
            .absent();
        let active = self.leader_client.attachments().active_consumer(queue.id);
        (!absent.is_empty())
            .then(|| active.is_some_and(|consumer| absent.contains(&node_of_id(consumer.0))))
    }

    fn disconnected_timeout(&self, queue: &Queue) -> Duration {
        let settings = self.local.engine.settings_of(queue);
        Duration::from_millis(settings.consumer_disconnected_timeout_ms)
    }

    /// Releases what queues keep for absent nodes, where that is due.
    fn release_absent_holds(&self) {
        let holds = self.silent_nodes.holds.lock().clone();
        for (id, since) in holds {
            let queue = self.local.context().queue(id);
            let goes_on = queue.as_ref().is_some_and(|queue| {
                self.absent_clients(queue).is_some()
                    && since.elapsed() < self.disconnected_timeout(queue)
            });
            if goes_on {
                continue;
            }
            self.silent_nodes.holds.lock().remove(&id);
            if let Some(queue) = queue {
                self.local.engine.with_queue(&queue, |deferred| {
                    queue.release_absent(self.local.context(), deferred)
                });
            }
        }
    }

    /// Called on each tick.
    pub(in crate::replication) fn tick_silent_nodes(&self) {
        self.release_absent_holds();
        let mut paused = std::mem::take(&mut *self.silent_nodes.paused.lock());
        paused.retain(|node, _| {
            self.local.links.has_session(*node) && !self.epochs.silent_for(*node).is_zero()
        });
        for node in self.local.other_nodes() {
            let silence = self.epochs.silent_for(node);
            if silence < PAUSE_AFTER || !self.local.links.has_session(node) {
                continue;
            }
            let queues = paused
                .entry(node)
                .or_insert_with(|| self.pause_consumers_of(node));
            queues.retain(|id| {
                let Some(queue) = self.local.context().queue(*id) else {
                    return false;
                };
                let is_due = silence >= self.disconnected_timeout(&queue);
                if is_due {
                    self.requeue_deliveries_of(node, &queue);
                }
                !is_due
            });
        }
        *self.silent_nodes.paused.lock() = paused;
    }

    /// Pauses a node's consumers until it is connected again. Returns the replicated queues that have
    /// its channels.
    fn pause_consumers_of(&self, node: NodeId) -> Vec<QueueId> {
        let mut replicated = Vec::new();
        self.proxy
            .for_each_queue_of(&self.local.engine, node, |queue, channels| {
                channels
                    .iter()
                    .for_each(|channel| queue.pause_for_link(*channel));
                replicated.extend(queue.driver.is_replicated().then_some(queue.id));
            });
        replicated
    }

    fn requeue_deliveries_of(&self, node: NodeId, queue: &Arc<Queue>) {
        let is_of_node = |channel: ChannelId| node_of_id(channel.0) == node;
        for channel in queue.channels_where(is_of_node) {
            self.local.engine.with_queue(queue, |deferred| {
                queue.detach(
                    self.local.context(),
                    channel,
                    ReturnCause::NodeDown.into(),
                    deferred,
                )
            });
        }
        self.local
            .send_to(node, &Wire::ReattachQueue { queue: queue.id });
    }
}
