//! What the leader of a replicated queue is ahead of its group: ends, and the mark up to which messages may have been
//! handed out.
//!
//! The next leader says `redelivered` of what lies before the last mark that was committed. So a backlog is handed out
//! only that far, and the mark is kept a little ahead of it. A mark also reaches to the first message behind it, however
//! late that comes, and a little further: a message that meets a waiting consumer after a quiet time is not held up.

use std::sync::Arc;

use broker_core::queue::{EntryId, QueueMachine};

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::format::checkpoint::{MARK_AHEAD, MARK_REST};
use crate::format::ids::{first_id_after, index_of};
use crate::format::message_ref::Content;
use crate::log::Ended;

/// Messages that a mark is ahead at least, however far apart they lie in the log: so many leave for each commit.
const MARK_AHEAD_MESSAGES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Uncommitted {
    /// Until the group is told, at the end of the turn.
    pub(super) ended: Ended,
    /// The last mark that was staged under this leadership.
    asked_index: u64,
    /// The last one that is committed.
    allowed_index: u64,
    /// How far that one reaches, once there is a message behind it.
    reach_index: u64,
    /// Whether what earlier leaders may have handed out is known as such.
    has_taken_over: bool,
}

impl QueueState {
    /// The first message that waits for a mark.
    pub(super) fn unmarked(&mut self) -> EntryId {
        let Some(own) = self.uncommitted.as_deref_mut() else {
            return EntryId(first_id_after(0));
        };
        // Found once: what ends here afterwards may live on for the next leader.
        if own.reach_index <= own.allowed_index {
            own.reach_index = reach_of(own.allowed_index, &self.machine);
        }
        EntryId(first_id_after(own.reach_index))
    }

    /// This node leads: what an earlier leader may have handed out is redelivered.
    pub(super) fn take_over(&mut self) {
        self.return_up_to(reach_of(self.ledger.handed_out_index(), &self.machine));
        self.uncommitted.get_or_insert_default().has_taken_over = true;
    }

    /// The same before anything leaves: when a roll call ends, clients may be faster than its word to each queue.
    #[inline]
    pub(super) fn take_over_once(&mut self) {
        let own = self.uncommitted.as_deref();
        if !own.is_some_and(|own| own.has_taken_over) {
            self.take_over();
        }
    }
}

/// The last log index whose messages may be handed out under a committed mark. A later leader finds no less: its first
/// message behind the mark is the same, or a later one.
fn reach_of(mark_index: u64, machine: &QueueMachine<Content>) -> u64 {
    if mark_index == 0 {
        return 0;
    }
    let mut behind = machine.live_from(EntryId(first_id_after(mark_index)));
    behind
        .next()
        .map_or(mark_index, |first| index_of(first.id) + MARK_REST)
}

impl Queue {
    /// This message is handed out, or waits to be: asks for the next mark, if that is due.
    pub(super) fn mark_ahead(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        entry: EntryId,
    ) {
        let own = state.uncommitted.get_or_insert_default();
        let (Some(group), true) = (
            self.lane.group(),
            index_of(entry) + MARK_REST > own.asked_index,
        ) else {
            return;
        };
        if !context.leads(self.lane) {
            // It would count as asked for under the next leadership.
            return;
        }
        let ahead = state
            .machine
            .live_from(entry)
            .take(MARK_AHEAD_MESSAGES)
            .last();
        own.asked_index = index_of(ahead.map_or(entry, |last| last.id)) + MARK_AHEAD;
        state.ledger.mark(own.asked_index);
        context.groups.handed_out(group, self.id, own.asked_index);
        context.groups.hurry(group);
    }

    /// Somebody is about to take messages. Answers whether the first of them has no mark yet; then that is asked for.
    pub(super) fn mark_head(&self, context: &QueueContext, group: u32) -> bool {
        let next = context
            .groups
            .status(group)
            .map_or(0, |status| first_id_after(status.last_index));
        let mut state = self.state.lock();
        let head = state.machine.next_ready().unwrap_or(EntryId(next));
        self.mark_ahead(context, &mut state, head);
        head >= state.unmarked()
    }

    /// A mark is committed.
    pub(crate) fn marked(
        self: &Arc<Self>,
        context: &QueueContext,
        up_to_index: u64,
        after: &mut After,
    ) {
        self.with_state(|state| {
            state.ledger.mark(up_to_index);
            let own = state.uncommitted.get_or_insert_default();
            own.allowed_index = own.allowed_index.max(up_to_index);
        });
        self.act(context, after, |_, _, _| {});
    }
}
