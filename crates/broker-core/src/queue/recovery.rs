//! State changes that apply no rules, for recovery, followers and storage, and read access to live
//! messages.
//!
//! Only the leader runs the queue rules. A follower restores, removes and returns messages as the
//! log says. When it becomes the leader, it therefore has the messages in the right order, and none
//! of them is unacked. `restore_unacked` then reassigns the deliveries that channels still hold.

use std::borrow::Cow;

use super::absent::ABSENT;
use super::entry::{ChannelId, ConsumerId, Entry, EntryId, EntryState, EntryView};
use super::handle::ContentHandle;
use super::machine::{QueueMachine, take_history};
use super::message::{Message, State};
use super::table::TablePosition;
use crate::dead_letter::DeathReason;
use crate::time::Timestamp;

impl<C: ContentHandle> QueueMachine<C> {
    /// Adds a message unchanged, without applying length limits or the queue's TTL. Ids must
    /// increase: returns false, and adds nothing, if this one does not.
    pub fn restore(&mut self, entry: Entry<C>) -> bool {
        if !self.table.accepts_id(entry.id) {
            return false;
        }
        let level = self.rules.level(entry.priority);
        let expires_at = entry.expires_at;
        let (row, message) = entry.into_run();
        self.insert(&row, message, level, expires_at);
        true
    }

    /// Like `restore`, for consecutive ready messages that were never delivered and whose handles
    /// are packed. None of them expires, and all have the given priority and persistence. The ids
    /// must increase, and the first must be greater than `last_id`.
    pub fn restore_packed(
        &mut self,
        priority: Option<u8>,
        persistent: bool,
        mut messages: impl ExactSizeIterator<Item = (EntryId, super::PackedHandle, u32)>,
    ) {
        let level = self.rules.level(priority);
        loop {
            if let Some((first, amount)) =
                self.table
                    .push_packed_chunk(level, persistent, &mut messages)
            {
                self.ready.push_run(level, first, amount.messages);
                self.amounts.ready.add_all(amount);
                self.entered += amount.messages;
                self.on_inserted(first, amount.messages);
            } else if let Some((id, rest, bytes)) = messages.next() {
                let mut entry = Entry::new(id, C::unpack(rest), bytes);
                entry.persistent = persistent;
                let (row, message) = entry.into_run();
                self.insert(&row, message, level, None);
            } else {
                return;
            }
        }
    }

    /// Returns the greatest id that the queue has seen.
    pub fn last_id(&self) -> Option<EntryId> {
        self.table.last_id()
    }

    /// Removes messages in any state and appends their content to `gone`. Unknown ids are skipped.
    pub fn remove_entries(&mut self, ids: &[EntryId], gone: &mut Vec<C>) {
        gone.extend(ids.iter().filter_map(|id| self.remove_entry(*id)));
    }

    /// Removes a message in any state, and returns its content.
    pub fn remove_entry(&mut self, id: EntryId) -> Option<C> {
        self.remember_absent(id);
        let place = self.table.find(id)?;
        let lease = self.slot_of(place);
        self.unlink(place);
        if self.work.is_some() {
            self.on_removed(place, self.durable_id(place));
        }
        take_history(&mut self.histories, place);
        let removed = self.table.remove(place);
        self.entered -= u64::from(removed.is_some());
        if let Some(at) = lease {
            self.refresh_slot(at);
            self.compact_unacked();
        }
        removed.map(|(_, message)| message.content)
    }

    /// Keeps in [`Self::entered`] so many messages that `remove_entries` has removed, because the
    /// driver counts their removal.
    pub fn count_as_removed(&mut self, messages: u64) {
        self.entered += messages;
    }

    /// Replays a return: sets the message's counts and makes it ready, or delays it until `until`.
    /// Returns whether the message exists.
    pub fn restore_returned(
        &mut self,
        id: EntryId,
        delivery_count: u32,
        acquired_count: u32,
        until: Option<Timestamp>,
    ) -> bool {
        let Some(place) = self.table.find(id) else {
            return false;
        };
        // The log may contain several returns of one message, without the deliveries between them.
        // The message keeps its position among the returned ones.
        if until.is_none()
            && let Some(message) = self.table.get_mut(place)
            && message.state == State::Returned
        {
            message.delivery_count = delivery_count;
            message.acquired_count = acquired_count;
            return true;
        }
        self.unlink_and_update(place, |message| {
            message.delivery_count = delivery_count;
            message.acquired_count = acquired_count;
        });
        match until {
            Some(due) => self.mark_delayed(place, due),
            None => self.mark_ready(place),
        }
        true
    }

    /// Moves a returned message behind the other returned ones.
    pub fn move_behind_returned(&mut self, id: EntryId) {
        if let Some(place) = self.table.find(id) {
            self.move_behind_returned_at(place);
        }
    }

