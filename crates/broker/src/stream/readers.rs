//! Adds, finds and removes the consumers that this node's clients have on a stream.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::queue::{ChannelId, ConsumerId, EntryId, QueueError, Settlement};
use broker_core::stream::StreamSettlement;

use super::Stream;
use super::reader::{NewReader, Reader, slot_and_offset};
use super::slots::Slots;

#[derive(Default)]
pub(super) struct Readers {
    /// The consumers that have not ended.
    active: BTreeMap<ConsumerId, Arc<Reader>>,
    /// These and the cancelled consumers whose deliveries can still be acknowledged.
    by_slot: BTreeMap<(ChannelId, u16), (ConsumerId, Arc<Reader>)>,
    /// Must have the keys of `by_slot`, until the stream is closed.
    slots: Slots,
    is_closed: bool,
}

impl Readers {
    fn of_channel(&self, channel: ChannelId) -> impl Iterator<Item = &(ConsumerId, Arc<Reader>)> {
        let slots = self.by_slot.range((channel, 0)..=(channel, u16::MAX));
        slots.map(|(_, own)| own)
    }
}

impl Stream {
    fn change_readers<R>(&self, change: impl FnOnce(&mut Readers) -> R) -> R {
        let mut readers = self.readers.lock();
        let result = change(&mut readers);
        self.activity.lock().local.consumers = readers.active.len() as u64;
        result
    }

    /// Adds a consumer. The caller runs the task that delivers to it.
    pub(crate) fn add_reader(&self, new: NewReader) -> Result<Arc<Reader>, QueueError> {
        self.change_readers(|readers| {
            if readers.is_closed {
                return Err(QueueError::BeingDeleted);
            }
            let (id, channel) = (new.consumer.id, new.channel.id);
            let slot = readers.slots.take(channel);
            let slot = slot.ok_or(QueueError::TooManyConsumers)?;
            let reader = Arc::new(Reader::new(new, slot));
            readers.active.insert(id, reader.clone());
            readers
                .by_slot
                .insert((channel, slot), (id, reader.clone()));
            Ok(reader)
        })
    }

    /// Returns a consumer, unless it has ended.
    pub(crate) fn reader(&self, consumer: ConsumerId) -> Option<Arc<Reader>> {
        self.readers.lock().active.get(&consumer).cloned()
    }

    /// Returns the consumers in the order in which they subscribed.
    pub(crate) fn readers(&self) -> Vec<Arc<Reader>> {
        self.readers.lock().active.values().cloned().collect()
    }

    pub(crate) fn consumers_of(&self, channel: ChannelId) -> Vec<ConsumerId> {
        let readers = self.readers.lock();
        let ids = readers.of_channel(channel).map(|(id, _)| *id);
        ids.filter(|id| readers.active.contains_key(id)).collect()
    }

    /// Ends a consumer. Its deliveries can still be settled. Returns false if it had ended before.
    pub(crate) fn cancel(&self, consumer: ConsumerId) -> bool {
        let Some(reader) = self.change_readers(|readers| readers.active.remove(&consumer)) else {
            return false;
        };
        reader.end();
        self.remove_if_finished(&reader);
        true
    }

    fn remove_if_finished(&self, reader: &Arc<Reader>) {
        if !reader.is_finished() {
            return;
        }
        let (mut readers, key) = (self.readers.lock(), (reader.channel.id, reader.slot));
        // Another thread may have removed it already, and the slot may have a new consumer.
        let current = readers.by_slot.get(&key);
        if current.is_some_and(|(_, own)| Arc::ptr_eq(own, reader)) {
            readers.by_slot.remove(&key);
            readers.slots.release(reader.channel.id, reader.slot);
        }
    }

    /// Removes the consumers of a closed channel.
    pub(crate) fn detach(&self, channel: ChannelId) {
        let gone = self.change_readers(|readers| {
            let gone = Vec::from_iter(readers.of_channel(channel).cloned());
            for (id, reader) in &gone {
                readers.active.remove(id);
                readers.by_slot.remove(&(channel, reader.slot));
                readers.slots.release(channel, reader.slot);
            }
            gone
        });
        gone.iter().for_each(|(_, reader)| reader.end());
    }

    /// Cancels the consumers of a deleted stream, and notifies their clients.
    pub(crate) fn close(&self) {
        let cancelled = self.change_readers(|readers| {
            readers.is_closed = true;
            readers.by_slot.clear();
            std::mem::take(&mut readers.active)
        });
        for reader in cancelled.values() {
            reader.end();
            reader.channel.consumer_cancelled(&reader.consumer().tag);
        }
    }

    /// Returns whether the stream has been deleted.
    pub(crate) fn is_closed(&self) -> bool {
        self.readers.lock().is_closed
    }

    /// Settles deliveries of a channel. Returns how many of them were acknowledged.
    pub(crate) fn settle(&self, channel: ChannelId, entries: &[EntryId], how: Settlement) -> u64 {
        let how = match how {
            Settlement::Ack | Settlement::AutoAck => StreamSettlement::Ack,
            Settlement::Discard(_) => StreamSettlement::Discard,
            Settlement::Requeue(_) => StreamSettlement::Requeue,
        };
        let slot_of = |entry: &EntryId| slot_and_offset(*entry).0;
        let mut settled = 0;
        for run in entries.chunk_by(|one, next| slot_of(one) == slot_of(next)) {
            let key = (channel, slot_of(&run[0]));
            let found = self.readers.lock().by_slot.get(&key).cloned();
            if let Some((_, reader)) = found {
                settled += reader.settle(self, run, how);
                self.remove_if_finished(&reader);
            }
        }
        if how != StreamSettlement::Ack {
            return 0;
        }
        self.activity.lock().local.acked += settled;
        settled
    }
}
