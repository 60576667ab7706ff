//! The lists that a queue fills and empties within one hold of its lock. They are lent by the thread that does the work:
//! a queue that was busy once keeps no room for that, and thousands of queues share lists that are in the cache.
//!
//! Knows nothing of what is in them.

use std::cell::Cell;

use broker_core::queue::{Effects, EntryId};

use crate::format::message_ref::Content;

/// Items that a thread keeps room for in each list: a few prefetch windows.
const KEPT_MAX: usize = 4_096;

#[derive(Default)]
struct Lists {
    effects: Effects<Content>,
    gone: Vec<EntryId>,
}

thread_local! {
    static SPARE: Cell<Option<Box<Lists>>> = const { Cell::new(None) };
}

/// A queue's lists, while it has any.
#[derive(Default)]
pub(super) struct Scratch(Option<Box<Lists>>);

impl Scratch {
    /// What the machine wants done.
    #[inline]
    pub(super) fn effects(&mut self) -> &mut Effects<Content> {
        &mut self.lists().effects
    }

    /// Logged messages that have left and that the log has not heard of yet.
    #[inline]
    pub(super) fn gone(&mut self) -> &mut Vec<EntryId> {
        &mut self.lists().gone
    }

    /// The thread gets the lists back, if all in them is done.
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
