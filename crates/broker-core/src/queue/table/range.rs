//! Neighbours in a table, one after the other: messages are handed out and acked in their order, mostly, and the way to
//! the first of them leads to the others too.
//!
//! Counts what is taken out; the table does the rest when the stretch ends.

use super::super::counts::Amount;
use super::super::entry::EntryId;
use super::super::message::Message;
use super::chunk::Cell;

/// Ends with its chunk, or at a message that is gone.
pub(in crate::queue) struct Stretch<'a, C> {
    cells: &'a mut [Cell<C>],
    /// The cell that is next.
    pub(super) at: usize,
    pub(super) taken: u16,
    /// Those of the taken ones that their publishers wanted kept.
    pub(super) taken_persistent: Amount,
}

impl<'a, C> Stretch<'a, C> {
    #[inline(always)]
    pub(super) fn new(cells: &'a mut [Cell<C>]) -> Self {
        Self {
            cells,
            at: 0,
            taken: 0,
            taken_persistent: Amount::default(),
        }
    }

    /// The message that is next.
    #[inline(always)]
    pub(in crate::queue) fn peek(&mut self) -> Option<(EntryId, &mut Message<C>)> {
        let cell = self.cells.get_mut(self.at)?;
        Some((cell.id, cell.message.as_mut()?))
    }

    /// It stays in the table.
    #[inline(always)]
    pub(in crate::queue) fn pass(&mut self) {
        self.at += 1;
    }

    /// It leaves the table.
    #[inline(always)]
    pub(in crate::queue) fn take(&mut self) -> Option<(EntryId, Message<C>)> {
        let cell = self.cells.get_mut(self.at)?;
        let message = cell.message.take()?;
        self.at += 1;
        self.taken += 1;
        if message.persistent {
            self.taken_persistent.add(message.bytes);
        }
        Some((cell.id, message))
    }
}
