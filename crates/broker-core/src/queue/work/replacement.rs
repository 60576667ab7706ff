//! Deduplication with `keep: last` or `update`: a new message replaces the older ones with its key.
//!
//! Those that wait are removed. One that a consumer holds becomes *outdated*, and is removed if it is
//! requeued. With `update`, the new message takes the place of the oldest that it removes. Followers do
//! not know what consumers hold, so the leader logs both as [`WorkNote`]s.

use super::notes::WorkNote;
use super::records::UndecidedKey;
use crate::queue::effect::Effects;
use crate::queue::entry::EntryId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::removal::RemovalReason;
use crate::queue::requeued::Rank;
use crate::queue::table::TablePosition;
use crate::time::Timestamp;
use crate::work_queue::DeduplicationKeep;

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the messages that an arriving one replaces, in any state and oldest first.
    fn earlier_values(&self, arrival: &UndecidedKey) -> Vec<TablePosition> {
        match self.keys() {
            Some(keys) if keys.settings.keep != DeduplicationKeep::First && !arrival.is_moved => {
                keys.holders_of(arrival.key).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the messages that an arriving one removes.
    pub(in crate::queue) fn replaced_by(&self, arrival: &UndecidedKey) -> Vec<TablePosition> {
        let mut places = self.earlier_values(arrival);
        places.retain(|place| self.is_waiting(*place));
        places
    }

    /// Replaces the messages that precede the accepted message `id`.
    pub(in crate::queue) fn replace_older(
        &mut self,
        id: EntryId,
        arrival: &UndecidedKey,
        out: &mut Effects<C>,
    ) {
        let keep = self.keys().map(|keys| keys.settings.keep);
        for place in self.earlier_values(arrival) {
            let Some(older) = self.table.id_at(place).filter(|older| *older < id) else {
                break;
            };
            if self.is_waiting(place) {
                if keep == Some(DeduplicationKeep::Update) {
                    self.add_note(WorkNote::InPlaceOf { id, older });
                }
                self.remove_at(place, RemovalReason::Replaced, out);
            } else if !self.is_outdated(place) {
                self.add_note(WorkNote::Outdated { id: older });
            }
        }
    }

    /// Gives a message the place of an older one, which may have left.
    pub(in crate::queue) fn take_place_of(&mut self, place: TablePosition, older: EntryId) {
        let live = self.table.look_up(older);
        let next = live.or_else(|| Some(self.table.ids_from(older).next()?.1));
        let (before, origin) = match live.and_then(|own| self.rank_of(own)) {
            Some(rank) => (rank.before, rank.origin),
            None => (next.unwrap_or(place), older),
        };
        let due = Timestamp(0);
        self.assign_rank(
            place,
            Rank {
                due,
                before,
                origin,
            },
        );
    }

    pub(in crate::queue) fn mark_outdated(&mut self, place: TablePosition) {
        let is_waiting = self.is_waiting(place);
        let work = self.work.get_or_insert_default();
        work.outdated.insert(place);
        work.has_waiting_outdated |= is_waiting;
    }

    pub(in crate::queue) fn is_outdated(&self, place: TablePosition) -> bool {
        self.work
            .as_ref()
            .is_some_and(|work| work.outdated.contains(&place))
    }

    /// Removes the outdated messages whose deliveries have ended without a requeue, as in a crash.
    pub(in crate::queue) fn remove_waiting_outdated(&mut self, out: &mut Effects<C>) {
        let Some(work) = &mut self.work else { return };
        if !std::mem::take(&mut work.has_waiting_outdated) {
            return;
        }
        let outdated = work.outdated.clone();
        for place in outdated {
            if self.is_waiting(place) {
                self.remove_at(place, RemovalReason::Replaced, out);
            }
        }
    }
}
