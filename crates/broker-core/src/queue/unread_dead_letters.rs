//! Dead letters that wait until the driver has read them from disk.
//!
//! [`Effect::DeadLetter`] is emitted for a message on disk only by `decide_dead_letter`. Until then the
//! message is a pending dead letter, even if the rules keep none, and later ones wait behind it.

use super::WORK_PER_CALL_MAX;
use super::effect::{Effect, Effects};
use super::entry::EntryId;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::message::State;
use super::table::TablePosition;
use crate::dead_letter::DeathReason;

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the dead letter that the driver must read next. It then calls `decide_dead_letter`.
    #[inline]
    pub fn next_unread_dead_letter(&self) -> Option<(EntryId, C)> {
        let place = self.next_unread()?;
        Some((
            self.table.id_at(place)?,
            self.table.get(place)?.content.clone(),
        ))
    }

    /// Publishes the result of [`Self::next_unread_dead_letter`]. A replicated queue keeps an unreadable
    /// message, because its removal would also delete the intact copies of the other members.
    pub fn decide_dead_letter(&mut self, is_readable: bool, out: &mut Effects<C>) {
        let Some(place) = self.next_unread() else {
            return;
        };
        let state = self.table.get(place).map(|message| message.state);
        if self.next_kept_unread().is_none()
            && let Some(State::Dead(reason)) = state
        {
            if is_readable || !self.is_replicated {
                self.dead_letter_once(place, reason, out);
            } else {
                self.unlink(place);
                self.mark_dead(place, reason);
            }
        }
        self.send_dead_letters_after_read(Some(place), out);
    }

    #[inline]
    fn next_unread(&self) -> Option<TablePosition> {
        let dead = self.dead_letters.as_ref().filter(|_| !self.is_suspended)?;
        self.next_kept_unread().or(dead.unread.front().copied())
    }

    fn next_kept_unread(&self) -> Option<TablePosition> {
        let next = self
            .dead_letters
            .as_ref()?
            .next_to_send(self.dead_letters_in_flight_max());
        next.filter(|place| self.is_on_disk(*place))
    }

    /// Returns how many dead letters wait for a read or for their turn.
    pub fn unsent_dead_letters(&self) -> u64 {
        let dead = self.dead_letters.as_ref();
        dead.map_or(0, |dead| (dead.waiting.len() + dead.unread.len()) as u64)
    }

    /// Returns how many pending dead letters have been passed to the driver, and have no outcome yet.
    pub fn dead_letters_in_flight(&self) -> u64 {
        let dead = self.dead_letters.as_ref();
        dead.map_or(0, |dead| dead.in_flight_len() as u64)
    }

    /// Returns the dead letters that a purge leaves, because they only wait for a read.
    pub fn dead_letters_spared_by_purge(&self) -> impl Iterator<Item = EntryId> {
        let dead = self.dead_letters.as_deref();
        let kept = dead.filter(|_| self.kept_wait_only_for_read());
        let kept = kept.into_iter().flat_map(|dead| &dead.waiting);
        kept.chain(dead.into_iter().flat_map(|dead| &dead.unread))
            .filter_map(move |place| self.table.id_at(*place))
    }

    /// A purge must still clear what the queue holds for want of a place.
    fn kept_wait_only_for_read(&self) -> bool {
        !self.has_failed_dead_letters() && self.next_kept_unread().is_some()
    }

    pub(super) fn next_dead_letter_to_purge(&self) -> Option<TablePosition> {
        let dead = self.dead_letters.as_ref()?;
        match dead.waiting.front().copied() {
            None => dead.first_sent(),
            Some(_) if self.kept_wait_only_for_read() => dead.first_sent(),
            // It goes first. Without those that were sent, it would seem to wait only for its read.
            Some(next) if self.is_on_disk(next) => Some(next),
            Some(_) => dead.first(),
        }
    }

    /// Returns whether expiry and drop-head wait for the driver's reads. A pending dead letter takes far more memory
    /// than a message that waits on disk.
    #[inline]
    pub(super) fn awaits_reads(&self) -> bool {
        self.amounts.dead.messages >= u64::from(WORK_PER_CALL_MAX) && self.next_unread().is_some()
    }

    /// Dead-letters a message that the rules do not keep, as soon as it and all before it are read.
    pub(super) fn dead_letter_in_order(
        &mut self,
        place: TablePosition,
        reason: DeathReason,
        out: &mut Effects<C>,
    ) {
        if !self.has_unread_dead_letters() && !self.is_on_disk(place) {
            return self.dead_letter_once(place, reason, out);
        }
        self.unlink(place);
        self.mark_unread(place, reason);
        out.extend(self.table.id_at(place).map(Effect::ReadDeadLetter));
    }

    /// Returns whether any dead letter is pending only because it has not been read.
    pub(super) fn has_unread_dead_letters(&self) -> bool {
        self.dead_letters
            .as_ref()
            .is_some_and(|dead| !dead.unread.is_empty())
    }

    /// Makes an unlinked message such a dead letter.
    pub(super) fn mark_unread(&mut self, place: TablePosition, reason: DeathReason) {
        if let Some(message) = self.table.get_mut(place) {
            message.state = State::Dead(reason);
            self.amounts.dead.add(message.bytes);
            let dead = self.dead_letters.get_or_insert_default();
            if reason == DeathReason::DeliveryLimit {
                dead.exhausted.add(message.bytes);
            }
            dead.unread.push_back(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::{DispatchBudget, Entry, PackedHandle};
    use crate::settings::{QueueKind, QueueSettings};
    use crate::{ExchangeName, Timestamp};

    const NOW: Timestamp = Timestamp(100);

    #[derive(Clone, Debug)]
    struct OnDisk(bool);

    impl ContentHandle for OnDisk {
        fn pack(&self) -> Option<PackedHandle> {
            None
        }

        fn unpack(_: PackedHandle) -> Self {
            unreachable!("it is never packed")
        }

        fn disk_address(&self) -> Option<[u32; 3]> {
            self.0.then_some([0; 3])
        }
    }

    /// Returns a queue that keeps no dead letters. Its messages have expired, and every other is on disk.
    fn expired_backlog(messages: u64) -> QueueMachine<OnDisk> {
        let settings = QueueSettings {
            dead_letter_exchange: Some(ExchangeName::new("dead")),
            default_dead_letter_queue: false,
            ..QueueSettings::default()
        };
        let mut queue = QueueMachine::new(QueueKind::Classic, &settings, NOW);
        for id in 1..=messages {
            let mut entry = Entry::new(EntryId(id), OnDisk(id % 2 == 1), 10);
            entry.expires_at = Some(Timestamp(50));
            assert!(queue.restore(entry));
        }
        queue
    }

    fn read_all(queue: &mut QueueMachine<OnDisk>) -> Vec<u64> {
        let mut out = Vec::new();
        while queue.next_unread_dead_letter().is_some() {
            queue.decide_dead_letter(true, &mut out);
        }
        Vec::from_iter(out.iter().map(|effect| match effect {
            Effect::DeadLetter {
                id, kept: false, ..
            } => id.0,
            other => panic!("expected a dead letter, got {other:?}"),
        }))
    }

    #[test]
    fn a_mass_expiry_keeps_its_order_and_waits_for_the_reads() {
        let step = u64::from(WORK_PER_CALL_MAX);
        let mut queue = expired_backlog(2 * step);
        for first in [1, step + 1] {
            assert!(queue.next_deadline().is_some_and(|at| at <= NOW));
            let mut budget = DispatchBudget {
                messages: u32::MAX,
                bytes: u64::MAX,
            };
            queue.on_deadline(NOW, &mut Vec::new());
            queue.dispatch(NOW, &mut budget, &mut Vec::new());
            assert_eq!(queue.next_deadline(), None);
            assert_eq!(read_all(&mut queue), Vec::from_iter(first..first + step));
        }
    }

    #[test]
    fn a_purge_leaves_the_dead_letters_that_wait_for_a_read() {
        let mut queue = expired_backlog(2);
        queue.on_deadline(NOW, &mut Vec::new());
        assert!(queue.restore(Entry::new(EntryId(3), OnDisk(true), 10)));
        assert!(queue.dead_letters_spared_by_purge().eq([1, 2].map(EntryId)));
        assert_eq!(queue.purge(10, &mut Vec::new()), 1);
        assert_eq!(read_all(&mut queue), [1, 2]);
    }

    #[test]
    fn a_restored_dead_letter_is_published_although_the_queue_keeps_none() {
        let mut queue = expired_backlog(1);
        assert!(queue.restore_dead_letter(EntryId(1), DeathReason::Rejected, 0, 0));
        queue.enforce_rules(NOW, &mut Vec::new());
        assert_eq!(read_all(&mut queue), [1]);
    }
}
