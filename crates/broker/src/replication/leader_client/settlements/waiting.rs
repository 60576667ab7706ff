//! The settlements that cannot be passed on yet.
//!
//! A leader accepts a settlement only from the channel that holds the delivery. So it waits until the
//! channel's consumers are attached to the leader, and later ones of that channel wait behind it.
//!
//! A reattach in progress may still give a closed channel its deliveries, and then closes it again. A
//! requeue that was replayed before that would count twice, so it waits for the end of the reattach.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ChannelId, EntryId, Settlement};
use cluster::NodeId;

use super::Settlements;

/// A settlement, with the channel that made it.
pub(crate) struct ChannelSettlement {
    /// `None` for a classic queue, whose settlements are never replayed.
    pub(crate) group: Option<GroupId>,
    pub(crate) queue: QueueId,
    pub(crate) channel: ChannelId,
    pub(crate) entries: Vec<EntryId>,
    /// For a requeue to a replicated queue, the acquired count of each entry. Otherwise empty.
    pub(crate) acquired_counts: Vec<u32>,
    pub(crate) how: Settlement,
}

/// The reattaches in progress of one channel's consumers of a queue.
#[derive(Default)]
pub(super) struct Reattaches {
    count: usize,
    pub(super) postponed: Vec<ChannelSettlement>,
}

impl ChannelSettlement {
    fn is_of(&self, queue: QueueId, channel: ChannelId) -> bool {
        (self.queue, self.channel) == (queue, channel)
    }
}

impl Settlements {
    /// Calls `send`, unless an earlier settlement of the channel waits. The settlement waits too
    /// unless `send` returns true, which is the result.
    pub(crate) fn send_or_wait(
        &self,
        settlement: ChannelSettlement,
        send: impl FnOnce(&ChannelSettlement) -> bool,
    ) -> bool {
        let is_earlier =
            |other: &ChannelSettlement| other.is_of(settlement.queue, settlement.channel);
        let must_wait = self.waiting.lock().iter().any(is_earlier);
        let is_sent = !must_wait && send(&settlement);
        if !is_sent {
            self.waiting.lock().push(settlement);
        }
        is_sent
    }

    /// Calls `send` with each waiting settlement, in order and without a lock. Those for which it
    /// returns true stop waiting.
    pub(crate) fn send_waiting(&self, mut send: impl FnMut(&ChannelSettlement) -> bool) {
        let mut left = std::mem::take(&mut *self.waiting.lock());
        left.retain(|settlement| !send(settlement));
        if !left.is_empty() {
            let mut waiting = self.waiting.lock();
            left.append(&mut waiting);
            *waiting = left;
        }
    }

    pub(crate) fn has_waiting(&self, group: GroupId) -> bool {
        let waiting = self.waiting.lock();
        waiting
            .iter()
            .any(|settlement| settlement.group == Some(group))
    }

    /// Returns the entries of these channels' waiting settlements, which a leader must count as held.
    pub(crate) fn waiting_entries(
        &self,
        channels: &BTreeSet<(QueueId, ChannelId)>,
    ) -> BTreeMap<(QueueId, ChannelId), Vec<EntryId>> {
        let mut found: BTreeMap<_, Vec<EntryId>> = BTreeMap::new();
        for settlement in self.waiting.lock().iter() {
            let key = (settlement.queue, settlement.channel);
            if channels.contains(&key) {
                found
                    .entry(key)
                    .or_default()
                    .extend_from_slice(&settlement.entries);
            }
        }
        found
    }

    /// Buffers the requeue of a closing channel, now or after the channel's reattaches.
    pub(crate) fn buffer_close(&self, requeue: ChannelSettlement, sent_to: Option<NodeId>) {
        if let Some(reattaches) = self
            .reattaches
            .lock()
            .get_mut(&(requeue.queue, requeue.channel))
        {
            return reattaches.postponed.push(requeue);
        }
        self.buffer_if_requeue(&requeue, sent_to);
    }

    /// Leaves a closing channel's waiting settlements to the replay. Returns whether it had any.
    pub(crate) fn forget_channel(&self, queue: QueueId, channel: ChannelId) -> bool {
        let is_of_channel = |settlement: &mut ChannelSettlement| settlement.is_of(queue, channel);
        let taken = Vec::from_iter(self.waiting.lock().extract_if(.., is_of_channel));
        let had_any = !taken.is_empty();
        for settlement in taken {
            self.buffer_close(settlement, None);
        }
        had_any
    }

    /// Call before a reattach reads the channel's deliveries.
    pub(crate) fn begin_reattach(&self, queue: QueueId, channel: ChannelId) {
        self.reattaches
            .lock()
            .entry((queue, channel))
            .or_default()
            .count += 1;
    }

    /// Buffers the requeues that have waited for a reattach, whether or not it has reached a leader.
    pub(crate) fn end_reattach(&self, queue: QueueId, channel: ChannelId) {
        let mut postponed = Vec::new();
        if let Entry::Occupied(mut reattaches) = self.reattaches.lock().entry((queue, channel)) {
            reattaches.get_mut().count -= 1;
            if reattaches.get().count == 0 {
                postponed = reattaches.remove().postponed;
            }
        }
        for requeue in postponed {
            self.buffer_if_requeue(&requeue, None);
        }
    }
}
