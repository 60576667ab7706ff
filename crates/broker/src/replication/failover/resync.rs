//! The resync, in which a new leader collects the unacknowledged deliveries and the uncommitted
//! settlements of all reachable nodes before it delivers anything.
//!
//! This keeps a message that one client holds from going to another, and a message that was settled
//! under the previous leader from being delivered again. The parent module describes the whole
//! protocol.
//!
//! The leader calls [`Replication::start_resync`]. Each node, including the leader itself, responds
//! in `respond_to_resyncs` once its consumers are attached to the new leader. The leader waits at
//! most [`RESYNC_TIMEOUT`] for a response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, HolderId, Settlement};
use cluster::{NodeId, Skill};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::channel_state::Holder;
use crate::format::ids::stream_of;
use crate::queue::{After, Lane, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Wire, WireSettlement};

/// How long a new leader waits for a node that does not respond.
const PATIENCE: Duration = Duration::from_secs(1);

/// The leader's side of the resync of one group.
pub(crate) struct RollCall {
    /// Whether deliveries are blocked. It is set initially and whenever this node steps down, and
    /// cleared when a resync that it started as the leader has ended.
    is_open: AtomicBool,
    /// How often this node has stepped down as the leader.
    falls: AtomicU64,
    missing: Mutex<Option<Missing>>,
}

struct Missing {
    nodes: BTreeSet<NodeId>,
    until: Instant,
}

impl Default for RollCall {
    fn default() -> Self {
        Self {
            is_open: AtomicBool::new(true),
            falls: AtomicU64::new(0),
            missing: Mutex::default(),
        }
    }
}

impl RollCall {
    fn begin(&self, nodes: BTreeSet<NodeId>) {
        let until = Instant::now() + PATIENCE;
        *self.missing.lock() = Some(Missing { nodes, until });
    }

    /// Records that this node no longer leads the group, and cancels a running resync.
    pub(crate) fn fall(&self) {
        let mut missing = self.missing.lock();
        *missing = None;
        self.is_open.store(true, Ordering::Release);
        self.falls.fetch_add(1, Ordering::AcqRel);
    }

    /// Stops waiting for the nodes that `is_there` selects. If the resync ends, because no node is
    /// left or it has timed out, returns the nodes that did not respond.
    fn strike(&self, is_there: impl Fn(NodeId) -> bool) -> Option<BTreeSet<NodeId>> {
        let mut missing = self.missing.lock();
        let Missing { nodes, until } = missing.as_mut()?;
        nodes.retain(|node| !is_there(*node));
        if !nodes.is_empty() && Instant::now() < *until {
            return None;
        }
        let silent = missing.take().map(|missing| missing.nodes);
        self.is_open.store(false, Ordering::Release);
        silent
    }

    /// Returns whether deliveries are blocked until a resync has ended.
    pub(in crate::replication) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }
}

/// The resyncs that this node still has to respond to. For each group, it holds the leader and
/// whether the first part of the response has been sent.
#[derive(Default)]
pub(in crate::replication) struct Unanswered(Mutex<BTreeMap<u32, (NodeId, bool)>>);

impl Replication {
    /// Schedules a full response to this leader, which may have missed everything that was sent so
    /// far.
    fn owe_answer(&self, group: u32, leader: NodeId) {
        // Reset now. The leader's next message may confirm an earlier barrier, which would discard
        // the settlements before that barrier.
        self.settled.begin(group);
        self.unanswered.0.lock().insert(group, (leader, false));
    }

    /// Returns how often this node has stepped down as the leader of the group.
    pub(super) fn falls(&self, group: u32) -> u64 {
        self.group(group).map_or(0, |group| {
            group.machine().roll_call().falls.load(Ordering::Acquire)
        })
    }

    /// Starts the resync of a group that this node has just begun to lead.
    pub(crate) fn call_roll(&self, group: u32, roll_call: &RollCall) {
        self.hearsay.look_at_all();
        let others = self.other_nodes().into_iter();
        let others: BTreeSet<NodeId> = others
            .filter(|node| self.links.is_up(*node))
            .filter(|node| self.links.has(*node, Skill::RollCalls))
            .collect();
        let me = self.me();
        roll_call.begin(others.iter().copied().chain([me]).collect());
        for node in others {
            self.say(node, &Wire::RollCall { group });
        }
        // The caller holds locks, so this node's own response is left to the next tick.
        self.owe_answer(group, me);
    }

