//! The rules of deduplication.
//!
//! A key is *known* while a message that can still be delivered has it. If that message is processed,
//! the key is remembered until its window ends. With `keep: first` a message with a known key is
//! dropped. Otherwise it replaces the older ones (see `replacement`).
//!
//! # Why a failover neither repeats nor loses a message
//!
//! A message is in the log before the leader sees it, so a duplicate is logged like any other
//! message, after its original. Followers apply no rules. They keep every message that has a key as
//! *undecided*, until the log says what the leader did: it logs its [`KeyDecisions`] before the
//! removals that follow from them. A new leader decides the rest itself before it delivers anything,
//! but after the resync, when it knows which messages were delivered or settled. Any record of
//! decisions may be lost or overtaken by a later one, so each names the range of messages that it covers.
//!
//! The earlier leader may have refused an undecided message at a length limit, and its removal may
//! yet arrive. The publisher then sends the message again, and that copy must not be dropped. So an
//! undecided message that may have been refused gets no key. With `keep: last` or `update` it keeps its key, so
//! that a newer value replaces it, but it replaces nothing: its removal would then leave no value.
//! That does not apply if the resync shows that a consumer holds it or has acked it.

use super::key_index::KeyIndex;
use super::records::{KeyDecisions, UndecidedKey, WorkRecord};
use crate::queue::counts::Amount;
use crate::queue::effect::{Effect, Effects};
use crate::queue::entry::{EntryId, Expiry};
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::message::State;
use crate::queue::removal::RemovalReason;
use crate::queue::table::TablePosition;
use crate::time::Timestamp;
use crate::work_queue::{DeduplicationKeep, KeyHash};

/// An original is sought among this many of the newest messages with its key. Any number of expired
/// ones can wait behind a backlog.
const HOLDERS_EXAMINED_MAX: usize = 64;

impl<C: ContentHandle> QueueMachine<C> {
    pub(in crate::queue) fn keys(&self) -> Option<&KeyIndex> {
        self.work.as_ref()?.keys.as_ref()
    }

    pub(in crate::queue) fn keys_mut(&mut self) -> Option<&mut KeyIndex> {
        self.work.as_mut()?.keys.as_mut()
    }

    /// Returns whether some messages may still turn out to be duplicates. None is delivered then.
    pub fn has_undecided(&self) -> bool {
        self.keys().is_some_and(|keys| !keys.undecided.is_empty())
    }

    /// Returns the deduplication key of a live message.
    pub fn deduplication_key_of(&self, id: EntryId) -> Option<KeyHash> {
        let keys = self.keys()?;
        let held = keys.held_by(self.table.look_up(id)?).map(|held| held.key);
        held.or_else(|| keys.undecided.get(&id).map(|arrival| arrival.key))
    }

    /// Returns up to `count` live messages with this deduplication key, decided or not, from the id `from` on.
    pub fn messages_with_key(&self, key: KeyHash, from: EntryId, count: usize) -> Vec<EntryId> {
        let Some(keys) = self.keys() else {
            return Vec::new();
        };
        let holders = keys
            .holders_of(key)
            .filter_map(|place| self.table.id_at(place));
        let mut ids = Vec::from_iter(holders.filter(|id| *id >= from).take(count));
        let undecided = keys
            .undecided
            .range(from..)
            .filter(|(id, arrival)| arrival.key == key && self.table.look_up(**id).is_some());
        ids.extend(undecided.map(|(id, _)| *id).take(count));
        ids.sort_unstable();
        ids.truncate(count);
        ids
    }

    /// Returns whether a message must be dropped. `place` is its position if it is in the table.
    pub(in crate::queue) fn is_duplicate(
        &self,
        now: Timestamp,
        (id, place): (EntryId, Option<TablePosition>),
        arrival: &UndecidedKey,
        is_durable: bool,
    ) -> bool {
        // A checkpoint may be ahead of the log that is replayed onto it, and know later messages.
        let is_original = |holder: TablePosition| {
            place.is_none_or(|place| holder < place)
                && (!is_durable || self.is_durable(holder))
                && self.may_be_processed(now, holder)
        };
        self.keys().is_some_and(|keys| {
            let mut newest = keys
                .holders_of(arrival.key)
                .rev()
                .take(HOLDERS_EXAMINED_MAX);
            keys.settings.keep == DeduplicationKeep::First
                && !arrival.is_moved
                && (keys.is_remembered(id, arrival) || newest.any(is_original))
        })
    }

    /// Returns whether a consumer has this message, or can still get it.
    fn may_be_processed(&self, now: Timestamp, place: TablePosition) -> bool {
        let retry_at = self.delayed.as_ref().and_then(|all| all.due_of(place));
        self.table
            .get(place)
            .is_some_and(|message| match message.state {
                State::Unacked(_) => true,
                State::Dead(_) => false,
                _ => !message.expired(now.max(retry_at.unwrap_or(now))),
            })
    }

