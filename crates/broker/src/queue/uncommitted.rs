//! What the leader of a replicated queue is ahead of its group: ends, and the mark up to which messages may have been
//! handed out.
//!
//! The next leader says `redelivered` of what lies before the last mark that was committed. So a backlog is handed out
//! only that far, and the mark is kept a little ahead of it. A message that meets a waiting consumer is not held up: its
//! mark is there as a rule, else it leaves with it.

use std::sync::Arc;

use broker_core::queue::EntryId;

use super::{After, Lane, Queue, QueueState};
use crate::apply::{first_id_after, index_of};
use crate::groups::Ended;
use crate::ledger::{MARK_AHEAD, MARK_REST};
use crate::node::Node;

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
    is_waived: bool,
}

impl QueueState {
    /// The first message that waits for a mark.
    pub(super) fn unmarked(&self) -> EntryId {
        match self.uncommitted.as_deref() {
            Some(Uncommitted {
                is_waived: true, ..
            }) => EntryId(u64::MAX),
            own => EntryId(first_id_after(own.map_or(0, |own| own.allowed_index))),
        }
    }

    /// While messages arrive that have none before them.
    pub(super) fn waive_mark(&mut self, is_waived: bool) {
        self.uncommitted.get_or_insert_default().is_waived = is_waived;
    }
}

impl Queue {
    /// This message is handed out, or waits to be: asks for the next mark, if that is due.
    pub(super) fn mark_ahead(&self, node: &Node, state: &mut QueueState, entry: EntryId) {
        let own = state.uncommitted.get_or_insert_default();
        let (Lane::Group(group), true) = (self.lane, index_of(entry) + MARK_REST > own.asked_index)
        else {
            return;
        };
        if !node.leads(self.lane) {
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
        node.groups.handed_out(group, self.id, own.asked_index);
        node.groups.hurry(group);
    }

    /// Somebody is about to take messages. Answers whether the first of them has no mark yet; then that is asked for.
    pub(super) fn mark_head(&self, node: &Node, group: u32) -> bool {
        let next = node
            .groups
            .status(group)
            .map_or(0, |status| first_id_after(status.last_index));
        let mut state = self.state.lock();
        let head = state
            .machine
            .live_from(EntryId(0))
            .next()
            .map_or(EntryId(next), |entry| entry.id);
        self.mark_ahead(node, &mut state, head);
        head >= state.unmarked()
    }

    /// A mark is committed.
    pub(crate) fn marked(self: &Arc<Self>, node: &Node, up_to_index: u64) {
        self.with_state(|state| {
            state.ledger.mark(up_to_index);
            let own = state.uncommitted.get_or_insert_default();
            own.allowed_index = own.allowed_index.max(up_to_index);
        });
        let mut after = After::default();
        self.act(node, &mut after, |_, _, _| {});
        node.carry_out(self, after);
    }
}
