//! The interface through which the engine calls its cluster. `replication` implements it, so the
//! engine does not depend on that module.

use std::sync::{Arc, Weak};

use broker_core::metadata::{ConnectionId, MetadataChange, QueueDeleteReason, QueueId};
use broker_core::queue::{ChannelId, ConsumerId, EntryId, Pause, QueueCounts, Requeue};
use cluster::{NodeId, ReplicaGroup};
use storage::ReplayedRecord;

use crate::client::channel_state::ChannelState;
use crate::client::delivery_memory::MemoryWait;
use crate::format::stream_block::StreamBlock;
use crate::log::completion::Completion;
use crate::queue::Queue;
use crate::queue::admission::readers::Readers;
use crate::queue::admission::remote_wait_list::{CapacityGrant, ParkedReport};
use crate::queue::peer_events::PeerEvents;

/// Connects an engine to its cluster.
pub(crate) struct ClusterHandles {
    /// This node's id.
    pub(crate) node: u64,
    pub(crate) hooks: Weak<dyn ClusterHooks>,
    pub(crate) peers: Weak<dyn PeerEvents>,
}

/// The operations that the engine needs from its cluster. A standalone node has no implementation.
///
/// Unlike those of [`PeerEvents`], these methods are called with no queue lock held.
pub(crate) trait ClusterHooks: Send + Sync {
    /// Records why a consumer is paused, so that the reason survives a change of leader.
    fn record_pause(&self, consumer: ConsumerId, why: Pause, paused: bool);

    /// Pauses a consumer at the queue's leader.
    fn pause_remote(&self, queue: &Queue, consumer: ConsumerId, why: Pause);

    /// Resumes a consumer at the queue's leader.
    fn resume_remote(&self, queue: &Queue, consumer: ConsumerId, why: Pause);

    /// Answers a leader's request for credit, whose turn has come.
    fn grant_credit(&self, leader: NodeId, wait: &MemoryWait);

    /// Pauses all consumers that a connection has on remote queues.
    fn pause_remote_consumers(&self, connection: ConnectionId);

    /// Keeps the requeues that a channel's close causes in a replicated queue, for a change of its
    /// leader. Call before `forget_channel`.
    fn buffer_close(&self, queue: &Queue, channel: ChannelId, held: &[EntryId], cause: Requeue);

    /// Forgets the consumers that a closing channel has on a queue.
    fn forget_channel(&self, queue: &Queue, channel: ChannelId);

    /// Notifies the queue's leader that a channel has closed.
    fn detach_remote(&self, queue: &Queue, channel: ChannelId, cause: Requeue);

    /// Tells the queue's leader that the broker is blocking the client of a channel.
    fn mark_blocked_remote(&self, queue: &Queue, channel: ChannelId);

    /// Cancels this node's consumers of a deleted queue.
    fn cancel_attached(&self, queue: QueueId);

    /// Passes this node's consumers of a classic queue to the quorum queue that has replaced it.
    fn move_attached(&self, source: &Queue, converted: &Arc<Queue>);

    /// Returns whether the home of a classic queue has yet to answer a publish for it.
    fn awaits_answer_for(&self, queue: QueueId) -> bool;

    /// Returns the consumers of a channel with their queues, wherever those are led.
    fn attached_consumers(&self, channel: &ChannelState) -> Vec<(ConsumerId, QueueId)>;

    /// Returns the node that grants the queue's capacity to publishers, if it is another node.
    fn capacity_leader(&self, queue: &Queue) -> Option<NodeId>;

    /// Returns the queue's readers as its leader last reported them, if that is another node.
    fn readers_at_leader(&self, queue: &Queue) -> Option<Readers>;

    /// Returns the queue's counts as its leader has last reported them, if that is another node.
    fn counts_at_leader(&self, queue: &Queue) -> Option<QueueCounts>;

    /// Reports this node's blocked channels to the queue's leader.
    fn send_reports(&self, queue: QueueId, leader: NodeId, reports: Vec<ParkedReport>);

    /// Sends capacity grants. Each is paired with the id of the node that it is for.
    fn distribute_grants(&self, queue: &Queue, grants: Vec<(u64, CapacityGrant)>);

    /// Returns whether `node` is another node whose clients are not known to be gone.
    fn may_have_clients(&self, node: NodeId) -> bool;

    /// Returns whether another node leads the queue, and is live.
    fn has_live_leader(&self, queue: &Queue) -> bool;

    /// Returns the change that deletes a queue which has found itself unused, unless that must wait.
    fn unused_queue_removal(&self, queue: &Queue, why: QueueDeleteReason)
    -> Option<MetadataChange>;

    /// Returns the other nodes that have recently read from their links. A node that falls silent
    /// leaves this list before its groups elect other leaders.
    fn responsive_peers(&self) -> Vec<NodeId>;

    /// Returns whether another node is reachable and not in maintenance mode.
    fn can_lead(&self, node: NodeId) -> bool;

    /// Returns a group that forwards its batches to the classic queues of another node.
    fn remote_group(&self, to: NodeId) -> Arc<dyn ReplicaGroup<Completion>>;

    /// Restores the data that arrived for a queue before its declaration, and registers the queue.
    fn register_declared(&self, queue: &Arc<Queue>);

    /// Keeps a batch whose queue is not declared yet. Returns the queue if it has been declared in
    /// the meantime.
    fn keep_early_batch(&self, queue: QueueId, record: &ReplayedRecord) -> Option<Arc<Queue>>;

    /// Returns another node's block with this offset of a stream. Blocks.
    fn fetch_block(&self, stream: QueueId, offset: u64) -> Option<Arc<StreamBlock>>;

    /// Reloads the list of nodes from the metadata.
    fn refresh_nodes(&self);

    /// Returns whether this node has applied every metadata change that any node has acknowledged.
    fn is_up_to_date(&self) -> bool;
}