    /// Returns what the removal of these messages frees under the length limits of any queue type.
    pub(in crate::queue) fn amount_freed_by(&self, places: &[TablePosition]) -> Amount {
        let mut amount = Amount::default();
        for place in places {
            if let Some(message) = self.table.get(*place)
                && message.state != State::Delayed
            {
                amount.add(message.bytes);
            }
        }
        amount
    }

    /// Gives a message its key, and removes those that it replaces.
    pub(in crate::queue) fn accept_key(
        &mut self,
        (id, place): (EntryId, TablePosition),
        arrival: &UndecidedKey,
        out: &mut Effects<C>,
    ) {
        self.replace_older(id, arrival, out);
        self.assign_key((id, place), arrival);
    }

    fn assign_key(&mut self, (id, place): (EntryId, TablePosition), arrival: &UndecidedKey) {
        let is_durable = self.is_durable(place);
        if let Some(keys) = self.keys_mut() {
            keys.hold(place, keys.with_window(id, arrival));
            if is_durable {
                keys.decisions.accept(id);
            }
        }
    }

    /// Notes that a durable message with a key was dropped or refused on arrival.
    pub(in crate::queue) fn reject_key(&mut self, id: EntryId, arrival: UndecidedKey) {
        if let Some(work) = &mut self.work
            && let Some(keys) = &mut work.keys
        {
            keys.decisions.forgotten.push(id);
            work.departed.push(WorkRecord::Undecided { id, arrival });
        }
    }

    /// Lets an undecided message that is being acked replace the older values. Once it has left,
    /// `decide_keys` could not tell its ack from a refusal.
    #[cold]
    pub(in crate::queue) fn note_acked_value(&mut self, place: TablePosition) {
        if let Some(id) = self.table.id_at(place)
            && let Some(keys) = self.keys_mut()
            && keys.settings.keep != DeduplicationKeep::First
            && let Some(arrival) = keys.undecided.get_mut(&id)
        {
            arrival.may_be_refused = false;
        }
    }

    /// Takes its key from a message that is about to be removed, so that it is not remembered.
    pub(in crate::queue) fn forget_key(&mut self, place: TablePosition) {
        if self.keys().is_none() {
            return;
        }
        let (Some(id), is_durable) = (self.table.id_at(place), self.is_durable(place)) else {
            return;
        };
        let Some(work) = &mut self.work else { return };
        let Some(keys) = &mut work.keys else { return };
        let held = keys.take(place).map(|held| WorkRecord::Keyed {
            id,
            key: held.key,
            until: held.until,
        });
        let undecided = keys
            .undecided
            .remove(&id)
            .map(|arrival| WorkRecord::Undecided { id, arrival });
        if let Some(record) = held.or(undecided).filter(|_| is_durable) {
            keys.decisions.forgotten.push(id);
            work.departed.push(record);
        }
    }

    /// Returns the greatest id that a purge concerns now, be it for its message or for its key.
    pub fn purge_bound(&self) -> Option<EntryId> {
        // A queue that was empty at its last start has seen no id, but may remember keys.
        let remembered = self
            .keys()
            .into_iter()
            .flat_map(|keys| keys.remembered.since(0));
        let last_origin = remembered.map(|(_, key)| key.origin).max();
        last_origin.max(self.table.last_id())
    }

    /// Forgets the keys of all messages that have left, for a purge.
    pub(in crate::queue) fn forget_remembered_keys(&mut self) {
        if let Some(last) = self.purge_bound()
            && let Some(keys) = self.keys_mut()
        {
            keys.forget_up_to(last);
            keys.decisions.purged_up_to = last;
        }
    }

    /// Applies the rules to the undecided messages, in the order of their arrival.
    pub(in crate::queue) fn decide_keys(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if let Some(keys) = self.keys_mut() {
            // A leader has replayed its whole log.
            keys.absent.clear();
        }
        while let Some((id, arrival)) = self.keys_mut().and_then(|keys| keys.undecided.pop_first())
        {
            let Some(place) = self.table.find(id) else {
                if !arrival.may_be_refused {
                    self.replace_older(id, &arrival, out);
                }
                self.remember_undecided(id, &arrival);
                continue;
            };
            // One that a consumer has got was accepted by the earlier leader.
            let is_delivered = !self.is_waiting(place);
            let is_durable = self.is_durable(place);
            if !is_delivered && self.is_duplicate(now, (id, Some(place)), &arrival, is_durable) {
                self.reject_key(id, arrival);
                self.remove_at(place, RemovalReason::Duplicate, out);
            } else if is_delivered || !arrival.may_be_refused {
                self.accept_key((id, place), &arrival, out);
            } else if self
                .keys()
                .is_some_and(|keys| keys.settings.keep != DeduplicationKeep::First)
            {
                self.assign_key((id, place), &arrival);
            } else if let Some(keys) = self.keys_mut() {
                keys.decisions.forgotten.push(id);
            }
        }
    }

    /// Remembers the key of a message that left before it was decided here, as one that is acked
    /// does.
    fn remember_undecided(&mut self, id: EntryId, arrival: &UndecidedKey) {
        if let Some(keys) = self.keys_mut() {
            keys.decisions.accept(id);
            if !arrival.may_be_refused && !keys.is_remembered(id, arrival) {
                keys.remember(keys.with_window(id, arrival), id);
            }
        }
    }

