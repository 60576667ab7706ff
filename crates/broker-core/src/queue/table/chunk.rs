//! One chunk of the table: a range of consecutive positions in dense, sparse or packed form.

use std::borrow::Cow;

use super::super::entry::EntryId;
use super::super::handle::ContentHandle;
use super::super::message::Message;
use super::packed::PackedCells;
use super::{CHUNK_LEN, COMPACT_BELOW};
use crate::push_in_place;

#[derive(Debug)]
pub(super) struct Cell<C> {
    pub(super) id: EntryId,
    pub(super) message: Option<Message<C>>,
}

#[derive(Debug)]
enum Cells<C: ContentHandle> {
    /// Indexed by slot. A cell keeps its id after its message is removed, so binary search by id
    /// still works.
    Dense(Vec<Cell<C>>),
    /// Only the remaining messages, and the slot of each.
    Sparse(Vec<Cell<C>>, [u8; COMPACT_BELOW as usize]),
    /// A full chunk in compact form. It is unpacked when one of its messages changes or is removed.
    Packed(PackedCells),
}

#[derive(Debug)]
pub(super) struct Chunk<C: ContentHandle> {
    /// Any of the chunk's positions divided by `CHUNK_LEN`.
    pub(super) number: u64,
    pub(super) first_id: EntryId,
    pub(super) live: u16,
    cells: Cells<C>,
}

impl<C: ContentHandle> Chunk<C> {
    pub(super) fn new(number: u64, first_id: EntryId, capacity: usize) -> Self {
        Self {
            number,
            first_id,
            live: 0,
            cells: Cells::Dense(Vec::with_capacity(capacity)),
        }
    }

    /// Creates a full chunk in packed form.
    pub(super) fn from_packed(number: u64, first_id: EntryId, packed: PackedCells) -> Self {
        Self {
            number,
            first_id,
            live: CHUNK_LEN as u16,
            cells: Cells::Packed(packed),
        }
    }

    /// Reuses an empty chunk, and its allocation, for a new range of positions.
    pub(super) fn reuse(&mut self, number: u64, first_id: EntryId) {
        (self.number, self.first_id, self.live) = (number, first_id, 0);
        match &mut self.cells {
            Cells::Dense(cells) => cells.clear(),
            Cells::Sparse(..) | Cells::Packed(_) => self.cells = Cells::Dense(Vec::new()),
        }
    }

    /// Appends messages with consecutive ids. Does nothing unless the chunk is dense.
    #[inline(always)]
    pub(super) fn extend(&mut self, first_id: EntryId, messages: impl Iterator<Item = Message<C>>) {
        let Cells::Dense(cells) = &mut self.cells else {
            return;
        };
        let before = cells.len();
        for (message, id) in messages.zip(first_id.0..) {
            push_in_place::push(cells, || Cell {
                id: EntryId(id),
                message: Some(message),
            });
        }
        self.live += (cells.len() - before) as u16;
    }

    /// Returns the cell index of a slot. In a dense chunk, that cell's message may have been
    /// removed.
    #[inline]
    pub(super) fn cell_index(&self, slot: u8) -> Option<usize> {
        match &self.cells {
            Cells::Dense(cells) => {
                let index = usize::from(slot);
                (index < cells.len()).then_some(index)
            }
            Cells::Sparse(cells, slots) => slots[..cells.len()].binary_search(&slot).ok(),
            Cells::Packed(_) => Some(usize::from(slot)),
        }
    }

    /// Checks whether this slot has this id. If so, returns the cell index and whether the message
    /// is live. Always returns `None` for a sparse chunk.
    #[inline]
    pub(super) fn probe(&self, slot: u8, id: EntryId) -> Option<(usize, bool)> {
        let index = usize::from(slot);
        match &self.cells {
            Cells::Dense(cells) => {
                let cell = cells.get(index).filter(|cell| cell.id == id)?;
                Some((index, cell.message.is_some()))
            }
            Cells::Sparse(..) => None,
            Cells::Packed(cells) => (cells.slot_of(id) == Some(index)).then_some((index, true)),
        }
    }

    /// Returns the cell index and the slot of a live message.
    pub(super) fn find(&self, id: EntryId) -> Option<(usize, u8)> {
        match &self.cells {
            Cells::Dense(cells) => {
                // Ids are often consecutive, and each step of a search may miss the CPU's cache.
                let guess = id.0.wrapping_sub(self.first_id.0) as usize;
                let index = match cells.get(guess) {
                    Some(cell) if cell.id == id => guess,
                    _ => cells.binary_search_by_key(&id, |cell| cell.id).ok()?,
                };
                cells[index].message.as_ref()?;
                Some((index, index as u8))
            }
            Cells::Sparse(cells, slots) => {
                let index = cells.binary_search_by_key(&id, |cell| cell.id).ok()?;
                Some((index, slots[index]))
            }
            Cells::Packed(cells) => {
                let index = cells.slot_of(id)?;
                Some((index, index as u8))
            }
        }
    }

