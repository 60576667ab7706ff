//! Forwards acks, nacks and rejects to the leader of their queue, and keeps those that cannot be
//! sent yet.

use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, EntryId, Settlement};
use cluster::NodeId;
use parking_lot::Mutex;

use crate::queue::{Deferred, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Wire, WireSettlement};
use crate::replication::rpc::Leader;

/// Settlements that could not be sent to a leader yet. Bounded by the channels' unacknowledged
/// deliveries.
#[derive(Default)]
pub(in crate::replication) struct UnsentSettlements(Mutex<Vec<UnsentSettlement>>);

pub(in crate::replication) struct UnsentSettlement {
    pub(in crate::replication) queue: QueueId,
    pub(super) channel: ChannelId,
    entries: Vec<EntryId>,
    pub(in crate::replication) how: Settlement,
}

impl UnsentSettlements {
    pub(in crate::replication) fn remove_where(&self, which: impl Fn(&UnsentSettlement) -> bool) {
        self.0.lock().retain(|settle| !which(settle));
    }

    pub(super) fn entries_of(&self, queue: QueueId, channel: ChannelId) -> Vec<EntryId> {
        let unsent = self.0.lock();
        let own = unsent
            .iter()
            .filter(|settle| settle.queue == queue && settle.channel == channel);
        own.flat_map(|settle| settle.entries.iter().copied())
            .collect()
    }
}

impl Replication {
    /// Sends a settlement to the queue's leader. Returns `false` if it was kept to be sent later.
    pub(crate) fn settle_remote(
        &self,
        queue: &Queue,
        channel: ChannelId,
        entries: &[EntryId],
        how: Settlement,
    ) -> bool {
        let settle = UnsentSettlement {
            queue: queue.id,
            channel,
            entries: entries.to_vec(),
            how,
        };
        let unsent = &self.unsent_settlements.0;
        let waits = unsent
            .lock()
            .iter()
            .any(|waiting| waiting.queue == queue.id && waiting.channel == channel);
        let is_sent = !waits && self.send_settlement(queue, &settle);
        if !is_sent {
            unsent.lock().push(settle);
        }
        is_sent
    }

    /// Sends a settlement to the queue's leader, if all consumers that the channel has on the queue
    /// are attached to it. Returns whether it was sent.
    fn send_settlement(&self, queue: &Queue, settle: &UnsentSettlement) -> bool {
        let Leader::Remote(node) = self.queue_leader(queue) else {
            return false;
        };
        if !self.is_channel_attached_to(node, queue, settle.channel) {
            return false;
        }
        self.send_to(
            node,
            &Wire::Settle {
                queue: queue.id.0,
                channel_id: settle.channel.0,
                entries: settle.entries.iter().map(|entry| entry.0).collect(),
                how: WireSettlement::of(settle.how),
            },
        )
    }

    pub(super) fn send_unsent_settlements(&self) {
        let unsent = std::mem::take(&mut *self.unsent_settlements.0.lock());
        let mut left = Vec::new();
        for settle in unsent {
            let Some(queue) = self.queue(settle.queue) else {
                continue;
            };
            let sent = match self.queue_leader(&queue) {
                Leader::Local => {
                    let is_here = self.is_channel_attached_to(self.me(), &queue, settle.channel);
                    if is_here {
                        let mut deferred = Deferred::default();
                        queue.settle_local(
                            self,
                            settle.channel,
                            &settle.entries,
                            settle.how,
                            &mut deferred,
                        );
                        self.run_deferred(&queue, deferred);
                    }
                    is_here
                }
                _ => self.send_settlement(&queue, &settle),
            };
            if !sent {
                left.push(settle);
            }
        }
        if !left.is_empty() {
            let mut unsent = self.unsent_settlements.0.lock();
            left.append(&mut unsent);
            *unsent = left;
        }
    }

    /// Returns whether all consumers that the channel has on the queue are attached to `node`.
    fn is_channel_attached_to(&self, node: NodeId, queue: &Queue, channel: ChannelId) -> bool {
        let consumers = self.attachments.of_queue(queue.id, channel..=channel);
        let mut own = consumers
            .iter()
            .filter_map(|consumer| self.attachments.get(consumer));
        own.all(|own| own.is_attached_to(node))
    }

    /// Returns whether there are unsent settlements for any queue that `which` selects.
    pub(in crate::replication) fn has_unsent_settlements(
        &self,
        which: impl Fn(QueueId) -> bool,
    ) -> bool {
        let unsent = self.unsent_settlements.0.lock();
        unsent.iter().any(|settle| which(settle.queue))
    }
}
