//! The resync, in which a new leader collects the unacknowledged deliveries and the uncommitted
//! settlements of all reachable nodes before it delivers anything.
//!
//! This keeps a message that one client holds from going to another, and a message that was settled
//! under the previous leader from being delivered again. The parent module describes the whole
//! protocol.
//!
//! The leader calls [`Failover::start_resync`]. Each node, including the leader itself, responds
//! (`leader_client::resync`) once its consumers are attached to the new leader. The leader waits at
//! most [`RESYNC_TIMEOUT`] for a response, counted from the last consumer that an awaited node has
//! attached. A node that has not responded is *absent*, until it does or its epoch ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ChannelId, EntryId, Requeue, Settlement};
use cluster::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Failover;
use crate::base::offload;
use crate::engine::{Engine, node_of_id};
use crate::format::ids::stream_of;
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueDriver};
use crate::replication::protocol::Wire;

/// How long a new leader waits for a node that does not respond.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// How long nodes that are still attaching consumers can prolong a resync.
const PROLONGED_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a leader waits for its own link to a node that has ended their session. That node is
/// known to run, but cannot respond before the next session begins.
const RELINK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an absent node is asked again. A request is not part of the session, because a late one
/// would cancel the response to a later leader.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// The leader's side of the resync of one group.
pub(crate) struct Resync {
    /// Whether deliveries are blocked. It is set initially and whenever this node steps down, and
    /// cleared when a resync that it started as the leader has ended.
    blocks_deliveries: AtomicBool,
    /// How often this node has stepped down as the leader.
    step_downs: AtomicU64,
    awaited: Mutex<Option<AwaitedNodes>>,
    /// The absent nodes, each with the time of the last request that could be sent.
    absent: Mutex<BTreeMap<NodeId, Option<Instant>>>,
}

struct AwaitedNodes {
    nodes: BTreeSet<NodeId>,
    began_at: Instant,
    deadline: Instant,
    /// The nodes that are awaited although they are unreachable, each with the end of that wait.
    relinking: BTreeMap<NodeId, Instant>,
}

impl AwaitedNodes {
    fn new(nodes: BTreeSet<NodeId>) -> Self {
        Self {
            nodes,
            began_at: Instant::now(),
            deadline: Instant::now() + RESYNC_TIMEOUT,
            relinking: BTreeMap::new(),
        }
    }
}

impl Default for Resync {
    fn default() -> Self {
        Self {
            blocks_deliveries: AtomicBool::new(true),
            step_downs: AtomicU64::new(0),
            awaited: Mutex::default(),
            absent: Mutex::default(),
        }
    }
}

impl Resync {
    fn begin(&self, nodes: BTreeSet<NodeId>) {
        *self.awaited.lock() = Some(AwaitedNodes::new(nodes));
    }

    /// Makes a running resync wait for a node that was unreachable when it began.
    fn wait_also_for(&self, node: NodeId) {
        if let Some(awaited) = self.awaited.lock().as_mut()
            && awaited.nodes.insert(node)
        {
            awaited.deadline = Instant::now() + RESYNC_TIMEOUT;
        }
    }

    /// Gives an awaited node more time, because it has attached a consumer and may have more.
    fn prolong_for(&self, node: NodeId, now: Instant) {
        if let Some(awaited) = self.awaited.lock().as_mut()
            && awaited.nodes.contains(&node)
        {
            let wanted = (now + RESYNC_TIMEOUT).min(awaited.began_at + PROLONGED_TIME_MAX);
            awaited.deadline = awaited.deadline.max(wanted);
        }
    }

    /// Blocks the deliveries of a leader again, until this node has a new session and has responded.
    fn reopen_for(&self, node: NodeId) {
        let mut awaited = self.awaited.lock();
        if !self.blocks_deliveries.swap(true, Ordering::AcqRel) {
            *awaited = Some(AwaitedNodes::new(BTreeSet::new()));
        }
        if let Some(awaited) = awaited.as_mut() {
            awaited
                .relinking
                .insert(node, Instant::now() + RELINK_TIMEOUT);
        }
    }