    #[inline]
    pub(super) fn at(&self, index: usize) -> Option<(EntryId, Cow<'_, Message<C>>)> {
        match &self.cells {
            Cells::Dense(cells) | Cells::Sparse(cells, _) => {
                let cell = &cells[index];
                Some((cell.id, Cow::Borrowed(cell.message.as_ref()?)))
            }
            Cells::Packed(cells) => cells.at(index),
        }
    }

    pub(super) fn is_packed(&self) -> bool {
        matches!(self.cells, Cells::Packed(_))
    }

    /// Packs the chunk if all its messages are present and can be packed together.
    pub(super) fn try_pack(&mut self) {
        if let Cells::Dense(cells) = &self.cells
            && let Some(packed) = PackedCells::pack(cells)
        {
            self.cells = Cells::Packed(packed);
        }
    }

    /// Unpacks a packed chunk, because one of its messages is about to change or be removed.
    #[inline]
    fn ensure_unpacked(&mut self) {
        if self.is_packed() {
            self.unpack();
        }
    }

    #[cold]
    fn unpack(&mut self) {
        match std::mem::replace(&mut self.cells, Cells::Dense(Vec::new())) {
            Cells::Packed(packed) => self.cells = Cells::Dense(packed.into_cells()),
            awake => self.cells = awake,
        }
    }

    /// Returns the cells from this index on. A caller that removes messages must update `live`, and
    /// compact a sparse chunk again.
    #[inline(always)]
    pub(super) fn cells_from(&mut self, index: usize) -> &mut [Cell<C>] {
        self.ensure_unpacked();
        match &mut self.cells {
            Cells::Dense(cells) | Cells::Sparse(cells, _) => &mut cells[index..],
            Cells::Packed(_) => &mut [],
        }
    }

    #[inline(always)]
    pub(super) fn at_mut(&mut self, index: usize) -> Option<(EntryId, &mut Message<C>)> {
        let cell = self.cells_from(index).first_mut()?;
        Some((cell.id, cell.message.as_mut()?))
    }

    /// Converts the chunk to sparse form. It must have fewer than [`COMPACT_BELOW`] live messages.
    pub(super) fn compact(&mut self) {
        let (cells, known) = match &mut self.cells {
            Cells::Dense(cells) => (cells, None),
            Cells::Sparse(cells, slots) => (cells, Some(*slots)),
            Cells::Packed(_) => return,
        };
        let mut slots = [0; COMPACT_BELOW as usize];
        let live = (0..cells.len()).filter(|index| cells[*index].message.is_some());
        for (slot, index) in slots.iter_mut().zip(live) {
            *slot = known.map_or(index as u8, |known| known[index]);
        }
        cells.retain(|cell| cell.message.is_some());
        // Copy to a new allocation. Shrinking in place would keep the large block from being reused
        // whole.
        let mut survivors = Vec::with_capacity(cells.len());
        survivors.append(cells);
        self.cells = Cells::Sparse(survivors, slots);
    }

    /// Returns whether the chunk is dense and its capacity is at most this many messages.
    pub(super) fn is_small(&self, capacity: usize) -> bool {
        matches!(&self.cells, Cells::Dense(cells) if cells.capacity() <= capacity)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (EntryId, Cow<'_, Message<C>>)> {
        self.iter_slots().map(|(_, id, message)| (id, message))
    }

    /// Returns the live messages with their slots and ids, in order.
    pub(super) fn iter_slots(&self) -> impl Iterator<Item = (u8, EntryId, Cow<'_, Message<C>>)> {
        // Boxed, so that the iterators of other chunks stay small.
        let mut decoder = match &self.cells {
            Cells::Packed(cells) => Some(Box::new(cells.messages())),
            Cells::Dense(_) | Cells::Sparse(..) => None,
        };
        (0..self.cells_len()).filter_map(move |index| {
            let (id, message) = match &mut decoder {
                Some(decoder) => decoder
                    .next()
                    .map(|(id, message)| (id, Cow::Owned(message)))?,
                None => self.at(index)?,
            };
            let slot = match &self.cells {
                Cells::Sparse(_, slots) => slots[index],
                Cells::Dense(_) | Cells::Packed(_) => index as u8,
            };
            Some((slot, id, message))
        })
    }

    fn cells_len(&self) -> usize {
        match &self.cells {
            Cells::Dense(cells) | Cells::Sparse(cells, _) => cells.len(),
            Cells::Packed(_) => CHUNK_LEN as usize,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match &self.cells {
            Cells::Dense(cells) | Cells::Sparse(cells, _) => {
                cells.capacity() * size_of::<Cell<C>>()
            }
            Cells::Packed(cells) => cells.memory_bytes(),
        }
    }
}
