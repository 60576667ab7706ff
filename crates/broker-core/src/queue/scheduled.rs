//! The scheduled messages of a queue, ordered both by their time and by their arrival.

use std::collections::{BTreeMap, BTreeSet};

use super::counts::Amount;
use super::entry::ChannelId;
use super::table::TablePosition;
use crate::time::Timestamp;

/// The memory of one message in both trees, whose nodes are a little more than half full.
const BYTES_PER_MESSAGE: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ScheduledMessages {
    by_due: BTreeSet<(Timestamp, TablePosition)>,
    by_position: BTreeMap<TablePosition, Timestamp>,
    /// The messages that are being moved. They are not in `by_due`.
    reserved: BTreeMap<TablePosition, ChannelId>,
    amount: Amount,
}

impl ScheduledMessages {
    pub(super) fn amount(&self) -> Amount {
        self.amount
    }

    pub(super) fn insert(&mut self, place: TablePosition, due: Timestamp, bytes: u32) {
        self.by_due.insert((due, place));
        self.by_position.insert(place, due);
        self.amount.add(bytes);
    }

    pub(super) fn remove(&mut self, place: TablePosition, bytes: u32) {
        if let Some(due) = self.by_position.remove(&place) {
            self.by_due.remove(&(due, place));
            self.reserved.remove(&place);
            self.amount.sub(bytes);
        }
    }

    pub(super) fn due_of(&self, place: TablePosition) -> Option<Timestamp> {
        self.by_position.get(&place).copied()
    }

    /// Returns the message that is due first, with its time.
    pub(super) fn next(&self) -> Option<(Timestamp, TablePosition)> {
        self.by_due.first().copied()
    }

    /// Keeps a message from becoming due. Returns false if it is absent or reserved already.
    pub(super) fn reserve(&mut self, place: TablePosition, channel: ChannelId) -> bool {
        let due = self.by_position.get(&place).copied();
        let is_free = due.is_some_and(|due| self.by_due.remove(&(due, place)));
        if is_free {
            self.reserved.insert(place, channel);
        }
        is_free
    }

    pub(super) fn reserved_by(&self, place: TablePosition) -> Option<ChannelId> {
        self.reserved.get(&place).copied()
    }

    pub(super) fn end_reservations(&mut self, channel: ChannelId) {
        for (place, _) in self.reserved.extract_if(.., |_, own| *own == channel) {
            let due = self.by_position.get(&place);
            self.by_due.extend(due.map(|due| (*due, place)));
        }
    }

    pub(super) fn last_due(&self) -> Option<Timestamp> {
        self.by_due.last().map(|(due, _)| *due)
    }

    /// Returns the message that arrived first.
    pub(super) fn oldest(&self) -> Option<TablePosition> {
        self.by_position.first_key_value().map(|(place, _)| *place)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.by_position.len() * BYTES_PER_MESSAGE
    }
}