    /// Handles the replayed removal of a message that may not have been restored.
    pub(in crate::queue) fn remember_absent(&mut self, id: EntryId) {
        if let Some(keys) = self.keys_mut()
            && let Some(held) = keys.absent.remove(&id)
        {
            keys.remember(held, id);
        }
    }

    /// Returns the decisions since the last call, if there are any. A durable driver logs them before
    /// the removals of the same calls.
    pub fn take_key_decisions(&mut self) -> Option<KeyDecisions> {
        let work = self.work.as_mut()?;
        let taken = work
            .keys
            .as_mut()
            .map(|keys| std::mem::take(&mut keys.decisions));
        let (mut decisions, notes) = (taken.unwrap_or_default(), std::mem::take(&mut work.notes));
        if work.settings.is_some() {
            decisions.notes = notes;
        }
        (decisions != KeyDecisions::default()).then_some(decisions)
    }

    /// Replays the decisions of a leader. The removals follow in the log.
    pub fn restore_key_decisions(&mut self, decisions: &KeyDecisions) {
        for note in &decisions.notes {
            self.apply_note(*note);
        }
        let Some(keys) = self.work.as_mut().and_then(|work| work.keys.as_mut()) else {
            return;
        };
        for id in &decisions.forgotten {
            keys.undecided.remove(id);
            keys.absent.remove(id);
            if let Some(place) = self.table.find(*id) {
                keys.take(place);
            }
        }
        let decided = decisions.decided_from.min(decisions.decided_up_to)..=decisions.decided_up_to;
        for (id, arrival) in Vec::from_iter(keys.undecided.extract_if(decided, |_, _| true)) {
            let held = keys.with_window(id, &arrival);
            match self.table.find(id) {
                Some(place) => keys.hold(place, held),
                None if arrival.may_be_refused => {}
                None => keys.remember(held, id),
            }
        }
        if decisions.purged_up_to != EntryId::default() {
            keys.forget_up_to(decisions.purged_up_to);
        }
        // Only the leader reports this.
        keys.overflowed = 0;
    }

    /// Returns the number of keys that are remembered after their messages have left.
    #[inline]
    pub fn remembered_keys(&self) -> u64 {
        self.keys().map_or(0, |keys| keys.remembered.len() as u64)
    }

    /// Returns whether the queue remembers keys, but only once until its share is set again.
    #[inline]
    pub fn take_key_share_request(&mut self) -> bool {
        self.remembered_keys() > 0
            && self
                .keys_mut()
                .is_some_and(|keys| !std::mem::replace(&mut keys.has_requested_share, true))
    }

    /// Limits the remembered keys to the queue's share of the memory of its vhost and its node.
    pub fn set_key_share(&mut self, keys_max: u64) {
        if let Some(keys) = self.keys_mut() {
            keys.set_pool_share(keys_max);
            keys.has_requested_share = false;
        }
    }

    /// Returns how many keys a limit has pushed out since the last call.
    pub fn take_overflowed_keys(&mut self) -> u64 {
        self.keys_mut()
            .map_or(0, |keys| std::mem::take(&mut keys.overflowed))
    }

    /// Emits the removal of a duplicate that never entered the table.
    pub(in crate::queue) fn drop_duplicate(
        &mut self,
        id: EntryId,
        content: C,
        expiry: Expiry,
        out: &mut Effects<C>,
    ) {
        self.entered += 1;
        out.push(Effect::Removed {
            id,
            content,
            expiry,
            why: RemovalReason::Duplicate,
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::queue::Entry;
    use crate::settings::{QueueKind, QueueSettings};
    use crate::work_queue::{DeduplicationSettings, KeySource, WorkAttributes, WorkSettings};

    #[test]
    fn a_duplicate_is_dropped_although_the_decision_about_it_was_lost() {
        let deduplication = DeduplicationSettings {
            source: KeySource::MessageId,
            window_ms: 0,
            max_keys: 10,
            keep: DeduplicationKeep::First,
        };
        let work = WorkSettings {
            deduplication: Some(deduplication),
            ..WorkSettings::default()
        };
        let settings = QueueSettings {
            work: Some(Arc::new(work)),
            ..QueueSettings::default()
        };
        let now = Timestamp(1);
        let mut follower = QueueMachine::new(QueueKind::Quorum, &settings, now);
        for (id, key) in [(1, 7), (2, 7), (3, 8)] {
            follower.restore(Entry::new(EntryId(id), id, 1));
            let attributes = WorkAttributes {
                key: Some(KeyHash([key, 0])),
                ..WorkAttributes::default()
            };
            follower.restore_attributes(EntryId(id), &attributes, now);
        }
        for id in [1, 3] {
            let mut decisions = KeyDecisions::default();
            decisions.accept(EntryId(id));
            follower.restore_key_decisions(&decisions);
        }
        follower.catch_up(now, &mut Vec::new());
        assert_eq!(
            Vec::from_iter(follower.live_from(EntryId(0)).map(|entry| entry.id.0)),
            [1, 3]
        );
    }
}
