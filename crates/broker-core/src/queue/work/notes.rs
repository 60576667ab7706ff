//! What a leader logs about its work queue state because a replay could not derive it.
//!
//! A cluster logs settings apart from messages, so a replay reads old messages under the present
//! settings. The notes that a feature begins take those keys away again.

use super::groups::BACKLOG_KEY;
use super::records::WorkRecord;
use crate::queue::entry::EntryId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;

/// A fact that is logged with a leader's decisions about keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum WorkNote {
    /// The message `id` was replaced while a consumer held it.
    Outdated { id: EntryId },
    /// The message `id` takes the place of the message `older`.
    InPlaceOf { id: EntryId, older: EntryId },
    /// The messages up to `id` precede the source of deduplication keys, and have no key.
    KeysBeginAfter { id: EntryId },
    /// The messages up to `id` precede the source of groups, and form the backlog's group.
    GroupsBeginAfter { id: EntryId },
}

impl WorkNote {
    /// Returns the newest message that the note is about.
    pub fn id(&self) -> EntryId {
        match *self {
            Self::Outdated { id }
            | Self::InPlaceOf { id, .. }
            | Self::KeysBeginAfter { id }
            | Self::GroupsBeginAfter { id } => id,
        }
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Applies a note about one message, and keeps it for the log if that message is durable.
    pub(in crate::queue) fn add_note(&mut self, note: WorkNote) {
        self.apply_note(note);
        let place = self.table.look_up(note.id());
        if place.is_some_and(|place| self.is_durable(place)) {
            self.work.get_or_insert_default().notes.push(note);
        }
    }

    pub(in crate::queue) fn apply_note(&mut self, note: WorkNote) {
        match note {
            WorkNote::KeysBeginAfter { id } => self.forget_keys_up_to(id),
            WorkNote::GroupsBeginAfter { id } => self.group_as_backlog(id),
            WorkNote::Outdated { id } => self.restore_record(WorkRecord::Outdated { id }),
            WorkNote::InPlaceOf { id, older } => {
                self.restore_record(WorkRecord::InPlaceOf { id, older })
            }
        }
    }

    fn forget_keys_up_to(&mut self, last: EntryId) {
        let places = self.positions_up_to(last);
        let Some(keys) = self.keys_mut() else { return };
        for place in places {
            keys.take(place);
        }
        keys.undecided.retain(|id, _| *id > last);
        keys.absent.retain(|id, _| *id > last);
        keys.forget_up_to(last);
    }

    fn group_as_backlog(&mut self, last: EntryId) {
        for place in self.positions_up_to(last) {
            self.assign_group(place, BACKLOG_KEY);
        }
        if let Some(work) = &mut self.work {
            work.saved = None;
        }
    }

    fn positions_up_to(&self, last: EntryId) -> Vec<TablePosition> {
        let all = self.table.ids_from(EntryId(0));
        all.take_while(|(id, _)| *id <= last)
            .map(|(_, place)| place)
            .collect()
    }
}