    pub(super) fn move_behind_returned_at(&mut self, place: TablePosition) {
        if self.table.state_at(place) == Some(State::Returned) {
            self.unlink(place);
            self.mark_ready(place);
        }
    }

    /// Marks a message that may or may not have been delivered before. It counts as acquired at
    /// least once but keeps its position, so that a restart does not reorder messages that were
    /// never delivered.
    pub fn mark_maybe_delivered(&mut self, id: EntryId) {
        if let Some(place) = self.table.find(id) {
            self.table.mark_acquired(place);
        }
    }

    /// Restores a message as a pending dead letter. The next dispatch publishes it again. Returns
    /// whether the message exists.
    pub fn restore_dead_letter(
        &mut self,
        id: EntryId,
        reason: DeathReason,
        delivery_count: u32,
        acquired_count: u32,
    ) -> bool {
        let Some(place) = self.table.find(id) else {
            return false;
        };
        self.unlink_and_update(place, |message| {
            message.delivery_count = delivery_count;
            message.acquired_count = acquired_count;
        });
        if self.has_dead_letter_exchange() && !self.rules.way_of_death(reason).is_kept() {
            self.mark_unread(place, reason);
        } else {
            self.mark_dead(place, reason);
        }
        true
    }

    /// Returns a consumer's unacked messages in delivery order, or `None` if there is no such
    /// consumer.
    pub fn unacked_of(&self, consumer: ConsumerId) -> Option<Vec<EntryId>> {
        let lease = self.slots.find(consumer)?;
        let places = self.unacked_positions(lease).into_iter();
        Some(places.filter_map(|place| self.table.id_at(place)).collect())
    }

    /// Makes ready messages unacked again, for a channel that held them before this member became
    /// the leader. Returns how many were ready and have been reassigned.
    pub fn restore_unacked(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        consumer: Option<ConsumerId>,
        ids: &[EntryId],
    ) -> u32 {
        let lease = match consumer.and_then(|consumer| self.slots.find(consumer)) {
            Some(at) => at,
            None => match self.fetch_slot(channel) {
                Ok(at) => at,
                Err(_) => return 0,
            },
        };
        let mut held = 0;
        for id in ids {
            let Some(place) = self.table.find(*id) else {
                continue;
            };
            // The end of a delay is not logged, so a delayed message that is due counts as ready.
            // Neither is the end of a schedule, which the earlier leader's clock decided.
            if self.is_ready_or_scheduled(place)
                || self.due_of(*id).is_some_and(|due| due <= now)
                || channel != ABSENT && self.is_held_for_absent(place)
            {
                self.unlink_and_update(place, |_| {});
                self.mark_unacked(place, lease, now);
                held += 1;
            }
        }
        if held > 0 {
            self.restore_active(lease);
        }
        self.slots.remove_if_idle(lease);
        held
    }

    fn is_ready_or_scheduled(&self, place: TablePosition) -> bool {
        let state = self.table.get(place).map(|message| message.state);
        matches!(
            state,
            Some(State::Ready | State::Requeued | State::Returned | State::Scheduled)
        )
    }

    fn unlink_and_update(&mut self, place: TablePosition, change: impl FnOnce(&mut Message<C>)) {
        let lease = self.slot_of(place);
        self.unlink(place);
        if let Some(message) = self.table.get_mut(place) {
            change(message);
        }
        if let Some(at) = lease {
            self.refresh_slot(at);
        }
    }

    /// Returns whether a message is ready again after a delivery by this queue.
    pub fn is_requeued(&self, id: EntryId) -> bool {
        let message = self.table.look_up(id).and_then(|at| self.table.get(at));
        message.is_some_and(|message| matches!(message.state, State::Requeued | State::Returned))
    }

