//! The packed form of a full chunk of ready messages that were never requeued.
//!
//! Each attribute is a [`column`](super::column) of its differences from what the previous message
//! predicts. Messages that follow each other in a file thus take little more than the bits in which
//! their sizes differ. Reading one message decodes those before it.

use std::borrow::Cow;

use super::super::entry::EntryId;
use super::super::handle::{ContentHandle, PackedHandle};
use super::super::message::{Message, State};
use super::CHUNK_LEN;
use super::chunk::Cell;
use super::column::{self, Decoder};
use crate::time::Timestamp;

const COLUMNS: usize = 6;

/// What the packed form keeps of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PackedRow {
    pub(super) id: EntryId,
    pub(super) handle: PackedHandle,
    pub(super) bytes: u32,
    pub(super) expires_at: Option<Timestamp>,
}

impl PackedRow {
    /// Returns the expiry time as a number, which is 0 for never.
    #[inline(always)]
    fn expiry(&self) -> u64 {
        self.expires_at.map_or(0, |at| at.0.wrapping_add(1))
    }

    #[inline(always)]
    fn end_offset(&self) -> u32 {
        self.handle[1].wrapping_add(self.handle[2])
    }

    #[inline(always)]
    fn differences_from(&self, previous: &Self) -> [u64; COLUMNS] {
        let [file, offset, len] = self.handle;
        [
            self.id.0 - previous.id.0,
            file.into(),
            offset.wrapping_sub(previous.end_offset()).into(),
            len.into(),
            len.wrapping_sub(self.bytes).into(),
            self.expiry(),
        ]
    }

    /// The inverse of `differences_from`.
    #[inline(always)]
    fn successor(
        &self,
        [id, file, gap, len, uncounted, expiry]: &mut [Decoder<'_>; COLUMNS],
    ) -> Self {
        let len = len.next_value() as u32;
        let offset = self.end_offset().wrapping_add(gap.next_value() as u32);
        Self {
            id: EntryId(self.id.0 + id.next_value()),
            handle: [file.next_value() as u32, offset, len],
            bytes: len.wrapping_sub(uncounted.next_value() as u32),
            expires_at: expiry.next_value().checked_sub(1).map(Timestamp),
        }
    }
}

/// The messages of a full chunk, by slot.
#[derive(Debug)]
pub(super) struct PackedCells {
    columns: Box<[u8]>,
    /// These two predict the first message, whose differences would otherwise widen the columns.
    first_id: EntryId,
    first_offset: u32,
    level: u8,
    persistent: bool,
    /// Whether all messages have an acquired count of 1 instead of 0.
    is_marked: bool,
}

impl PackedCells {
    /// Packs a full chunk's cells. Returns `None` if a message is missing, was delivered, differs from
    /// the first in level, persistence or mark, or has a handle that cannot be packed.
    pub(super) fn pack<C: ContentHandle>(cells: &[Cell<C>]) -> Option<Self> {
        let first = cells.first()?.message.as_ref()?;
        let is_marked = first.acquired_count > 0;
        let mut rows = Vec::with_capacity(cells.len());
        for cell in cells {
            let message = cell.message.as_ref()?;
            let is_plain = message.state == State::Ready
                && message.delivery_count == 0
                && message.acquired_count == u32::from(is_marked)
                && message.level == first.level
                && message.persistent == first.persistent;
            if !is_plain {
                return None;
            }
            rows.push(PackedRow {
                id: cell.id,
                handle: message.content.pack()?,
                bytes: message.bytes,
                expires_at: message.expires_at(),
            });
        }
        (rows.len() as u64 == CHUNK_LEN).then(|| Self {
            is_marked,
            ..Self::new(first.level, first.persistent, &rows)
        })
    }

