//! Lets a driver restrict deliveries to the messages that it has announced in its log, so that they
//! are flagged as redelivered after a crash.
//!
//! The driver asks which messages are next (`upcoming_ranges`), logs that, and then makes them
//! deliverable one range of ids at a time. A message that a consumer is waiting for neither expires
//! nor counts towards a length limit because of that wait.

use std::ops::Range;

use super::Pause;
use super::dispatch::{DispatchBudget, DispatchEnd, NO_END, Offer};
use super::effect::Effects;
use super::entry::EntryId;
use super::handle::ContentHandle;
use super::machine::{NO_TIMEOUT, QueueMachine};
use super::table::TablePosition;
use crate::settings::QueueKind;
use crate::time::{Millis, Timestamp};

pub(super) const ALL_IDS: Range<EntryId> = EntryId(0)..NO_END;

/// How long a message outlives its TTL while a consumer waits for it to become deliverable.
const EXPIRY_GRACE: Millis = Millis(1_000);

impl<C: ContentHandle> QueueMachine<C> {
    /// Holds back the messages with other ids from `dispatch_deliverable`, `get` and the length limits.
    #[inline]
    pub fn set_deliverable(&mut self, ids: Range<EntryId>) {
        self.deliverable = ids;
    }

    /// Returns whether the next message is not deliverable. See [`Self::set_deliverable`].
    #[inline]
    pub fn is_next_id_held_back(&self) -> bool {
        self.deliverable != ALL_IDS && self.held_back_id().is_some()
    }

    /// Returns the next message if only [`Self::set_deliverable`] keeps a client from taking it.
    #[inline]
    pub fn next_held_back(&self) -> Option<EntryId> {
        let may_deliver =
            || !self.rules.is_paused && self.allowed_deliveries() > 0 && !self.has_undecided();
        self.held_back_id().filter(|_| may_deliver())
    }

    #[inline]
    fn held_back_id(&self) -> Option<EntryId> {
        self.next_ready()
            .filter(|id| !self.deliverable.contains(id))
    }

