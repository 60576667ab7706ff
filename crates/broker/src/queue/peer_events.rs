//! The events of a queue that other nodes of a cluster need to know.

use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, ConsumerId, EntryId, TimedOut};

use super::Queue;
use crate::client::delivery_memory::MemoryWait;

/// Receives those events. A standalone node has no implementation.
///
/// The methods are usually called for a batch or a consumer, not for each message. They may be called
/// under a queue's lock, so they must not lock a queue.
pub(crate) trait PeerEvents: Send + Sync {
    /// The statistics of a queue have changed.
    fn stats_changed(&self, queue: QueueId);

    /// A queue was created, or its limits have changed.
    fn limits_changed(&self, queue: &Queue);

    /// Returns whether publishers must wait for the leader's grants, given that no node has reported the
    /// queue's size since this one started.
    fn must_ask_for_capacity(&self, queue: &Queue) -> bool;

    /// Returns for how long the node of a classic queue has been away, or `None` if messages can be
    /// sent to it.
    fn absence_of_home(&self, queue: &Queue) -> Option<Duration>;

    /// Returns `cluster.node_timeout`.
    fn node_timeout(&self) -> Duration;

    /// A consumer has left its queue.
    fn consumer_removed(&self, consumer: ConsumerId);

    /// This is now the single active consumer of a replicated queue that this node leads.
    fn consumer_activated(&self, queue: QueueId, consumer: Option<ConsumerId>);

    /// Returns `None` unless nodes are missing from the resync of a queue that this node begins to lead.
    /// Otherwise returns whether its single active consumer is on one of them.
    fn absent_clients(&self, queue: &Queue) -> Option<bool>;

    /// A queue keeps something for those nodes, until `Queue::release_absent` is called.
    fn holds_for_absent(&self, queue: QueueId);

    /// Takes the credit for a delivery to a remote channel. Without any, requests it and returns false. Only
    /// large deliveries need this, and all while `FlowControl::has_closed_windows`.
    fn take_credit(&self, channel: ChannelId, wait: &MemoryWait) -> bool;

    /// Deliveries have timed out. Called before they are delivered again.
    fn deliveries_timed_out(&self, queue: QueueId, late: &TimedOut);

    /// A queue that this node leads has sent no-ack deliveries.
    fn delivered_no_ack(&self, queue: &Queue, entries: &[EntryId]);
}
