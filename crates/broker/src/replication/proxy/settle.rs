//! Forwards acks, nacks and rejects to the leader of their queue, and keeps those that cannot be
//! sent yet.

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, HolderId, Settlement};
use cluster::NodeId;
use parking_lot::Mutex;

use crate::queue::{After, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Wire, WireSettlement};
use crate::replication::rpc::Place;

/// Settlements that could not be sent to a leader yet. Bounded by the channels' unacknowledged
/// deliveries.
#[derive(Default)]
pub(in crate::replication) struct Unsent(Mutex<Vec<UnsentSettle>>);

pub(in crate::replication) struct UnsentSettle {
    pub(in crate::replication) queue: QueueId,
    pub(super) holder: HolderId,
    entries: Vec<EntryId>,
    pub(in crate::replication) how: Settlement,
}

impl Unsent {
    pub(in crate::replication) fn forget(&self, which: impl Fn(&UnsentSettle) -> bool) {
        self.0.lock().retain(|settle| !which(settle));
    }

    pub(super) fn of(&self, queue: QueueId, holder: HolderId) -> Vec<EntryId> {
        let unsent = self.0.lock();
        let own = unsent
            .iter()
            .filter(|settle| settle.queue == queue && settle.holder == holder);
        own.flat_map(|settle| settle.entries.iter().copied())
            .collect()
    }
}

impl Replication {
    /// Sends a settlement to the queue's leader. Returns `false` if it was kept to be sent later.
    pub(crate) fn settle_away(
        &self,
        queue: &Queue,
        holder: HolderId,
        entries: &[EntryId],
        how: Settlement,
    ) -> bool {
        let settle = UnsentSettle {
            queue: queue.id,
            holder,
            entries: entries.to_vec(),
            how,
        };
        let unsent = &self.unsent.0;
        let waits = unsent
            .lock()
            .iter()
            .any(|waiting| waiting.queue == queue.id && waiting.holder == holder);
        let is_sent = !waits && self.send_settle(queue, &settle);
        if !is_sent {
            unsent.lock().push(settle);
        }
        is_sent
    }

    /// Sends a settlement to the queue's leader, if all consumers that the channel has on the queue
    /// are attached to it. Returns whether it was sent.
    fn send_settle(&self, queue: &Queue, settle: &UnsentSettle) -> bool {
        let Place::At(node) = self.place(queue) else {
            return false;
        };
        if !self.are_at(node, queue, settle.holder) {
            return false;
        }
        self.say(
            node,
            &Wire::Settle {
                queue: queue.id.0,
                holder: settle.holder.0,
                entries: settle.entries.iter().map(|entry| entry.0).collect(),
                how: WireSettlement::of(settle.how),
            },
        )
    }

    pub(super) fn send_unsent(&self) {
        let unsent = std::mem::take(&mut *self.unsent.0.lock());
        let mut left = Vec::new();
        for settle in unsent {
            let Some(queue) = self.queue(settle.queue) else {
                continue;
            };
            let sent = match self.place(&queue) {
                Place::Here => {
                    let is_here = self.are_at(self.me(), &queue, settle.holder);
                    if is_here {
                        let mut after = After::default();
                        queue.settle_here(
                            self,
                            settle.holder,
                            &settle.entries,
                            settle.how,
                            &mut after,
                        );
                        self.carry_out(&queue, after);
                    }
                    is_here
                }
                _ => self.send_settle(&queue, &settle),
            };
            if !sent {
                left.push(settle);
            }
        }
        if !left.is_empty() {
            let mut unsent = self.unsent.0.lock();
            left.append(&mut unsent);
            *unsent = left;
        }
    }

    /// Returns whether all consumers that the channel has on the queue are attached to `node`.
    fn are_at(&self, node: NodeId, queue: &Queue, holder: HolderId) -> bool {
        let consumers = self.attachments.at_queue(queue.id, holder..=holder);
        let mut own = consumers
            .iter()
            .filter_map(|consumer| self.attachments.get(consumer));
        own.all(|own| own.is_at(node))
    }

    /// Returns whether there are unsent settlements for any queue that `which` selects.
    pub(in crate::replication) fn has_unsent(&self, which: impl Fn(QueueId) -> bool) -> bool {
        let unsent = self.unsent.0.lock();
        unsent.iter().any(|settle| which(settle.queue))
    }
}