    /// Returns a view of a live message.
    pub fn entry(&self, id: EntryId) -> Option<EntryView<'_, C>> {
        let place = self.table.look_up(id)?;
        Some(self.view(id, self.table.get(place)?))
    }

    /// Replaces the handle of a message that storage has moved, and returns the old handle. Returns
    /// `None` if the message is no longer in the queue.
    pub fn replace_content(&mut self, id: EntryId, content: C) -> Option<C> {
        let cell_index = self.table.locate_id(id)?;
        self.table.replace_content(cell_index, content)
    }

    /// Returns the live messages with this id or a greater one, in id order. A checkpoint uses this
    /// to read the queue in slices.
    pub fn live_from(&self, id: EntryId) -> impl Iterator<Item = EntryView<'_, C>> {
        self.table
            .iter_from(id)
            .map(|(id, message)| self.view(id, message))
    }

    fn due_of(&self, id: EntryId) -> Option<Timestamp> {
        self.delayed.as_ref()?.due_of(self.table.look_up(id)?)
    }

    fn view<'a>(&self, id: EntryId, message: Cow<'a, Message<C>>) -> EntryView<'a, C> {
        let state = match message.state {
            State::Ready | State::Requeued | State::Returned => EntryState::Ready,
            State::Delayed => EntryState::Delayed {
                until: self.due_of(id).unwrap_or_default(),
            },
            State::Scheduled => {
                let place = self.table.look_up(id).zip(self.work.as_ref());
                let until = place.and_then(|(place, work)| work.scheduled.due_of(place));
                EntryState::Scheduled {
                    until: self.due_at(until.unwrap_or_default()),
                }
            }
            State::Dead(reason) => EntryState::DeadLettering { reason },
            State::Unacked(hold) => {
                let hold = self.unacked_slab.get(hold);
                let lease = self.slots.get(hold.slot);
                EntryState::Unacked {
                    channel: lease.channel,
                    consumer: lease.consumer,
                    since: hold.since,
                }
            }
        };
        EntryView {
            id,
            bytes: message.bytes,
            priority: message.level,
            persistent: message.persistent,
            expires_at: message.expires_at(),
            delivery_count: message.delivery_count,
            acquired_count: message.acquired_count,
            state,
            content: match message {
                Cow::Borrowed(message) => Cow::Borrowed(&message.content),
                Cow::Owned(message) => Cow::Owned(message.content),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::ConsumerTag;
    use crate::queue::{Consumer, DispatchBudget, Effect};
    use crate::settings::{QueueKind, QueueSettings};

    /// Covers tables that already hold messages, and later changes to the restored ones.
    #[test]
    fn waiting_messages_come_back_together_as_they_would_one_by_one() {
        let restored = |together: bool, before: u64, count: u64| {
            let kind = QueueKind::Quorum;
            let mut machine = QueueMachine::new(kind, &QueueSettings::default(), Timestamp(1));
            for id in 1..=before {
                assert!(machine.restore(Entry::new(EntryId(id), id, 1)));
            }
            let ids = (0..count as usize).map(|number| before + 2 * number as u64 + 1);
            if together {
                let messages = ids.map(|id| (EntryId(id), id.pack().unwrap(), id as u32));
                machine.restore_packed(None, true, messages);
            } else {
                for id in ids {
                    let mut entry = Entry::new(EntryId(id), id, id as u32);
                    entry.persistent = true;
                    assert!(machine.restore(entry));
                }
            }
            let counts = machine.counts();
            let mut gone = Vec::new();
            let forgotten: Vec<_> = (before + 3..before + 200).map(EntryId).collect();
            machine.remove_entries(&forgotten, &mut gone);
            let last = machine.last_id();
            assert!(machine.restore(Entry::new(EntryId(10_000), 0, 7)));
            let left: Vec<_> = machine.live_from(EntryId(0)).collect();
            format!(
                "{counts:?} {gone:?} {last:?} {left:?} {:?}",
                machine.counts()
            )
        };
        for before in [0, 1, 127, 128, 130] {
            for count in [0, 1, 127, 128, 129, 600] {
                let (together, alone) = (true, false);
                let compared = restored(together, before, count);
                assert_eq!(
                    compared,
                    restored(alone, before, count),
                    "{before}, {count}"
                );
            }
        }
    }

    /// The log records every return, but not the deliveries between them.
    #[test]
    fn messages_that_the_log_returned_several_times_are_delivered_once_and_in_order() {
        let now = Timestamp(1);
        let mut machine = QueueMachine::new(QueueKind::Quorum, &QueueSettings::default(), now);
        for id in 1..=60 {
            assert!(machine.restore(Entry::new(EntryId(id), id, 1)));
        }
        for count in 1..=4 {
            for id in 2..=60 {
                assert!(machine.restore_returned(EntryId(id), count, count, None));
            }
        }
        let mut gone = Vec::new();
        let forgotten: Vec<EntryId> = (2..=30).map(EntryId).collect();
        machine.remove_entries(&forgotten, &mut gone);
        assert_eq!(gone.len(), 29);
        let consumer = Consumer::new(ConsumerId(1), ChannelId(1), ConsumerTag::new("c"));
        let mut effects = Vec::new();
        machine
            .add_consumer(now, consumer, &mut effects)
            .expect("room for a consumer");
        let mut budget = DispatchBudget {
            messages: 1_000,
            bytes: 1_000_000,
        };
        machine.dispatch(now, &mut budget, &mut effects);
        let delivered: Vec<u64> = effects
            .iter()
            .filter_map(|effect| match effect {
                Effect::Deliver(delivery) => Some(delivery.entry.0),
                _ => None,
            })
            .collect();
        let expected: Vec<u64> = (31..=60).chain([1]).collect();
        assert_eq!(delivered, expected);
    }
}
