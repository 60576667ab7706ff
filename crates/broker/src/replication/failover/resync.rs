//! A new leader calls the roll: it delivers nothing before the nodes that can be reached have said what
//! their clients have in hand and what they have settled. So what one client holds goes to no other, and
//! what was settled under the leader before does not come again.
//!
//! A node answers once its consumers are attached to the new leader; one that says nothing is not waited
//! for for long.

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

/// How long a leader waits for a node that does not answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The roll call of one group, on the node that leads it.
pub(crate) struct RollCall {
    /// Nothing is delivered. So it is from the moment when a node ceases to lead until all have answered it
    /// when it leads again.
    is_open: AtomicBool,
    /// How often the node has ceased to lead.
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

    /// The node leads no more.
    pub(crate) fn fall(&self) {
        let mut missing = self.missing.lock();
        *missing = None;
        self.is_open.store(true, Ordering::Release);
        self.falls.fetch_add(1, Ordering::AcqRel);
    }

    /// Strikes nodes off the list. When that ends the roll call, answers who has not said a word.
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

    /// Whether deliveries wait for the answers of other nodes.
    pub(in crate::replication) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }
}

/// Roll calls of leaders that this node has not answered, by group, and whether it has begun to.
#[derive(Default)]
pub(in crate::replication) struct Unanswered(Mutex<BTreeMap<u32, (NodeId, bool)>>);

impl Replication {
    /// This leader may have missed whatever it was told so far.
    fn owe_answer(&self, group: u32, leader: NodeId) {
        // At once: its next word may be that a mark is in the log, and the settles before that would be forgotten.
        self.settled.begin(group);
        self.unanswered.0.lock().insert(group, (leader, false));
    }

    /// How often this node has ceased to lead the group.
    pub(super) fn falls(&self, group: u32) -> u64 {
        self.group(group).map_or(0, |group| {
            group.machine().roll_call().falls.load(Ordering::Acquire)
        })
    }

    /// This node leads the group from here on.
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
        // Answered by the next look at the attachments: the caller has locks.
        self.owe_answer(group, me);
    }

    /// The leader of a group wants to know what clients of this node have in hand.
    pub(in crate::replication) fn heard_roll_call(&self, leader: NodeId, group: u32) {
        // An answer for a group that does not exist would be owed for ever.
        if (1..=self.group_count).contains(&group) {
            self.owe_answer(group, leader);
        }
        if let Some(this) = self.weak_self.upgrade() {
            this.tend_attachments();
        }
    }

    /// The link to this node is new. What was said over the old one may be lost, and it has taken back what clients of
    /// this node had in hand: it hears all that a new leader would.
    pub(in crate::replication) fn answer_anew(&self, node: NodeId) {
        if !self.links.has(node, Skill::RollCalls) {
            return;
        }
        for group in (1..=self.group_count).filter(|group| self.leader_of(*group) == Some(node)) {
            self.owe_answer(group, node);
        }
    }

    /// Answers roll calls as far as consumers are where they belong.
    pub(in crate::replication) fn answer_roll_calls(&self) {
        let unanswered = self.unanswered.0.lock().clone();
        for (group, (leader, begun)) in unanswered {
            // It may be a leader that this node has not heard of yet.
            if self.leader_of(group) != Some(leader) {
                continue;
            }
            if !begun {
                // Once more: a settle that was being sent when the answer became owed has counted as told since.
                self.settled.begin(group);
                // They are among the settled.
                self.unsent.forget(|settle| {
                    !matches!(settle.how, Settlement::Requeue(_)) && self.is_of(settle.queue, group)
                });
                self.tell_settled_before(group, leader);
                self.tell_in_hand(group, leader);
            }
            let there = self.is_attached(group, leader);
            if there {
                // No consumer takes anything from the leader before any more: here is what came since.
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

    /// Who leads a group, and knows it.
    pub(in crate::replication) fn leader_of(&self, group: u32) -> Option<NodeId> {
        let own = self.group(group)?;
        match own.is_leading() {
            true => Some(self.me()),
            false => own.leader().filter(|leader| *leader != self.me()),
        }
    }

    /// Tells a leader what clients of this node have settled and it has not heard.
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

    /// Clients settled these messages under an earlier leader.
    pub(crate) fn settled_before(&self, queue: QueueId, entries: &[EntryId], how: Settlement) {
        if let Some(queue) = self.queue(queue) {
            let mut after = After::default();
            queue.settled_before(self, entries, how, &mut after);
            self.carry_out(&queue, after);
        }
    }

    /// Tells of deliveries that no consumer brings along: those of `basic.get`, and of consumers that were
    /// cancelled.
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
            // Under the lock: the channel's end, if it comes, is said behind it.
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

    /// Whether all consumers at the group's queues are attached to this leader, and nothing waits to be said.
    fn is_attached(&self, group: u32, leader: NodeId) -> bool {
        let mut own = self.attachments.iter();
        own.all(|own| own.queue.lane != Lane::Replicated(group) || own.is_at(leader))
            && !self.has_unsent(|queue| self.is_of(queue, group))
    }

    pub(super) fn is_of(&self, queue: QueueId, group: u32) -> bool {
        let queue = self.queue(queue);
        queue.is_some_and(|queue| queue.lane == Lane::Replicated(group))
    }

    /// A node has said all that there is to say.
    pub(in crate::replication) fn heard_present(&self, from: NodeId, group: u32) {
        self.strike_off(group, |node| node == from);
    }

    /// Waits no longer for nodes that are gone or late. Called by the ticker.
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

    /// A channel that ended while something was attached for it: it must not hold anything.
    pub(in crate::replication) fn end_if_closed(&self, queue: &Arc<Queue>, holder: &Holder) {
        if holder.deliveries.lock().open {
            return;
        }
        let mut after = After::default();
        let cause = broker_core::queue::ReturnCause::ChannelClosed;
        self.detach_from(queue, holder.id, cause, &mut after);
        self.carry_out(queue, after);
    }

    /// A channel of another node has these in hand.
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
