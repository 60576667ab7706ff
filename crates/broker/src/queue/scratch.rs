//! The lists that a queue fills and empties while it holds its lock.
//!
//! The queue borrows them from the current thread. A queue that was busy once thus keeps no
//! capacity for them, and thousands of queues share lists that stay in the CPU cache.

use std::cell::Cell;

use broker_core::queue::{Effects, EntryId};

use crate::format::message_ref::MessageRef;

/// The capacity that a thread keeps for each list: a few prefetch windows.
const KEPT_MAX: usize = 4_096;

#[derive(Default)]
struct Lists {
    effects: Effects<MessageRef>,
    removed: Vec<EntryId>,
}

thread_local! {
    static SPARE: Cell<Option<Box<Lists>>> = const { Cell::new(None) };
}

/// The lists that a queue has currently borrowed, if any.
#[derive(Default)]
pub(super) struct ScratchLists(Option<Box<Lists>>);

impl ScratchLists {
    /// Returns the list of effects that wait to be executed.
    #[inline]
    pub(super) fn effects(&mut self) -> &mut Effects<MessageRef> {
        &mut self.lists().effects
    }

    /// Returns the list of logged messages whose removal has not been passed to the log yet.
    #[inline]
    pub(super) fn removed(&mut self) -> &mut Vec<EntryId> {
        &mut self.lists().removed
    }

    /// Returns the lists to the thread, if they are empty.
    pub(super) fn release(&mut self) {
        let is_done = |lists: &mut Box<Lists>| lists.effects.is_empty() && lists.removed.is_empty();
        if let Some(mut lists) = self.0.take_if(is_done) {
            lists.effects.shrink_to(KEPT_MAX);
            lists.removed.shrink_to(KEPT_MAX);
            SPARE.set(Some(lists));
        }
    }

    #[inline]
    fn lists(&mut self) -> &mut Lists {
        self.0.get_or_insert_with(borrow)
    }
}

#[inline(never)]
fn borrow() -> Box<Lists> {
    SPARE.take().unwrap_or_default()
}
