//! What a leader logs about its work queue state because a replay could not derive it.

use super::entry::EntryId;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::work_records::WorkRecord;

/// A fact that is logged with a leader's decisions about keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum WorkNote {
    /// The message `id` was replaced while a consumer held it.
    Outdated { id: EntryId },
    /// The message `id` takes the place of the message `older`.
    InPlaceOf { id: EntryId, older: EntryId },
}

impl WorkNote {
    /// Returns the newest message that the note is about.
    pub fn id(&self) -> EntryId {
        match *self {
            Self::Outdated { id } | Self::InPlaceOf { id, .. } => id,
        }
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Applies a note about one message, and keeps it for the log if that message is durable.
    pub(super) fn add_note(&mut self, note: WorkNote) {
        self.apply_note(note);
        let place = self.table.look_up(note.id());
        if place.is_some_and(|place| self.is_durable(place)) {
            self.work.get_or_insert_default().notes.push(note);
        }
    }

    pub(super) fn apply_note(&mut self, note: WorkNote) {
        match note {
            WorkNote::Outdated { id } => self.restore_record(WorkRecord::Outdated { id }),
            WorkNote::InPlaceOf { id, older } => {
                self.restore_record(WorkRecord::InPlaceOf { id, older })
            }
        }
    }
}
