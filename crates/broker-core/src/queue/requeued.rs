//! The ready messages that are not in their FIFO, because they became ready later or have a [`Rank`].
//!
//! Due messages are ordered by their time, and the first of them waits only for the other messages that
//! arrived before it. The order thus depends on no clock, and is the same on every replica.

use std::collections::BTreeSet;
use std::iter;

use super::entry::EntryId;
use super::table::TablePosition;
use crate::time::Timestamp;

/// The place of a message in the order of delivery, where that is not its position alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Its delivery time, or 0 if it has none.
    pub(super) due: Timestamp,
    /// It precedes the messages from this position on.
    pub(super) before: TablePosition,
    /// The message whose place it has. Unlike a position, this is valid after a restart.
    pub(super) origin: EntryId,
}

impl Rank {
    /// Returns a rank that sorts like a message at this position that has none.
    fn plain(place: TablePosition) -> Self {
        Self {
            due: Timestamp(0),
            before: place,
            origin: EntryId(u64::MAX),
        }
    }
}

/// A message with its rank, if it has one.
pub(super) type RankedPosition = (TablePosition, Option<Rank>);

/// The messages of any number of FIFOs, each of which has a number.
#[derive(Debug, Default)]
pub(super) struct RequeuedMessages {
    plain: BTreeSet<(u32, TablePosition)>,
    ranked: BTreeSet<(u32, Rank, TablePosition)>,
}

pub(super) static NONE_REQUEUED: RequeuedMessages = RequeuedMessages {
    plain: BTreeSet::new(),
    ranked: BTreeSet::new(),
};

impl RequeuedMessages {
    pub(super) fn len(&self) -> usize {
        self.plain.len() + self.ranked.len()
    }

    pub(super) fn insert(&mut self, fifo: u32, (place, rank): RankedPosition) {
        match rank {
            None => self.plain.insert((fifo, place)),
            Some(rank) => self.ranked.insert((fifo, rank, place)),
        };
    }

    /// Returns whether the message was there.
    pub(super) fn remove(&mut self, fifo: u32, (place, rank): RankedPosition) -> bool {
        match rank {
            None => self.plain.remove(&(fifo, place)),
            Some(rank) => self.ranked.remove(&(fifo, rank, place)),
        }
    }

    /// Returns the next message of a FIFO that has this front.
    pub(super) fn first(&self, fifo: u32, front: Option<TablePosition>) -> Option<TablePosition> {
        if self.ranked.is_empty() {
            // A queue without groups has one FIFO, and so needs no search.
            let plain = match self.plain.first() {
                None => return front,
                Some((own, place)) if *own == fifo => Some(*place),
                Some(_) => self.plain_of(fifo).next(),
            };
            return plain.into_iter().chain(front).min();
        }
        self.merged_with(fifo, front.into_iter()).next()
    }

    /// Returns the messages `listed` in a FIFO together with its others, in the order of delivery.
    pub(super) fn merged_with(
        &self,
        fifo: u32,
        listed: impl Iterator<Item = TablePosition>,
    ) -> impl Iterator<Item = TablePosition> {
        let with_rank = |place: TablePosition| (Rank::plain(place), place);
        let plain = merge(listed.map(with_rank), self.plain_of(fifo).map(with_rank));
        let updates = self.ranked_from(fifo, Timestamp(0));
        let updates = updates.take_while(|(rank, _)| rank.due == Timestamp(0));
        let due = self.ranked_from(fifo, Timestamp(1));
        merge(merge(plain, updates), due).map(|(_, place)| place)
    }

    fn plain_of(&self, fifo: u32) -> impl Iterator<Item = TablePosition> {
        let [first, last] = [0, u64::MAX].map(|number| (fifo, TablePosition::numbered(number)));
        self.plain.range(first..=last).map(|(_, place)| *place)
    }

    fn ranked_from(
        &self,
        fifo: u32,
        due: Timestamp,
    ) -> impl Iterator<Item = (Rank, TablePosition)> {
        let (before, origin) = (TablePosition::numbered(0), EntryId(0));
        let least = Rank {
            due,
            before,
            origin,
        };
        self.ranked
            .range((fifo, least, before)..)
            .take_while(move |(own, ..)| *own == fifo)
            .map(|(_, rank, place)| (*rank, *place))
    }

    /// Assumes that the nodes of the trees are half full.
    pub(super) fn memory_bytes(&self) -> usize {
        2 * self.plain.len() * size_of::<(u32, TablePosition)>()
            + 2 * self.ranked.len() * size_of::<(u32, Rank, TablePosition)>()
    }
}

/// Interleaves two sequences by the places of their next messages. Each keeps its own order.
fn merge(
    one: impl Iterator<Item = (Rank, TablePosition)>,
    other: impl Iterator<Item = (Rank, TablePosition)>,
) -> impl Iterator<Item = (Rank, TablePosition)> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    iter::from_fn(move || {
        let bound = other.peek().map(|(rank, _)| (rank.before, rank.origin));
        one.next_if(|(rank, _)| bound.is_none_or(|bound| (rank.before, rank.origin) < bound))
            .or_else(|| other.next())
    })
}