    /// Starts the time that a node has for its response, if the resync was reopened for it.
    fn on_session_began(&self, node: NodeId) {
        if let Some(awaited) = self.awaited.lock().as_mut()
            && awaited.relinking.remove(&node).is_some()
        {
            awaited.nodes.insert(node);
            awaited.deadline = Instant::now() + RESYNC_TIMEOUT;
        }
    }

    /// Records that this node no longer leads the group, and cancels a running resync.
    pub(crate) fn step_down(&self) {
        let mut missing = self.awaited.lock();
        *missing = None;
        self.absent.lock().clear();
        self.blocks_deliveries.store(true, Ordering::Release);
        self.step_downs.fetch_add(1, Ordering::AcqRel);
    }

    /// Stops waiting for the nodes that `is_done` selects. If the resync ends, because no node is
    /// left or it has timed out, returns the nodes that did not respond.
    fn stop_waiting_for(&self, is_done: impl Fn(NodeId) -> bool) -> Option<BTreeSet<NodeId>> {
        let mut missing = self.awaited.lock();
        let (awaited, now) = (missing.as_mut()?, Instant::now());
        awaited.nodes.retain(|node| !is_done(*node));
        awaited.relinking.retain(|_, until| now < *until);
        let awaits_response = !awaited.nodes.is_empty() && now < awaited.deadline;
        if awaits_response || !awaited.relinking.is_empty() {
            return None;
        }
        let unresponsive = missing.take().map(|missing| missing.nodes);
        self.blocks_deliveries.store(false, Ordering::Release);
        unresponsive
    }

    pub(super) fn absent(&self) -> Vec<NodeId> {
        self.absent.lock().keys().copied().collect()
    }

    /// Returns whether deliveries are blocked until a resync has ended.
    pub(in crate::replication) fn blocks_deliveries(&self) -> bool {
        self.blocks_deliveries.load(Ordering::Acquire)
    }
}

pub(in crate::replication) fn is_in_group(
    context: &QueueContext,
    queue: QueueId,
    group: GroupId,
) -> bool {
    let queue = context.queue(queue);
    queue.is_some_and(|queue| queue.driver == QueueDriver::Replicated(group))
}

/// Applies requeues that clients made under an earlier leader, unless they have been counted.
pub(in crate::replication) fn apply_replayed_requeues(
    engine: &Engine,
    queue: QueueId,
    entries: &[EntryId],
    acquired_counts: &[u32],
    cause: Requeue,
) {
    if let Some(queue) = engine.context.queue(queue) {
        let deliveries = entries.iter().copied().zip(acquired_counts.iter().copied());
        engine.with_queue(&queue, |deferred| {
            queue.requeue_after_failover(&engine.context, deliveries, cause, deferred);
        });
    }
}

/// Applies settlements that the clients of node `from` made under an earlier leader. Without a node,
/// they are the removals of that leader.
pub(crate) fn apply_replayed_settlements(
    engine: &Engine,
    from: Option<NodeId>,
    queue: QueueId,
    entries: &[EntryId],
    how: Settlement,
) {
    if let Some(queue) = engine.context.queue(queue) {
        let mut deferred = Deferred::default();
        let is_other_client =
            |channel: ChannelId| from.is_none_or(|from| node_of_id(channel.0) != from);
        queue.settle_after_failover(
            &engine.context,
            entries,
            how,
            is_other_client,
            &mut deferred,
        );
        engine.run_deferred(&queue, deferred);
    }
}

impl Failover {
    /// Returns how often this node has stepped down as the leader of the group.
    pub(super) fn step_downs(&self, group: GroupId) -> u64 {
        self.local.group(group).map_or(0, |group| {
            group.machine().resync().step_downs.load(Ordering::Acquire)
        })
    }

    /// Starts the resync of a group that this node has just begun to lead.
    pub(in crate::replication) fn start_resync(&self, group: GroupId, resync: &Resync) {
        let (others, me) = (self.local.other_nodes(), self.local.me());
        let reachable = others
            .iter()
            .copied()
            .filter(|node| self.local.links.is_up(*node));
        *resync.absent.lock() = others.iter().map(|node| (*node, None)).collect();
        resync.begin(reachable.chain([me]).collect());
        for node in others {
            self.request_resync(group, resync, node);
        }
        // The caller holds locks, so this node's own response is left to the next tick.
        self.leader_client.on_active_leader(group, me);
    }

