//! A cursor over adjacent messages in the table. Messages are mostly delivered and acked in order,
//! so one lookup can serve many of them.
//!
//! The cursor only counts what it removes. The table updates its own state when the cursor is done.

use super::super::counts::Amount;
use super::super::entry::EntryId;
use super::super::message::Message;
use super::chunk::Cell;

/// A cursor that ends at the end of its chunk, or at the first message that has been removed.
pub(in crate::queue) struct RangeCursor<'a, C> {
    cells: &'a mut [Cell<C>],
    /// The index of the next cell.
    pub(super) at: usize,
    pub(super) taken: u16,
    /// Totals of the removed messages that were persistent.
    pub(super) taken_persistent: Amount,
}

impl<'a, C> RangeCursor<'a, C> {
    #[inline(always)]
    pub(super) fn new(cells: &'a mut [Cell<C>]) -> Self {
        Self {
            cells,
            at: 0,
            taken: 0,
            taken_persistent: Amount::default(),
        }
    }

    /// Returns the next message without advancing.
    #[inline(always)]
    pub(in crate::queue) fn peek(&mut self) -> Option<(EntryId, &mut Message<C>)> {
        let cell = self.cells.get_mut(self.at)?;
        Some((cell.id, cell.message.as_mut()?))
    }

    /// Advances past the next message, which stays in the table.
    #[inline(always)]
    pub(in crate::queue) fn advance(&mut self) {
        self.at += 1;
    }

    /// Removes the next message from the table and advances.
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