    /// Handles a resync request from the leader of a group.
    pub(in crate::replication) fn heard_roll_call(&self, leader: NodeId, group: u32) {
        // A response for a group that does not exist would stay pending forever.
        if (1..=self.group_count).contains(&group) {
            self.owe_answer(group, leader);
        }
        if let Some(this) = self.weak_self.upgrade() {
            this.tend_attachments();
        }
    }

    /// Schedules a full resync response for every group that `node` leads, after its link was
    /// re-established. Messages on the old link may have been lost, and `node` has requeued the
    /// unacknowledged deliveries of this node's clients.
    pub(in crate::replication) fn answer_anew(&self, node: NodeId) {
        if !self.links.has(node, Skill::RollCalls) {
            return;
        }
        for group in (1..=self.group_count).filter(|group| self.leader_of(*group) == Some(node)) {
            self.owe_answer(group, node);
        }
    }

    /// Advances the pending resync responses. A response is completed once all consumers of the
    /// group's queues are attached to its leader.
    pub(in crate::replication) fn answer_roll_calls(&self) {
        let unanswered = self.unanswered.0.lock().clone();
        for (group, (leader, begun)) in unanswered {
            // The request may be from a leader that this node's Raft member does not know yet.
            if self.leader_of(group) != Some(leader) {
                continue;
            }
            if !begun {
                // Reset again: a settlement that was being sent when the response was scheduled has
                // been marked as sent since then.
                self.settled.begin(group);
                // Unsent acks and discards are also in the settlement buffer, which is replayed
                // below.
                self.unsent.forget(|settle| {
                    !matches!(settle.how, Settlement::Requeue(_)) && self.is_of(settle.queue, group)
                });
                self.tell_settled_before(group, leader);
                self.tell_in_hand(group, leader);
            }
            let there = self.is_attached(group, leader);
            if there {
                // No consumer accepts deliveries from the previous leader any more. Replay the
                // settlements that were added in the meantime.
                self.tell_settled_before(group, leader);
            }
            let mut unanswered = self.unanswered.0.lock();
            match unanswered.get_mut(&group) {
                Some(own) if own.0 == leader && there => drop(unanswered.remove(&group)),
                Some(own) if own.0 == leader => {
                    own.1 = true;
                    continue;
                }
                _ => continue,
            }
            drop(unanswered);
            match leader == self.me() {
                true => self.heard_present(leader, group),
                false => drop(self.say(leader, &Wire::Present { group })),
            }
        }
    }

    /// Returns the leader of a group. This node counts as the leader only once its state machine
    /// has begun to lead.
    pub(in crate::replication) fn leader_of(&self, group: u32) -> Option<NodeId> {
        let own = self.group(group)?;
        match own.is_leading() {
            true => Some(self.me()),
            false => own.leader().filter(|leader| *leader != self.me()),
        }
    }

    /// Sends a leader the buffered settlements that have not been sent to it.
    pub(in crate::replication) fn tell_settled_before(&self, group: u32, leader: NodeId) {
        for (queue, entries, how) in self.settled.untold(group, leader) {
            if leader == self.me() {
                self.settled_before(queue, &entries, how);
                continue;
            }
            let entries = entries.iter().map(|entry| entry.0).collect();
            let (queue, how) = (queue.0, WireSettlement::of(how));
            let settled = Wire::SettledBefore {
                queue,
                entries,
                how,
            };
            self.say(leader, &settled);
        }
    }

    /// Applies settlements that clients made under an earlier leader.
    pub(crate) fn settled_before(&self, queue: QueueId, entries: &[EntryId], how: Settlement) {
        if let Some(queue) = self.queue(queue) {
            let mut after = After::default();
            queue.settled_before(self, entries, how, &mut after);
            self.carry_out(&queue, after);
        }
    }

    /// Reports the unacknowledged deliveries that no reattached consumer covers: those from
    /// `basic.get` and those of cancelled consumers.
    fn tell_in_hand(&self, group: u32, leader: NodeId) {
        let mut holders: Vec<Arc<Holder>> = Vec::new();
        for session in &self.sessions {
            holders.extend(session.channels.lock().iter().cloned());
        }
        for holder in holders {
            let deliveries = holder.deliveries.lock();
            let mut loose: BTreeMap<QueueId, Vec<EntryId>> = BTreeMap::new();
            for own in deliveries.in_hand() {
                if own.consumer.is_none_or(|id| !self.has_attachment(id)) {
                    loose.entry(own.queue).or_default().push(own.entry);
                }
            }
            loose.retain(|queue, _| {
                let queue = self.queue(*queue);
                queue.is_some_and(|queue| queue.lane == Lane::Replicated(group))
            });
            if leader == self.me() {
                drop(deliveries);
                self.hold_loose(&holder, &loose);
                continue;
            }
            // Send under the lock, so that if the channel closes, its detach message follows this
            // one.
            for (queue, entries) in loose.iter().filter(|_| deliveries.open) {
                let in_hand = Wire::InHand {
                    queue: queue.0,
                    holder: holder.id.0,
                    channel: holder.number,
                    entries: entries.iter().map(|entry| entry.0).collect(),
                };
                self.say(leader, &in_hand);
            }
        }
    }