    /// Like [`Self::dispatch_with_quota`], for the deliverable messages.
    ///
    /// # Errors
    /// Returns the id of the next message if it is held back and a consumer is waiting for it.
    pub fn dispatch_deliverable(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> Result<DispatchEnd, EntryId> {
        self.catch_up(now, out);
        self.send_dead_letters(out);
        let end = self.deliverable.end;
        while budget.messages > 0 && budget.bytes > 0 {
            if self.deliverable != ALL_IDS
                && let Some(next) = self.next_held_back()
                && self.has_waiting_consumer()
            {
                self.held_back_since = self.held_back_since.min(now);
                return Err(next);
            }
            if let Some(end) = self.step_within_budget(now, (end, budget), out, may_take) {
                self.held_back_since = NO_TIMEOUT;
                return Ok(end);
            }
        }
        Ok(DispatchEnd::Budget)
    }

    /// Like [`Self::dispatch_deliverable`], but passes over a quorum queue's returned messages and
    /// leaves enough credit for all of them. Costs a pass over the consumers.
    ///
    /// # Errors
    /// The same as for [`Self::dispatch_deliverable`].
    pub fn dispatch_behind_returned(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> Result<DispatchEnd, EntryId> {
        let spare = self.free_credit().saturating_sub(self.ready.returned());
        let allowed = u32::try_from(spare).unwrap_or(u32::MAX);
        let unused = budget.messages.saturating_sub(allowed);
        budget.messages -= unused;
        let returned = self.ready.hide_returned();
        let ended = self.dispatch_deliverable(now, budget, out, may_take);
        self.ready.show_returned(returned);
        budget.messages += unused;
        match ended {
            Ok(DispatchEnd::Budget) if unused > 0 && budget.bytes > 0 => Ok(DispatchEnd::NoCredit),
            ended => ended,
        }
    }

    /// Returns the time by which messages count as expired. It stands still while a consumer waits.
    #[inline]
    pub(super) fn expiry_time(&self, now: Timestamp) -> Timestamp {
        if self.rules.ignores_expiry {
            return Timestamp(0);
        }
        if self.held_back_since >= now {
            return now;
        }
        let earliest = Timestamp(now.0.saturating_sub(EXPIRY_GRACE.0));
        self.held_back_since.max(earliest)
    }

    /// Returns when `expiry_time` reaches `at`.
    pub(super) fn expiry_deadline(&self, at: Timestamp) -> Timestamp {
        if at > self.held_back_since {
            at + EXPIRY_GRACE
        } else {
            at
        }
    }

    /// Returns the first and the last id of each run of the `count` messages that are likely to be
    /// delivered next, as consumers acknowledge. No other live message has an id within a run. It
    /// stops after `runs_max` runs.
    pub fn upcoming_ranges(&self, count: u64, runs_max: usize) -> Vec<(EntryId, EntryId)> {
        let (in_turn, mut left) = (self.upcoming_in_groups(count), count);
        // Beside suspects, first deliveries pass the returned messages.
        let are_isolated = self.are_suspects_isolated();
        let next = self.next_position().filter(|_| are_isolated);
        let passed = self.ready.returned() as usize * usize::from(are_isolated);
        let in_line = self
            .groups()
            .is_none()
            .then(|| self.ready.runs(&self.table).skip(passed));
        let in_turn = next.into_iter().chain(in_turn).map(|place| (place, 1));
        let mut runs: Vec<(TablePosition, u64)> = Vec::new();
        for (first, len) in in_turn.chain(in_line.into_iter().flatten()) {
            let len = len.min(left);
            if len == 0 || runs.len() == runs_max {
                break;
            }
            left -= len;
            match runs.last_mut() {
                Some((start, known)) if start.plus(*known) == first => *known += len,
                _ => runs.push((first, len)),
            }
        }
        let ids = |(first, len): (TablePosition, u64)| {
            Some((
                self.table.id_at(first)?,
                self.table.id_at(first.plus(len - 1))?,
            ))
        };
        runs.into_iter().filter_map(ids).collect()
    }

    /// Costs a pass over the unacked deliveries, whose groups continue after their acks.
    fn upcoming_in_groups(&self, count: u64) -> Vec<TablePosition> {
        let Some((work, groups)) = self.work.as_ref().zip(self.groups()) else {
            return Vec::new();
        };
        let mut busy = Vec::new();
        if count > 0 && groups.blocked() > 0 {
            let held = self.slots.iter();
            let held = held.flat_map(|(at, _)| self.unacked_positions(at));
            busy.extend(held.filter_map(|place| groups.slot_of(place)));
            busy.extend(work.acks.groups());
            busy.sort_unstable();
            busy.dedup();
        }
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        groups.upcoming_with(count, busy.into_iter())
    }

    /// Returns the number of ready messages, more cheaply than `counts`.
    #[inline]
    pub fn ready_count(&self) -> u64 {
        self.amounts.ready.messages
    }

    /// Returns the number of unacked messages, more cheaply than `counts`.
    #[inline]
    pub fn unacked_count(&self) -> u64 {
        self.amounts.unacked.messages
    }

    /// Returns whether the queue has any consumer.
    #[inline]
    pub fn has_consumers(&self) -> bool {
        self.slots.consumer_count() > 0
    }

    /// Returns whether ready or scheduled messages may still be there after a restart.
    #[inline]
    pub fn has_durable_backlog(&self) -> bool {
        (self.amounts.ready.messages > 0 || self.scheduled_amount().messages > 0)
            && (self.rules.kind != QueueKind::Classic || self.table.persistent().messages > 0)
    }

    /// Returns the lowest id of a live message that is at least `id`.
    pub fn first_live_from(&self, id: EntryId) -> Option<EntryId> {
        self.table.ids_from(id).next().map(|(id, _)| id)
    }
}
