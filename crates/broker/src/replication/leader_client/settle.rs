//! Passes acks, nacks and rejects to the leader of their queue, which may be this node.

use std::sync::Arc;

use broker_core::queue::{ChannelId, EntryId, Settlement};
use cluster::NodeId;

use super::LeaderClient;
use super::settlements::{ChannelSettlement, LastSettlements, SettlementTicket};
use crate::queue::{Deferred, Queue, QueueDriver};
use crate::replication::local_node::LocalNode;
use crate::replication::protocol::{Wire, WireSettlement};
use crate::replication::rpc::Leader;

impl ChannelSettlement {
    /// Takes the acquired counts of a requeue that can be replayed.
    pub(super) fn new(
        local: &LocalNode,
        queue: &Queue,
        channel: ChannelId,
        entries: &[EntryId],
        how: Settlement,
    ) -> Self {
        let mut acquired_counts = Vec::new();
        if is_replayable_requeue(queue, how) {
            acquired_counts = local
                .context()
                .redeliveries
                .take(queue.id, channel, entries);
        }
        Self {
            group: queue
                .driver
                .group()
                .filter(|_| queue.driver.is_replicated()),
            queue: queue.id,
            channel,
            entries: entries.to_vec(),
            acquired_counts,
            how,
        }
    }
}

fn is_replayable_requeue(queue: &Queue, how: Settlement) -> bool {
    queue.driver.is_replicated() && matches!(how, Settlement::Requeue(_))
}

impl LeaderClient {
    /// Settles deliveries of a local channel, and records the latest buffered settlement in `last`.
    pub(crate) fn settle(
        &self,

        (queue, channel): (&Arc<Queue>, ChannelId),
        entries: &[EntryId],
        how: Settlement,
        last: &mut LastSettlements,
    ) {
        let context = self.local.context();
        let ticket = self.buffer_settlement(queue, entries, how);
        if let Some(ticket) = &ticket {
            last.record(ticket);
            context.redeliveries.forget(queue.id, channel, entries);
        }
        let mut deferred = Deferred::default();
        let mut is_sent = true;
        // During a resync, the state machine may not know yet which channel holds them.
        if context.is_remote(queue) || context.is_resyncing(queue.driver) {
            is_sent = self.forward(queue, channel, entries, how);
        } else if is_replayable_requeue(queue, how) {
            let requeue = ChannelSettlement::new(&self.local, queue, channel, entries, how);
            self.settle_as_leader(queue, &requeue);
        } else {
            queue.settle_local(context, channel, entries, how, &mut deferred);
        }
        let is_barrier_due = self.mark_settlement_sent(ticket.filter(|_| is_sent));
        self.local.engine.run_deferred(queue, deferred);
        if is_barrier_due {
            self.tick_settlements();
        }
    }

    /// Buffers a client's settlement until it is committed. Call before the settlement is passed to
    /// the queue. Returns `None` if it does not need to be buffered.
    pub(crate) fn buffer_settlement(
        &self,

        queue: &Queue,
        entries: &[EntryId],
        how: Settlement,
    ) -> Option<SettlementTicket> {
        match (queue.driver, how) {
            // A requeue is buffered once it has been sent; see `Settlements::buffer_if_requeue`.
            (QueueDriver::Transient | QueueDriver::Remote(_) | QueueDriver::Logged(_), _)
            | (_, Settlement::Requeue(_)) => None,
            (QueueDriver::Replicated(group), _) => {
                let buffer = &self.settlements;
                let seq = buffer.push(group, queue.id, (entries, &[]), how);
                Some(buffer.ticket(group, seq, self.local.group_leader(group)))
            }
        }
    }

    /// Records that a buffered settlement has been passed to the queue's leader. Returns whether a
    /// barrier should follow it. A caller that holds no lock then calls [`Self::tick_settlements`].
    pub(crate) fn mark_settlement_sent(&self, sending: Option<SettlementTicket>) -> bool {
        sending.is_some_and(|sending| self.settlements.mark_sent(&sending))
    }

    /// Buffers an ack for no-ack deliveries, which are settled when they are sent to a client or to
    /// the client's node. `by` is the leader that delivered them, if that is certain. It needs no
    /// replay.
    ///
    /// Call under the lock under which the messages are sent, so that a replay to the next leader
    /// cannot miss them.
    pub(crate) fn record_no_ack_deliveries(
        &self,

        queue: &Queue,
        entries: &[EntryId],
        by: Option<NodeId>,
    ) {
        if let Some(mut sending) = self.buffer_settlement(queue, entries, Settlement::Ack) {
            sending.leader = by;
            self.mark_settlement_sent(Some(sending));
        }
    }

    /// Sends a settlement to another node that leads the queue. Returns `false` if it has to wait.
    pub(super) fn forward(
        &self,

        queue: &Queue,
        channel: ChannelId,
        entries: &[EntryId],
        how: Settlement,
    ) -> bool {
        let settlement = ChannelSettlement::new(&self.local, queue, channel, entries, how);
        let send = |settlement: &_| self.send_settlement(queue, settlement);
        self.settlements.send_or_wait(settlement, send)
    }

    /// Sends a settlement to the queue's leader, if all consumers that the channel has on the queue
    /// are attached to it. Returns whether it was sent.
    fn send_settlement(&self, queue: &Queue, settlement: &ChannelSettlement) -> bool {
        let Leader::Remote(node) = self.local.queue_leader(queue) else {
            return false;
        };
        if !self
            .attachments
            .is_channel_attached_to(node, queue.id, settlement.channel)
        {
            return false;
        }
        let is_sent = self.local.send_to(
            node,
            &Wire::Settle {
                queue: queue.id,
                channel_id: settlement.channel,
                entries: settlement.entries.iter().map(|entry| entry.0).collect(),
                how: WireSettlement::of(settlement.how, || {
                    self.local.links.runs_previous_release(node)
                }),
            },
        );
        if is_sent {
            self.settlements.buffer_if_requeue(settlement, Some(node));
        }
        is_sent
    }

    fn settle_as_leader(&self, queue: &Arc<Queue>, settlement: &ChannelSettlement) {
        self.local.engine.with_queue(queue, |deferred| {
            queue.settle_local(
                self.local.context(),
                settlement.channel,
                &settlement.entries,
                settlement.how,
                deferred,
            );
        });
        self.settlements
            .buffer_if_requeue(settlement, Some(self.local.me()));
    }

    pub(super) fn send_waiting_settlements(&self) {
        self.settlements.send_waiting(|settlement| {
            let Some(queue) = self.local.context().queue(settlement.queue) else {
                return true;
            };
            if self.local.queue_leader(&queue) != Leader::Local {
                return self.send_settlement(&queue, settlement);
            }
            let (me, channel) = (self.local.me(), settlement.channel);
            let is_here = self
                .attachments
                .is_channel_attached_to(me, queue.id, channel);
            if is_here {
                self.settle_as_leader(&queue, settlement);
            }
            is_here
        });
    }
}