    fn request_resync(&self, group: GroupId, resync: &Resync, node: NodeId) {
        if self
            .local
            .send_unreliably(node, &Wire::ResyncRequest { group })
            && let Some(requested_at) = resync.absent.lock().get_mut(&node)
        {
            *requested_at = Some(Instant::now());
        }
    }

    /// Forgets the absent nodes whose clients are gone, and asks the others again.
    fn review_absent(&self, group: GroupId) {
        let Some(replica) = self.local.group(group) else {
            return;
        };
        let resync = replica.machine().resync();
        let absent = resync.absent.lock().clone();
        for (node, requested_at) in absent {
            let is_member = self.local.address(node).is_some();
            if !is_member || self.epochs.is_refusing(node) || self.local.epoch_of(node).has_ended {
                resync.absent.lock().remove(&node);
            } else if requested_at.is_none_or(|at| at.elapsed() >= REQUEST_INTERVAL)
                && self.local.links.is_connected(node)
                && replica.has_quorum_lease()
            {
                resync.wait_also_for(node);
                self.request_resync(group, resync, node);
            }
        }
    }

    /// Sends a resync request for every group that this node leads to a node whose session has
    /// begun. That node may have missed the election, and so cannot tell that it has to respond.
    pub(in crate::replication) fn request_resyncs_from(&self, node: NodeId) {
        for group in GroupId::up_to(self.local.engine.group_count) {
            let Some(replica) = self.local.group(group) else {
                continue;
            };
            replica.machine().resync().on_session_began(node);
            // The request of a replaced leader would cancel the response to its successor.
            if replica.has_quorum_lease() {
                replica.machine().resync().wait_also_for(node);
                self.request_resync(group, replica.machine().resync(), node);
            }
        }
    }

    /// Waits for a node that has given up on this one while it was cut off. That node's clients still
    /// hold or have settled their deliveries, which the end of the session requeues here.
    pub(in crate::replication) fn reopen_resyncs_for(&self, node: NodeId) {
        let groups = GroupId::up_to(self.local.engine.group_count);
        for replica in groups.filter_map(|group| self.local.group(group)) {
            replica.machine().resync().reopen_for(node);
        }
    }

    /// Notes that a node attaches one of its consumers again, which is part of its resync response.
    pub(in crate::replication) fn on_reattach(&self, from: NodeId, queue: &Queue) {
        if let QueueDriver::Replicated(group) = queue.driver
            && let Some(replica) = self.local.group(group)
        {
            replica.machine().resync().prolong_for(from, Instant::now());
        }
    }

    /// Handles a node's message that its resync response is complete.
    pub(in crate::replication) fn on_resync_done(&self, from: NodeId, group: GroupId) {
        if let Some(replica) = self.local.group(group) {
            replica.machine().resync().absent.lock().remove(&from);
        }
        self.advance_resync(group, |node| node == from);
    }

    /// Stops waiting for nodes that are unreachable or have not responded in time. Called on each
    /// tick.
    pub(in crate::replication) fn tick_resyncs(&self) {
        let me = self.local.me();
        for group in GroupId::up_to(self.local.engine.group_count) {
            self.advance_resync(group, |node| node != me && !self.local.links.is_up(node));
        }
    }

    fn advance_resync(&self, group: GroupId, is_done: impl Fn(NodeId) -> bool) {
        self.review_absent(group);
        let replica = self.local.group(group);
        let Some(unresponsive) =
            replica.and_then(|replica| replica.machine().resync().stop_waiting_for(is_done))
        else {
            return;
        };
        let this = self.weak_self.clone();
        self.with_queues_in_background(group, move |engine, queues| {
            if !unresponsive.is_empty() && !queues.is_empty() {
                let nodes: Vec<u64> = unresponsive.iter().map(|node| node.0).collect();
                tracing::warn!(
                    group = group.0,
                    ?nodes,
                    "resuming deliveries after failover: some nodes did not report their \
                     unacknowledged messages, which may be redelivered"
                );
            }
            this.upgrade()
                .inspect(|this| this.deletions.void_earlier_expiries(queues));
            queues.iter().for_each(|queue| engine.activate_queue(queue));
        });
    }

