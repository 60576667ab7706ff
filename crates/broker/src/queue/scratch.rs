//! The lists that a queue fills and empties while it holds its lock.
//!
//! The queue borrows them from the current thread. A queue that was busy once thus keeps no
//! capacity for them, and thousands of queues share lists that stay in the CPU cache.

use std::cell::Cell;

use broker_core::queue::{Effects, EntryId};

use crate::format::message_ref::Content;

/// The capacity that a thread keeps for each list: a few prefetch windows.
const KEPT_MAX: usize = 4_096;

#[derive(Default)]
struct Lists {
    effects: Effects<Content>,
    gone: Vec<EntryId>,
}

thread_local! {
    static SPARE: Cell<Option<Box<Lists>>> = const { Cell::new(None) };
}

/// The lists that a queue has currently borrowed, if any.
#[derive(Default)]
pub(super) struct Scratch(Option<Box<Lists>>);

impl Scratch {
    /// Returns the list of effects that wait to be executed.
    #[inline]
    pub(super) fn effects(&mut self) -> &mut Effects<Content> {
        &mut self.lists().effects
    }

    /// Returns the list of logged messages whose removal has not been passed to the log yet.
    #[inline]
    pub(super) fn gone(&mut self) -> &mut Vec<EntryId> {
        &mut self.lists().gone
    }

    /// Returns the lists to the thread, if they are empty.
    pub(super) fn give_back(&mut self) {
        let is_done = |lists: &mut Box<Lists>| lists.effects.is_empty() && lists.gone.is_empty();
        if let Some(mut lists) = self.0.take_if(is_done) {
            lists.effects.shrink_to(KEPT_MAX);
            lists.gone.shrink_to(KEPT_MAX);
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
