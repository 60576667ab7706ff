//! When failed messages are delivered again: the end of their waits, and of the queue's pauses.

use super::EXAMINED_MAX;
use super::backoff::BackoffKind;
use super::pace::Pace;
use crate::queue::counts::Amount;
use crate::queue::dispatch::{DispatchStep, Offer};
use crate::queue::effect::{Effect, Effects};
use crate::queue::entry::EntryId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::message::State;
use crate::queue::table::TablePosition;
use crate::queue::{Pause, WORK_PER_CALL_MAX};
use crate::time::{Millis, Timestamp};

/// How many of the next consumers are examined for one that has nothing to do.
const IDLE_SEARCH_MAX: usize = 64;

/// In an ordered queue, one in this many pauses may end with a later message.
const PAUSES_PER_OVERTAKING: u32 = 8;

/// The newest message is tried out of turn only once others have been failing for this long.
const NEWEST_AFTER: Millis = Millis(15_000);

impl<C: ContentHandle> QueueMachine<C> {
    /// Makes an unlinked message wait for its next attempt.
    pub(in crate::queue) fn mark_backoff(
        &mut self,
        now: Timestamp,
        place: TablePosition,
        (wait, kind): (Millis, BackoffKind),
    ) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = State::Delayed;
        self.amounts.delayed.add(message.bytes);
        let backoffs = &mut self.failures.get_or_insert_default().backoffs;
        let due = backoffs.clock(now) + wait;
        backoffs.insert((place, message.bytes), (due, kind), message.expires_at());
        self.on_linked(place, State::Delayed);
    }

    /// Returns the messages in backoff, which are part of `amounts.delayed`.
    #[inline]
    pub(in crate::queue) fn backoff_amount(&self) -> Amount {
        let state = self.failures.as_ref();
        state.map_or_else(Amount::default, |state| state.backoffs.amount())
    }

    pub(in crate::queue) fn backoff_positions(&self) -> impl Iterator<Item = TablePosition> {
        (self.failures.iter()).flat_map(|state| state.backoffs.positions())
    }

    pub(in crate::queue) fn is_in_backoff(&self, place: TablePosition) -> bool {
        let state = self.failures.as_ref();
        state.is_some_and(|state| state.backoffs.contains(place))
    }

    /// Returns how many deliveries the pace allows now, if it limits them.
    #[inline]
    pub(in crate::queue) fn paced_deliveries(&self) -> Option<u32> {
        self.failures.as_ref()?.pace.allowed()
    }

    /// Returns whether failures keep any message from the consumers.
    pub(in crate::queue) fn is_slowed(&self) -> bool {
        self.backoff_amount().messages > 0 || self.paced_deliveries().is_some()
    }

    /// Like `dispatch_unpaced`, for at most `allowed` messages.
    #[inline(never)]
    pub(in crate::queue) fn dispatch_paced(
        &mut self,
        now: Timestamp,
        (end, most, allowed): (EntryId, Amount, u32),
        out: &mut Effects<C>,
        mut may_take: &mut dyn FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        if allowed == 0 {
            return match self.amounts.ready.messages {
                0 => DispatchStep::Empty,
                _ => DispatchStep::NoCredit,
            };
        }
        let messages = most.messages.min(allowed.into());
        let step =
            self.dispatch_unpaced(now, (end, Amount { messages, ..most }), out, &mut may_take);
        if let (DispatchStep::Delivered(amount), Some(state)) = (step, &mut self.failures) {
            state.pace.on_delivered(amount.messages as u32);
        }
        step
    }

    /// Returns when `release_retries` has to be called next.
    pub(in crate::queue) fn next_retry_deadline(&self) -> Option<Timestamp> {
        let state = self.failures.as_ref()?;
        let (backoffs, step) = (&state.backoffs, state.pace.next_step());
        let moments = [
            backoffs.next_turn(self.next_position().is_some()),
            backoffs.next_expiry(),
            step.and_then(|at| backoffs.real_time(at)),
        ];
        moments.into_iter().flatten().min()
    }

    /// Makes the messages ready whose turn has come, and takes the next step of the pace. A
    /// dispatch does not do this, because its driver must know the next message beforehand.
    #[inline(never)]
    pub(in crate::queue) fn release_retries(&mut self, now: Timestamp) {
        self.release_due(now);
        let (is_settled, has_histories) = (!self.has_unacked(), self.histories.is_some());
        let Some(state) = &mut self.failures else {
            return;
        };
        let ended_pause = state.pace.advance(state.backoffs.clock(now), is_settled);
        let is_outage = state.evidence.is_outage();
        if !state.pace.is_paused() && std::mem::take(&mut state.is_unsorted) {
            self.ready.sort_returned();
        }
        if state.evidence.unanswered() == 0 && !has_histories && !self.is_slowed() {
            self.failures = None;
        } else if let Some(probe) = ended_pause.and_then(|nth| self.probe(now, nth, is_outage)) {
            self.end_wait(probe);
            self.ready.move_to_front_of_returned(probe);
        } else {
            self.serve_idle_consumers();
        }
    }

    fn release_due(&mut self, now: Timestamp) {
        let has_others = self.next_position().is_some();
        for _ in 0..WORK_PER_CALL_MAX {
            let state = self.failures.as_mut();
            match state.and_then(|state| state.backoffs.take_turn(now, has_others)) {
                Some(place) => self.end_wait(place),
                None => return,
            }
        }
    }

    fn end_wait(&mut self, place: TablePosition) {
        self.unlink(place);
        self.mark_ready(place);
    }

    /// Returns the message to try after this pause in place of the next one, which may be bad.
    fn probe(&self, now: Timestamp, nth_pause: u32, is_outage: bool) -> Option<TablePosition> {
        if self.has_groups() {
            // The groups take turns anyway.
            None
        } else if self.rules.single_active {
            let is_due = nth_pause > 0 && nth_pause.is_multiple_of(PAUSES_PER_OVERTAKING);
            is_due.then(|| self.first_within_limit()).flatten()
        } else if is_outage && nth_pause.is_multiple_of(2) && self.has_lasting_failure(now) {
            // A long run of bad messages must not hide the good ones behind it.
            self.ready.newest(&self.table)
        } else {
            None
        }
    }

    /// Returns whether one of the next messages to be retried first failed `NEWEST_AFTER` ago.
    fn has_lasting_failure(&self, now: Timestamp) -> bool {
        (self.ready.returned_positions().take(EXAMINED_MAX))
            .chain(self.backoff_positions().take(EXAMINED_MAX))
            .filter_map(|place| self.histories.as_ref()?.failure_record(place))
            .any(|record| now.since(record.first_at) >= NEWEST_AFTER)
    }

    /// Returns the first message that plain counting would not have dead-lettered yet, if those
    /// before it are kept only for lack of a witness.
    fn first_within_limit(&self) -> Option<TablePosition> {
        let histories = self.histories.as_ref()?;
        self.ready.positions(&self.table).find(|place| {
            let record = histories.failure_record(*place);
            record.is_none_or(|it| it.is_counted || !self.rules.over_delivery_limit(it.failures))
        })
    }

    /// Gives each consumer that has nothing to do one of the messages that have failed together.
    /// It is then alone in its next attempt, which is all that its wait is for.
    fn serve_idle_consumers(&mut self) {
        let first = |queue: &Self| queue.failures.as_ref()?.backoffs.first_together();
        if first(self).is_none() || self.next_position().is_some() {
            return;
        }
        let next = self.round_robin.in_turn(&self.slots).take(IDLE_SEARCH_MAX);
        let idle = Vec::from_iter(next.filter(|at| {
            let slot = self.slots.get(*at);
            slot.can_receive() && slot.unacked.len() == 0
        }));
        for at in idle {
            let Some(place) = first(self) else { return };
            self.end_wait(place);
            self.round_robin.move_to_front(at, &mut self.slots);
        }
    }

    /// Restarts the waits' clock for a new client.
    pub(in crate::queue) fn resume_retries(&mut self, now: Timestamp) {
        if let Some(state) = &mut self.failures {
            state.backoffs.start_clock(now);
            self.release_retries(now);
        }
    }

    /// Like [`Self::next_ready`], for `basic.get`, which takes a message in backoff if there is no other.
    pub fn next_for_get(&self) -> Option<EntryId> {
        let place = self
            .next_position()
            .or_else(|| self.backoff_positions().next());
        self.table.id_at(place?)
    }

    /// Makes a failed message ready for `basic.get`, if it is due or no other is ready.
    pub(in crate::queue) fn prepare_get(&mut self, now: Timestamp) {
        self.resume_retries(now);
        let first = self.backoff_positions().next();
        if let Some(place) = first.filter(|_| self.next_position().is_none()) {
            self.end_wait(place);
        }
    }

    /// Ends every wait and pause, and forgets the evidence.
    pub(in crate::queue) fn forget_failures(&mut self) {
        for place in Vec::from_iter(self.backoff_positions()) {
            self.end_wait(place);
        }
        if self.failures.take().is_some_and(|state| state.is_unsorted) {
            self.ready.sort_returned();
        }
        if let Some(histories) = &mut self.histories {
            histories.forget_failure_records();
        }
        for slot in self.slots.iter_mut() {
            slot.failures.since_ack = 0;
        }
    }

    /// Makes at most `max` messages ready that wait for a retry, whatever has delayed them, and ends
    /// the pause of an outage. Scheduled messages stay. Returns how many; does not dispatch.
    pub fn retry_now(&mut self, now: Timestamp, max: u32, out: &mut Effects<C>) -> u32 {
        let mut retried = 0;
        while retried < max {
            let delayed = self.delayed.as_ref().and_then(|delayed| delayed.first());
            let Some(place) = delayed.or_else(|| self.backoff_positions().next()) else {
                break;
            };
            self.end_wait(place);
            // Only the end of a delay has to be logged.
            if let Some((id, message)) = self.table.cell_mut(place).filter(|_| delayed.is_some()) {
                out.push(Effect::Returned {
                    id,
                    delivery_count: message.delivery_count,
                    acquired_count: message.acquired_count,
                    until: None,
                });
            }
            retried += 1;
        }
        if let Some(state) = &mut self.failures {
            state.pace = Pace::default();
            self.release_retries(now);
        }
        retried
    }
}
