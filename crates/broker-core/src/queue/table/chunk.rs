//! A run of consecutive places, in full or as its survivors.

use std::borrow::Cow;

use super::super::entry::EntryId;
use super::super::handle::Handle;
use super::super::message::Message;
use super::PACK_BELOW;
use super::packed::Resting;
use crate::in_place;

#[derive(Debug)]
pub(super) struct Cell<C> {
    pub(super) id: EntryId,
    pub(super) message: Option<Message<C>>,
}

#[derive(Debug)]
enum Cells<C: Handle> {
    /// The slot is the index. Ids stay when their messages go, so ids can be searched for.
    Dense(Vec<Cell<C>>),
    /// Survivors, and the slot of each.
    Packed(Vec<Cell<C>>, [u8; PACK_BELOW as usize]),
    /// All of them, put down until the first one is needed.
    Resting(Resting<C>),
}

#[derive(Debug)]
pub(super) struct Chunk<C: Handle> {
    /// All its places divided by the length of a chunk.
    pub(super) number: u64,
    pub(super) first_id: EntryId,
    pub(super) live: u16,
    cells: Cells<C>,
}

impl<C: Handle> Chunk<C> {
    pub(super) fn new(number: u64, first_id: EntryId, capacity: usize) -> Self {
        Self {
            number,
            first_id,
            live: 0,
            cells: Cells::Dense(Vec::with_capacity(capacity)),
        }
    }

    /// A full chunk whose messages are put down.
    pub(super) fn at_rest(number: u64, first_id: EntryId, resting: Resting<C>) -> Self {
        Self {
            number,
            first_id,
            live: resting.len() as u16,
            cells: Cells::Resting(resting),
        }
    }

    /// An emptied chunk begins anew, with the memory it has.
    pub(super) fn renew(&mut self, number: u64, first_id: EntryId) {
        (self.number, self.first_id, self.live) = (number, first_id, 0);
        match &mut self.cells {
            Cells::Dense(cells) => cells.clear(),
            Cells::Packed(..) | Cells::Resting(_) => self.cells = Cells::Dense(Vec::new()),
        }
    }

    /// Takes the next slots, for messages with ids one after the other. Only a chunk that was never packed gets any.
    #[inline(always)]
    pub(super) fn extend(&mut self, first_id: EntryId, messages: impl Iterator<Item = Message<C>>) {
        let Cells::Dense(cells) = &mut self.cells else {
            return;
        };
        let before = cells.len();
        for (message, id) in messages.zip(first_id.0..) {
            in_place::push(cells, || Cell {
                id: EntryId(id),
                message: Some(message),
            });
        }
        self.live += (cells.len() - before) as u16;
    }

    /// The index of a slot among the cells; in a dense chunk its message may be gone.
    #[inline]
    pub(super) fn cell_index(&self, slot: u8) -> Option<usize> {
        match &self.cells {
            Cells::Dense(cells) => {
                let index = usize::from(slot);
                (index < cells.len()).then_some(index)
            }
            Cells::Packed(cells, slots) => slots[..cells.len()].binary_search(&slot).ok(),
            Cells::Resting(cells) => {
                let index = usize::from(slot);
                (index < cells.len()).then_some(index)
            }
        }
    }

    /// The index of this slot among the cells, if it has this id; whether its message is there.
    /// Packed chunks are not guessed at.
    #[inline]
    pub(super) fn guess(&self, slot: u8, id: EntryId) -> Option<(usize, bool)> {
        let index = usize::from(slot);
        match &self.cells {
            Cells::Dense(cells) => {
                let cell = cells.get(index).filter(|cell| cell.id == id)?;
                Some((index, cell.message.is_some()))
            }
            Cells::Packed(..) => None,
            Cells::Resting(cells) => (cells.id_at(index) == Some(id)).then_some((index, true)),
        }
    }

    /// The index and the slot of a live message.
    pub(super) fn find(&self, id: EntryId) -> Option<(usize, u8)> {
        match &self.cells {
            Cells::Dense(cells) => {
                let index = cells.binary_search_by_key(&id, |cell| cell.id).ok()?;
                cells[index].message.as_ref()?;
                Some((index, index as u8))
            }
            Cells::Packed(cells, slots) => {
                let index = cells.binary_search_by_key(&id, |cell| cell.id).ok()?;
                Some((index, slots[index]))
            }
            Cells::Resting(cells) => {
                let index = cells.slot_of(id)?;
                Some((index, index as u8))
            }
        }
    }

