//! Makes a commit wait as a whole, so that a hold timeout finds nothing of it enqueued or settled.
//!
//! The commit's messages stay in their transaction buffer. The commit waits for one queue at a
//! time, as a [`CommitTurn`] among the queue's parked messages, and so shares the capacity with
//! other channels and other nodes as a message does. It keeps no capacity in one queue while it
//! waits for another, so two commits cannot wait for each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::Refusal;
use broker_core::flow::DiskPass;
use broker_core::metadata::QueueId;
use broker_core::queue::Settlement;

use super::transaction::Commit;
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::log::completion::CommitReceipt;
use crate::queue::Queue;
use crate::queue::admission::commit_turn::{CommitTurn, TurnState};
use crate::queue::admission::parked::ParkedPublish;
use crate::queue::admission::{Admission, Load};
use crate::session::node::Node;

/// A commit that its queues have not all admitted yet.
pub(super) struct WaitingCommit {
    pub(super) commit: Commit,
    targets: Vec<CommitTarget>,
    /// The index of the target that the commit waits for, and its place there.
    turn: Option<(usize, Arc<CommitTurn>)>,
    /// Set if only the settlements are left, which wait for the commit's parked messages.
    published: Option<Arc<CommitReceipt>>,
}

/// A queue that a commit publishes to.
struct CommitTarget {
    queue: Arc<Queue>,
    /// The commit's messages for the queue. Their memory is checked later, one by one.
    load: Load,
    has_had_turn: bool,
}

impl WaitingCommit {
    pub(super) fn new(commit: Commit) -> Self {
        Self {
            targets: targets_of(&commit),
            commit,
            turn: None,
            published: None,
        }
    }

    /// Creates the rest of a commit whose messages have been published with this receipt.
    pub(super) fn after(published: Arc<CommitReceipt>, rest: Commit) -> Self {
        Self {
            published: Some(published),
            ..Self::new(rest)
        }
    }

    /// Returns whether all queues admit the commit. If not, the connection is signalled when this
    /// is to be called again.
    ///
    /// # Errors
    /// The commit has waited for a queue until the hold timeout, or a queue has refused one of its
    /// messages.
    pub(super) fn seek_admission(
        &mut self,
        node: &Node,
        channel: &Arc<ChannelState>,
    ) -> Result<bool, Refusal> {
        if let Some(receipt) = &self.published {
            let is_complete = receipt.is_complete();
            if is_complete && receipt.was_refused() {
                return Err(Refusal::PartialTransaction);
            }
            return Ok(is_complete);
        }
        let Some((at, turn)) = self.turn.clone() else {
            return Ok(!self.wait_for_next_queue(node, channel));
        };
        let queue = self.targets[at].queue.clone();
        match turn.state() {
            TurnState::Waiting | TurnState::Abandoned => Ok(false),
            TurnState::TimedOut(limit) => {
                channel.connection.back_pressure.record_refusal();
                Err(Refusal::CommitTimedOut {
                    queue: queue.name.clone(),
                    vhost: queue.vhost.clone(),
                    limit: limit.into(),
                })
            }
            TurnState::Granted => {
                self.turn = None;
                // A conversion ends the wait without having made room.
                self.targets[at].has_had_turn |= !queue.admission.is_replaced();
                queue
                    .admission
                    .release_reservation(node.context(), &queue, turn.load);
                let waits = self.wait_for_next_queue(node, channel);
                if waits {
                    node.engine.release_parked(&queue);
                }
                Ok(!waits)
            }
        }
    }

    /// Parks the commit with the first queue that holds it. Returns false if there is none.
    fn wait_for_next_queue(&mut self, node: &Node, channel: &Arc<ChannelState>) -> bool {
        for target in &mut self.targets {
            if let Some(converted) = node.engine.admitting_for(&target.queue) {
                target.queue = converted;
            }
        }
        let mut neutrality: Option<bool> = None;
        for (at, target) in self.targets.iter().enumerate() {
            let (queue, admission) = (&target.queue, &target.queue.admission);
            let (load, has_had_turn) = (target.load, target.has_had_turn);
            if !admission.holds_commit(node.context(), queue, load, has_had_turn, DiskPass::None) {
                continue;
            }
            // Weighing may read messages from the disk, so it is done at most once.
            let is_neutral = *neutrality.get_or_insert_with(|| self.commit.is_disk_neutral(node));
            let pass = DiskPass::strongest(is_neutral, || {
                self.commit.is_of_worker(node, &channel.connection, queue)
            });
            if !admission.holds_commit(node.context(), queue, load, has_had_turn, pass) {
                continue;
            }
            node.context().flow.block_if_alarmed(&channel.connection);
            let readers = node.engine.readers_of(queue);
            let turn = Arc::new(CommitTurn::new(channel.clone(), target.load, readers));
            let parked = ParkedPublish::of_commit(turn.clone(), clock::now(), pass);
            if admission
                .park(node.context(), queue, channel, (parked, Admission::Park))
                .is_none()
            {
                self.turn = Some((at, turn));
                node.engine.release_parked(queue);
                return true;
            }
            // Either the queue has been deleted, or the channel is about to close and will drop
            // the commit.
            if channel.flow.lock().is_closed {
                return true;
            }
        }
        false
    }

    /// Drops the commit because its channel closes.
    pub(super) fn abandon(self, node: &Node) {
        if let Some((at, turn)) = &self.turn
            && turn.abandon()
        {
            let queue = &self.targets[*at].queue;
            queue
                .admission
                .release_reservation(node.context(), queue, turn.load);
            node.engine.release_parked(queue);
        }
    }
}

/// Returns the queues that a commit publishes to.
///
/// A commit needs no capacity in a queue from which it removes as many messages as it adds. It
/// would otherwise wait for the capacity that its own acks free.
fn targets_of(commit: &Commit) -> Vec<CommitTarget> {
    let mut targets: BTreeMap<QueueId, CommitTarget> = BTreeMap::new();
    for publish in &commit.parts.publishes {
        for (queue, _) in publish.route().queues_and_stores() {
            let target = targets.entry(queue.id).or_insert_with(|| CommitTarget {
                queue: queue.clone(),
                load: Load::default(),
                has_had_turn: false,
            });
            target.load.messages += 1;
            target.load.bytes += u64::from(queue.logical_bytes(publish.lengths()));
        }
    }
    let mut removed: BTreeMap<QueueId, u64> = BTreeMap::new();
    for (how, deliveries) in &commit.parts.settlements {
        if !matches!(how, Settlement::Requeue(_)) {
            for delivery in deliveries {
                *removed.entry(delivery.queue).or_default() += 1;
            }
        }
    }
    for (queue, count) in removed {
        if let Some(target) = targets.get_mut(&queue) {
            target.has_had_turn = count >= target.load.messages;
        }
    }
    targets.into_values().collect()
}
