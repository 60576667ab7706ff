//! Finds out which of the messages of a crash has caused it, once they are beyond the delivery limit.
//!
//! They stay as *suspects*, ahead of the other returned messages. While they are *isolated*, each
//! connection holds at most one message that has been delivered before, as its *trial*. First deliveries fill
//! the rest of its prefetch. A suspect that fails again is given up, and that clears all others.
//!
//! Nothing here is told when a message leaves or a delivery ends. The table shows both.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::verdict::{self, Blame, Outcome};
use crate::queue::Pause;
use crate::queue::dispatch::{DispatchStep, Offer};
use crate::queue::effect::Effects;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::message::State;
use crate::queue::table::TablePosition;
use crate::settlement::{Requeue, ReturnCause};
use crate::time::{Millis, Timestamp};

/// The isolation ends when one trial has lasted this long.
const TRIAL_MAX: Millis = Millis(60_000);

#[derive(Debug, Default)]
pub(super) struct Suspects {
    messages: BTreeSet<TablePosition>,
    isolation: Option<Isolation>,
    /// The connection that has last lost a channel with deliveries, and when.
    latest_loss: Option<(u64, Timestamp)>,
}

#[derive(Debug)]
struct Isolation {
    /// For each connection, since when which messages may be its trial. Only those from
    /// before the isolation are several.
    trials: FxHashMap<u64, (Timestamp, Vec<TablePosition>)>,
    review_at: Timestamp,
}