    #[inline]
    pub(super) fn at(&self, index: usize) -> Option<(EntryId, Cow<'_, Message<C>>)> {
        match &self.cells {
            Cells::Dense(cells) | Cells::Packed(cells, _) => {
                let cell = &cells[index];
                Some((cell.id, Cow::Borrowed(cell.message.as_ref()?)))
            }
            Cells::Resting(cells) => cells.at(index),
        }
    }

    /// Gives a message another handle and answers the one that it had.
    pub(super) fn replace_content(&mut self, index: usize, content: C) -> Option<C> {
        if let Cells::Resting(cells) = &mut self.cells
            && let Some(rest) = content.at_rest()
        {
            return cells.replace(index, rest).map(C::taken_up);
        }
        let (_, message) = self.at_mut(index)?;
        Some(std::mem::replace(&mut message.content, content))
    }

    /// Messages that wait are put down, if all are there and alike.
    pub(super) fn rest(&mut self) {
        if let Cells::Dense(cells) = &self.cells
            && let Some(resting) = Resting::of(cells)
        {
            self.cells = Cells::Resting(resting);
        }
    }

    /// Messages that were put down are taken up: one of them is about to change or to leave.
    #[inline]
    fn wake(&mut self) {
        if matches!(self.cells, Cells::Resting(_)) {
            self.take_up();
        }
    }

    #[cold]
    fn take_up(&mut self) {
        match std::mem::replace(&mut self.cells, Cells::Dense(Vec::new())) {
            Cells::Resting(resting) => self.cells = Cells::Dense(resting.into_cells()),
            awake => self.cells = awake,
        }
    }

    /// The cells from this index on. Whoever takes messages out of them counts them off, and packs a packed chunk again.
    #[inline(always)]
    pub(super) fn cells_from(&mut self, index: usize) -> &mut [Cell<C>] {
        self.wake();
        match &mut self.cells {
            Cells::Dense(cells) | Cells::Packed(cells, _) => &mut cells[index..],
            Cells::Resting(_) => &mut [],
        }
    }

    #[inline(always)]
    pub(super) fn at_mut(&mut self, index: usize) -> Option<(EntryId, &mut Message<C>)> {
        let cell = self.cells_from(index).first_mut()?;
        Some((cell.id, cell.message.as_mut()?))
    }

    /// Keeps the survivors only, which must be fewer than [`PACK_BELOW`].
    pub(super) fn pack(&mut self) {
        let (cells, known) = match &mut self.cells {
            Cells::Dense(cells) => (cells, None),
            Cells::Packed(cells, slots) => (cells, Some(*slots)),
            Cells::Resting(_) => return,
        };
        let mut slots = [0; PACK_BELOW as usize];
        let live = (0..cells.len()).filter(|index| cells[*index].message.is_some());
        for (slot, index) in slots.iter_mut().zip(live) {
            *slot = known.map_or(index as u8, |known| known[index]);
        }
        cells.retain(|cell| cell.message.is_some());
        // Shrunk in place, the survivors would keep the large block from being used again as one.
        let mut survivors = Vec::with_capacity(cells.len());
        survivors.append(cells);
        self.cells = Cells::Packed(survivors, slots);
    }

    /// Whether it has room for so many messages at most.
    pub(super) fn is_small(&self, capacity: usize) -> bool {
        matches!(&self.cells, Cells::Dense(cells) if cells.capacity() <= capacity)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (EntryId, Cow<'_, Message<C>>)> {
        (0..self.cells_len()).filter_map(|index| self.at(index))
    }

    /// Live messages by slot.
    pub(super) fn iter_slots(&self) -> impl Iterator<Item = (u8, Cow<'_, Message<C>>)> {
        (0..self.cells_len()).filter_map(|index| {
            let (_, message) = self.at(index)?;
            let slot = match &self.cells {
                Cells::Packed(_, slots) => slots[index],
                Cells::Dense(_) | Cells::Resting(_) => index as u8,
            };
            Some((slot, message))
        })
    }

    fn cells_len(&self) -> usize {
        match &self.cells {
            Cells::Dense(cells) | Cells::Packed(cells, _) => cells.len(),
            Cells::Resting(cells) => cells.len(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match &self.cells {
            Cells::Dense(cells) | Cells::Packed(cells, _) => {
                cells.capacity() * size_of::<Cell<C>>()
            }
            Cells::Resting(cells) => cells.memory_bytes(),
        }
    }
}