    /// Runs `work` on the queues of a group, in the background if the node has many queues. The
    /// caller is the tick or a link, and the node loses its leases if either stalls.
    pub(super) fn with_queues_in_background(
        &self,

        group: GroupId,
        work: impl FnOnce(&Engine, &[Arc<Queue>]) + Send + 'static,
    ) {
        let (engine, count) = (
            self.local.engine.clone(),
            self.local.context().queues.len() as u64,
        );
        offload::in_background(Handle::try_current().ok().as_ref(), count, move || {
            work(&engine, &engine.queues_of(stream_of(group)));
        });
    }

    /// Marks these messages as unacknowledged deliveries of a channel on another node.
    pub(in crate::replication) fn restore_remote_unacked(
        &self,

        from: NodeId,
        queue: QueueId,
        (channel_state, channel): (ChannelId, u16),
        entries: &[EntryId],
    ) {
        let (queue, remote_channel) = (
            self.local.context().queue(queue),
            self.proxy.remote_channel(from, channel_state, channel),
        );
        if let Some(queue) = queue {
            queue.reserve_entries(self.local.context(), &remote_channel, entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_wait_until_the_last_node_has_answered() {
        let call = Resync::default();
        let is_open = || call.blocks_deliveries.load(Ordering::Acquire);
        assert!(is_open(), "who does not lead delivers nothing");
        call.begin(BTreeSet::from([NodeId(1), NodeId(2)]));
        assert_eq!(call.stop_waiting_for(|node| node == NodeId(2)), None);
        assert!(is_open());
        assert_eq!(
            call.stop_waiting_for(|node| node == NodeId(1)),
            Some(BTreeSet::new())
        );
        assert!(!is_open());
        assert_eq!(call.stop_waiting_for(|_| true), None, "it ends once");
        call.step_down();
        assert!(is_open());
    }

    #[test]
    fn a_node_that_becomes_reachable_is_awaited_only_by_a_running_resync() {
        let resync = Resync::default();
        resync.begin(BTreeSet::from([NodeId(1)]));
        resync.wait_also_for(NodeId(2));
        assert_eq!(resync.stop_waiting_for(|node| node == NodeId(1)), None);
        assert!(resync.stop_waiting_for(|node| node == NodeId(2)).is_some());
        resync.wait_also_for(NodeId(3));
        assert!(!resync.blocks_deliveries());
    }

    #[test]
    fn an_awaited_node_that_attaches_consumers_prolongs_the_resync_up_to_a_limit() {
        let resync = Resync::default();
        resync.begin(BTreeSet::from([NodeId(1)]));
        let times = || {
            let awaited = resync.awaited.lock();
            let awaited = awaited.as_ref().unwrap();
            (awaited.began_at, awaited.deadline)
        };
        let (began_at, deadline) = times();
        resync.prolong_for(NodeId(2), deadline);
        assert_eq!(times().1, deadline);
        resync.prolong_for(NodeId(1), deadline);
        assert_eq!(times().1, deadline + RESYNC_TIMEOUT);
        resync.prolong_for(NodeId(1), began_at + PROLONGED_TIME_MAX);
        assert_eq!(times().1, began_at + PROLONGED_TIME_MAX);
    }

    #[test]
    fn only_a_leader_reopens_its_resync() {
        let resync = Resync::default();
        resync.reopen_for(NodeId(2));
        assert_eq!(resync.stop_waiting_for(|_| true), None);
        resync.begin(BTreeSet::new());
        assert!(resync.stop_waiting_for(|_| true).is_some());
        resync.reopen_for(NodeId(2));
        assert!(resync.blocks_deliveries());
        assert_eq!(
            resync.stop_waiting_for(|_| true),
            None,
            "its link may still be down"
        );
        resync.on_session_began(NodeId(2));
        assert_eq!(resync.stop_waiting_for(|_| false), None);
        assert!(resync.stop_waiting_for(|node| node == NodeId(2)).is_some());
        assert!(!resync.blocks_deliveries());
    }

    #[test]
    fn a_resync_response_after_a_step_down_does_not_unblock_deliveries() {
        let call = Resync::default();
        call.begin(BTreeSet::from([NodeId(1)]));
        call.step_down();
        assert_eq!(call.stop_waiting_for(|_| true), None);
        assert!(call.blocks_deliveries.load(Ordering::Acquire));
    }
}