    fn hold_loose(&self, holder: &Arc<Holder>, loose: &BTreeMap<QueueId, Vec<EntryId>>) {
        for (queue, entries) in loose {
            if let Some(queue) = self.queue(*queue) {
                queue.hold_chosen(self, holder, entries);
                self.end_if_closed(&queue, holder);
            }
        }
    }

    /// Returns whether all consumers of the group's queues are attached to this leader, and no
    /// settlements for those queues are unsent.
    fn is_attached(&self, group: u32, leader: NodeId) -> bool {
        let mut own = self.attachments.iter();
        own.all(|own| own.queue.lane != Lane::Replicated(group) || own.is_at(leader))
            && !self.has_unsent(|queue| self.is_of(queue, group))
    }

    pub(super) fn is_of(&self, queue: QueueId, group: u32) -> bool {
        let queue = self.queue(queue);
        queue.is_some_and(|queue| queue.lane == Lane::Replicated(group))
    }

    /// Handles a node's message that its resync response is complete.
    pub(in crate::replication) fn heard_present(&self, from: NodeId, group: u32) {
        self.strike_off(group, |node| node == from);
    }

    /// Stops waiting for nodes that are unreachable or have not responded in time. Called on each
    /// tick.
    pub(in crate::replication) fn tend_roll_calls(&self) {
        let me = self.me();
        for group in 1..=self.group_count {
            self.strike_off(group, |node| node != me && !self.links.is_up(node));
        }
    }

    fn strike_off(&self, group: u32, is_there: impl Fn(NodeId) -> bool) {
        let own = self.group(group);
        let Some(silent) = own.and_then(|own| own.machine().roll_call().strike(is_there)) else {
            return;
        };
        let queues = self.queues_of(stream_of(group));
        if !silent.is_empty() && !queues.is_empty() {
            let nodes: Vec<u64> = silent.iter().map(|node| node.0).collect();
            tracing::warn!(
                group,
                ?nodes,
                "resuming deliveries after failover: some nodes did not report their \
                 unacknowledged messages, which may be redelivered"
            );
        }
        for queue in queues {
            self.awake(&queue);
        }
    }

    /// Detaches a channel from a queue if the channel has closed. It may have closed while a
    /// consumer or deliveries were being restored for it, and must not keep any messages.
    pub(in crate::replication) fn end_if_closed(&self, queue: &Arc<Queue>, holder: &Holder) {
        if holder.deliveries.lock().open {
            return;
        }
        let mut after = After::default();
        let cause = broker_core::queue::ReturnCause::ChannelClosed;
        self.detach_from(queue, holder.id, cause, &mut after);
        self.carry_out(queue, after);
    }

    /// Marks these messages as unacknowledged deliveries of a channel on another node.
    pub(in crate::replication) fn guest_holds(
        &self,
        from: NodeId,
        queue: QueueId,
        (holder, channel): (HolderId, u16),
        entries: &[EntryId],
    ) {
        let (queue, guest) = (self.queue(queue), self.guest(from, holder.0, channel));
        if let Some(queue) = queue {
            queue.hold_chosen(self, &guest, entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_wait_until_the_last_node_has_answered() {
        let call = RollCall::default();
        let is_open = || call.is_open.load(Ordering::Acquire);
        assert!(is_open(), "who does not lead delivers nothing");
        call.begin(BTreeSet::from([NodeId(1), NodeId(2)]));
        assert_eq!(call.strike(|node| node == NodeId(2)), None);
        assert!(is_open());
        assert_eq!(call.strike(|node| node == NodeId(1)), Some(BTreeSet::new()));
        assert!(!is_open());
        assert_eq!(call.strike(|_| true), None, "it ends once");
        call.fall();
        assert!(is_open());
    }

    #[test]
    fn an_answer_to_a_leader_that_has_fallen_ends_nothing() {
        let call = RollCall::default();
        call.begin(BTreeSet::from([NodeId(1)]));
        call.fall();
        assert_eq!(call.strike(|_| true), None);
        assert!(call.is_open.load(Ordering::Acquire));
    }
}