impl Suspects {
    pub(super) fn review_at(&self) -> Option<Timestamp> {
        Some(self.isolation.as_ref()?.review_at)
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Requeues the deliveries of a client's channel that has ended, given in their order.
    pub(in crate::queue) fn requeue_ended(
        &mut self,
        now: Timestamp,
        requeues: &[(TablePosition, Requeue)],
        out: &mut Effects<C>,
    ) {
        let Some((oldest, _)) = requeues.first().copied() else {
            return;
        };
        let are_several = self.rules.isolates && self.note_loss(now, oldest, requeues.len());
        let culprit = if are_several && !self.rules.single_active {
            let mut failed = requeues
                .iter()
                .filter(|it| verdict::counts(&self.rules, it.1));
            failed.find(|it| self.is_suspect(it.0)).map(|it| it.0)
        } else {
            Some(oldest)
        };
        let size = requeues.len() as u32 * u32::from(self.rules.isolates);
        for (place, requeue) in requeues.iter().copied() {
            let blame = match culprit {
                None => Blame::Shared,
                Some(culprit) if culprit == place => Blame::Sole,
                Some(_) => Blame::Other,
            };
            self.requeue_among(now, (place, requeue), (blame, size), out);
        }
    }

    /// Notes the end of a channel with so many deliveries, and returns whether its connection had
    /// several. The channels of a process that dies end one after the other.
    fn note_loss(&mut self, now: Timestamp, oldest: TablePosition, held: usize) -> bool {
        let Some((since, at)) = self.delivery_of(oldest) else {
            return held > 1;
        };
        let connection = self.slots.get(at).connection;
        let suspects = &mut self.failures.get_or_insert_default().suspects;
        let earlier = suspects.latest_loss.replace((connection, now));
        let mut others = self.slots.iter().filter(|(other, _)| *other != at);
        held > 1
            || earlier.is_some_and(|(lost, at)| lost == connection && since < at)
            || self.is_at_limit(oldest)
                && others.any(|(_, it)| it.connection == connection && it.unacked.len() > 0)
    }

    /// Updates the suspects for a requeue that has been judged.
    pub(in crate::queue) fn update_suspects(
        &mut self,
        (place, cause): (TablePosition, ReturnCause),
        (counts, outcome): (bool, Outcome),
    ) {
        let Some(state) = &mut self.failures else {
            return;
        };
        let is_nack = matches!(cause, ReturnCause::Nack | ReturnCause::Recover);
        match outcome {
            Outcome::Suspect => self.suspect(place),
            Outcome::AwaitOlder => {}
            Outcome::GiveUp if !is_nack && state.suspects.messages.contains(&place) => {
                state.suspects.messages.clear();
                state.suspects.isolation = None;
            }
            _ if counts || is_nack => {
                state.suspects.messages.remove(&place);
            }
            _ => {}
        }
    }

    /// Makes a message a suspect. `isolate_suspects` must follow.
    pub(super) fn suspect(&mut self, place: TablePosition) {
        let state = self.failures.get_or_insert_default();
        state.suspects.messages.insert(place);
    }

    /// Puts the suspects that a channel has left first, and isolates them. Costs a pass over the
    /// returned and the unacked messages if there are any.
    pub(in crate::queue) fn isolate_suspects(&mut self, now: Timestamp) {
        let Some(suspects) = self.failures.as_mut().map(|state| &mut state.suspects) else {
            return;
        };
        let is_waiting = |place: &TablePosition| {
            let state = self.table.state_at(*place);
            matches!(state, Some(State::Returned | State::Delayed))
        };
        if !suspects.messages.iter().any(is_waiting) {
            return;
        }
        (self.ready).put_returned_first(|place| suspects.messages.contains(&place));
        suspects.isolation.get_or_insert_with(|| {
            let mut trials = FxHashMap::default();
            for (_, slot) in self.slots.iter().filter(|(_, slot)| !slot.is_reservation) {
                let held = self.unacked_slab.newest_first(&slot.unacked);
                let again = held.map(|delivery| delivery.position).filter(|place| {
                    let message = self.table.get(*place);
                    message.is_some_and(|message| message.acquired_count > 0)
                });
                let (_, messages) = trials.entry(slot.connection).or_insert((now, Vec::new()));
                messages.extend(again);
            }
            let review_at = now + TRIAL_MAX;
            Isolation { trials, review_at }
        });
    }

    /// Returns the suspects that are still in the queue.
    pub(super) fn suspects(&self) -> impl Iterator<Item = TablePosition> {
        let all = (self.failures.iter()).flat_map(|state| &state.suspects.messages);
        all.copied().filter(|place| self.is_alive(*place))
    }

    pub(super) fn is_suspect(&self, place: TablePosition) -> bool {
        let state = self.failures.as_ref();
        state.is_some_and(|state| state.suspects.messages.contains(&place))
    }

    pub(super) fn is_alive(&self, place: TablePosition) -> bool {
        !matches!(self.table.state_at(place), None | Some(State::Dead(_)))
    }

    /// Ends the isolation if its last suspect has gone, and returns whether it did.
    pub(in crate::queue) fn end_isolation_without_suspects(&mut self) -> bool {
        let first = self.suspects().next();
        let Some(suspects) = self.failures.as_mut().map(|state| &mut state.suspects) else {
            return false;
        };
        while suspects.messages.first().copied() != first {
            suspects.messages.pop_first();
        }
        first.is_none() && suspects.isolation.take().is_some()
    }

    /// Ends an isolation that a long delivery holds up. The suspects in a trial stay
    /// suspects, or else the first does, so that a message that keeps crashing leaves in the end.
    pub(super) fn review_suspects(&mut self, now: Timestamp) {
        let Some(isolation) = self.isolation().filter(|it| it.review_at <= now) else {
            return;
        };
        let mut trials = isolation.trials.clone();
        trials.retain(|connection, _| self.is_trial_running(*connection));
        let since = trials.values().map(|(since, _)| *since).min();
        let review_at = since.unwrap_or(now) + TRIAL_MAX;
        let tried = (self.suspects()).filter(|place| self.slot_of(*place).is_some());
        let mut kept = BTreeSet::from_iter(tried);
        kept.extend(self.suspects().next().filter(|_| kept.is_empty()));
        let suspects = &mut self.failures.get_or_insert_default().suspects;
        suspects.isolation = (review_at > now).then_some(Isolation { trials, review_at });
        if suspects.isolation.is_none() {
            suspects.messages = kept;
        }
    }

    // --- Trials. ---

    fn isolation(&self) -> Option<&Isolation> {
        self.failures.as_ref()?.suspects.isolation.as_ref()
    }

    #[inline]
    pub(in crate::queue) fn are_suspects_isolated(&self) -> bool {
        self.isolation().is_some()
    }

    /// Returns whether a ready message may go only to a connection without a trial.
    pub(in crate::queue) fn needs_trial(&self, place: TablePosition) -> bool {
        self.are_suspects_isolated() && self.table.state_at(place) == Some(State::Returned)
    }

    pub(in crate::queue) fn is_trial_running(&self, connection: u64) -> bool {
        let known = self.isolation().and_then(|it| it.trials.get(&connection));
        let mut holders = (known.iter())
            .flat_map(|(_, messages)| messages)
            .filter_map(|place| self.slot_of(*place));
        holders.any(|at| self.slots.get(at).connection == connection)
    }

    /// Makes a message that has just been delivered the trial of its connection.
    pub(in crate::queue) fn begin_trial(&mut self, now: Timestamp, place: TablePosition) {
        if let Some(at) = self.slot_of(place)
            && let Some(state) = &mut self.failures
            && let Some(isolation) = &mut state.suspects.isolation
        {
            let connection = self.slots.get(at).connection;
            isolation.trials.insert(connection, (now, vec![place]));
        }
    }

    /// Returns `next`, or the next first delivery if all consumers that wait are in a trial.
    #[inline(never)]
    pub(in crate::queue) fn next_beside_suspects(
        &self,
        next: TablePosition,
    ) -> Option<TablePosition> {
        let mut waiting = self.slots.iter().filter(|it| it.1.can_receive()).peekable();
        let is_passed_over = self.needs_trial(next)
            && waiting.peek().is_some()
            && waiting.all(|(_, slot)| self.is_trial_running(slot.connection));
        match self.groups() {
            _ if !is_passed_over => Some(next),
            None => self.ready.first_in_levels(),
            Some(groups) => groups.offers().find(|place| !self.needs_trial(*place)),
        }
    }

    /// Delivers the next message, which `needs_trial`. Costs a pass over the consumers.
    pub(super) fn dispatch_alone(
        &mut self,
        now: Timestamp,
        next: TablePosition,
        out: &mut Effects<C>,
        mut may_take: &mut dyn FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        let waiting = self.slots.iter().filter(|(_, slot)| slot.can_receive());
        let barred = waiting.filter(|(_, slot)| self.is_trial_running(slot.connection));
        let barred = Vec::from_iter(barred.map(|(at, _)| at));
        for at in &barred {
            self.slots.get_mut(*at).paused |= Pause::IN_TRIAL;
        }
        let step = self.dispatch_work(now, out, &mut may_take);
        for at in barred {
            let slot = self.slots.get_mut(at);
            slot.paused = slot.paused.without(Pause::IN_TRIAL);
            self.round_robin.join(at, &mut self.slots);
        }
        self.begin_trial(now, next);
        match step {
            // `may_take` has paused the consumers that were in no trial.
            DispatchStep::NoCredit if self.next_position() != Some(next) => {
                DispatchStep::NextChanged
            }
            step => step,
        }
    }
}