    /// Packs exactly `CHUNK_LEN` messages with increasing ids, and with this level and persistence.
    pub(super) fn new(level: u8, persistent: bool, rows: &[PackedRow]) -> Self {
        let mut packed = Self {
            columns: Box::default(),
            first_id: rows[0].id,
            first_offset: rows[0].handle[1],
            level,
            persistent,
            is_marked: false,
        };
        let (mut columns, mut previous) = ([[0; CHUNK_LEN as usize]; COLUMNS], packed.origin());
        for (slot, row) in rows.iter().enumerate() {
            for (column, value) in columns.iter_mut().zip(&row.differences_from(&previous)) {
                column[slot] = *value;
            }
            previous = *row;
        }
        let mut bytes = Vec::with_capacity(512);
        for values in &columns {
            column::encode(values, &mut bytes);
        }
        // A copy, because shrinking in place would leave a hole behind each chunk.
        packed.columns = bytes[..].into();
        packed
    }

    /// Returns the row that predicts the first one.
    fn origin(&self) -> PackedRow {
        PackedRow {
            id: self.first_id,
            handle: [0, self.first_offset, 0],
            ..PackedRow::default()
        }
    }

    fn rows(&self) -> impl Iterator<Item = PackedRow> {
        let (mut bytes, mut row) = (&self.columns[..], self.origin());
        let mut columns = std::array::from_fn(|_| Decoder::take(&mut bytes));
        (0..CHUNK_LEN).map(move |_| {
            row = row.successor(&mut columns);
            row
        })
    }

    #[inline]
    fn message<C: ContentHandle>(&self, row: PackedRow) -> Message<C> {
        let mut message =
            Message::new(C::unpack(row.handle), row.bytes, self.level, row.expires_at);
        message.acquired_count = u32::from(self.is_marked);
        message.persistent = self.persistent;
        message
    }

    /// Returns the messages in order.
    pub(super) fn messages<C: ContentHandle>(&self) -> impl Iterator<Item = (EntryId, Message<C>)> {
        self.rows().map(|row| (row.id, self.message(row)))
    }

    /// Unpacks all messages.
    pub(super) fn into_cells<C: ContentHandle>(self) -> Vec<Cell<C>> {
        Vec::from_iter(self.messages().map(|(id, message)| Cell {
            id,
            message: Some(message),
        }))
    }

    pub(super) fn slot_of(&self, wanted: EntryId) -> Option<usize> {
        let (mut steps, mut id) = (Decoder::take(&mut &self.columns[..]), self.first_id.0);
        (0..CHUNK_LEN).position(|_| {
            id += steps.next_value();
            id == wanted.0
        })
    }

    #[inline(never)]
    pub(super) fn at<C: ContentHandle>(
        &self,
        slot: usize,
    ) -> Option<(EntryId, Cow<'_, Message<C>>)> {
        let row = self.rows().nth(slot)?;
        Some((row.id, Cow::Owned(self.message(row))))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.columns.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn adjacent_messages_take_only_the_bits_in_which_their_sizes_differ() {
        for (sizes, bytes_max) in [(1, 40), (256, 128 + 40), (4096, 192 + 40)] {
            let mut end = 5_000_000;
            let rows = Vec::from_iter((0..128u32).map(|nth| {
                let bytes = 100 + nth * 7919 % sizes;
                let handle = [3, end + 20, bytes + 30];
                end += bytes + 50;
                PackedRow {
                    id: EntryId((1 << 40) + u64::from(nth)),
                    handle,
                    bytes,
                    expires_at: None,
                }
            }));
            let bytes = PackedCells::new(0, true, &rows).memory_bytes();
            assert!(bytes <= bytes_max, "{bytes} with {sizes} sizes");
        }
    }

    proptest! {
        #[test]
        fn any_rows_are_found_unchanged(
            inputs in proptest::collection::vec(
                (2..1u64 << 50, any::<[u32; 3]>(), any::<u32>(), proptest::option::of(0..u64::MAX)), 128),
        ) {
            let mut id = 0;
            let rows = Vec::from_iter(inputs.into_iter().map(|(step, handle, bytes, expiry)| {
                id += step;
                PackedRow { id: EntryId(id), handle, bytes, expires_at: expiry.map(Timestamp) }
            }));
            let packed = PackedCells::new(0, true, &rows);
            for (slot, row) in rows.iter().enumerate() {
                prop_assert_eq!(packed.rows().nth(slot), Some(*row));
                prop_assert_eq!(packed.slot_of(row.id), Some(slot));
                prop_assert_eq!(packed.slot_of(EntryId(row.id.0 + 1)), None);
            }
        }
    }
}
