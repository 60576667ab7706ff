//! The packed form of a full chunk of ready messages that were never delivered. Shared attributes
//! are stored once, and each message keeps only its size and its packed handle.

use std::borrow::Cow;

use super::super::counts::Amount;
use super::super::entry::EntryId;
use super::super::handle::ContentHandle;
use super::super::message::{Message, State};
use super::chunk::Cell;
use super::ids::ChunkIds;
use crate::time::Timestamp;

#[derive(Debug)]
struct PackedCell<R> {
    handle: R,
    bytes: u32,
}

/// The messages of a full chunk, by slot.
#[derive(Debug)]
pub(super) struct PackedCells<C: ContentHandle> {
    cells: Box<[PackedCell<C::Packed>]>,
    ids: ChunkIds,
    level: u8,
    persistent: bool,
    /// The expiry time of each message. `None` if no message expires.
    expire_at: Option<Box<[Option<Timestamp>]>>,
}

impl<C: ContentHandle> PackedCells<C> {
    /// Packs a chunk's cells. Returns `None` if a message is missing, was delivered, differs from
    /// the first in level or persistence, or has a handle that cannot be packed.
    pub(super) fn pack(cells: &[Cell<C>]) -> Option<Self> {
        let first = cells.first()?.message.as_ref()?;
        let mut packed = Vec::with_capacity(cells.len());
        let mut expires = false;
        for cell in cells {
            let message = cell.message.as_ref()?;
            let is_plain = message.state == State::Ready
                && message.delivery_count == 0
                && message.acquired_count == 0
                && message.level == first.level
                && message.persistent == first.persistent;
            if !is_plain {
                return None;
            }
            expires |= message.expires_at().is_some();
            packed.push(PackedCell {
                handle: message.content.pack()?,
                bytes: message.bytes,
            });
        }
        let expiries = || cells.iter().map(|cell| cell.message.as_ref()?.expires_at());
        Some(Self {
            cells: packed.into_boxed_slice(),
            ids: ChunkIds::of(cells.iter().map(|cell| cell.id)),
            level: first.level,
            persistent: first.persistent,
            expire_at: expires.then(|| expiries().collect()),
        })
    }

    /// Builds the packed form from handles that are already packed. All messages have the given
    /// level and persistence.
    pub(super) fn from_packed_handles(
        level: u8,
        persistent: bool,
        messages: impl Iterator<Item = (EntryId, C::Packed, u32)>,
    ) -> Self {
        let mut cells = Vec::with_capacity(messages.size_hint().0);
        let ids = ChunkIds::of(messages.map(|(id, handle, bytes)| {
            cells.push(PackedCell { handle, bytes });
            id
        }));
        Self {
            cells: cells.into_boxed_slice(),
            ids,
            level,
            persistent,
            expire_at: None,
        }
    }

    /// Returns the number of messages and their total bytes.
    pub(super) fn amount(&self) -> Amount {
        Amount {
            messages: self.cells.len() as u64,
            bytes: self.cells.iter().map(|rest| u64::from(rest.bytes)).sum(),
        }
    }

    pub(super) fn last_id(&self) -> Option<EntryId> {
        self.ids.at(self.cells.len().checked_sub(1)?)
    }

    /// Unpacks all messages.
    pub(super) fn into_cells(self) -> Vec<Cell<C>> {
        let cells = self.ids.iter().enumerate().map(|(slot, id)| Cell {
            id,
            message: self.message(slot),
        });
        cells.collect()
    }

    pub(super) fn len(&self) -> usize {
        self.cells.len()
    }

    pub(super) fn id_at(&self, slot: usize) -> Option<EntryId> {
        self.ids.at(slot)
    }

    pub(super) fn slot_of(&self, id: EntryId) -> Option<usize> {
        self.ids.slot_of(id)
    }

    pub(super) fn at(&self, slot: usize) -> Option<(EntryId, Cow<'_, Message<C>>)> {
        Some((self.ids.at(slot)?, Cow::Owned(self.message(slot)?)))
    }

    fn message(&self, slot: usize) -> Option<Message<C>> {
        let rest = self.cells.get(slot)?;
        let expires_at = self.expire_at.as_ref().and_then(|all| all[slot]);
        let content = C::unpack(rest.handle);
        let mut message = Message::new(content, rest.bytes, self.level, expires_at);
        message.persistent = self.persistent;
        Some(message)
    }

    /// Replaces a packed handle and returns the old one.
    pub(super) fn replace(&mut self, slot: usize, handle: C::Packed) -> Option<C::Packed> {
        let rest = self.cells.get_mut(slot)?;
        Some(std::mem::replace(&mut rest.handle, handle))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let expiries = self.expire_at.as_ref().map_or(0, |all| all.len());
        let expiries_bytes = expiries * size_of::<Option<Timestamp>>();
        size_of_val(&self.cells[..]) + self.ids.memory_bytes() + expiries_bytes
    }
}
