//! Records why the dead letters of a queue wait. `engine::dead_letter` has the table of these waits.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::dead_letter::DeathReason;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState};
use parking_lot::Mutex;

use self::DeadLetterWait::{DefaultQueue, DiskSpace, Lease, Refusal, Room, Target};
use super::DeadLetterJob;
use crate::base::clock;
use crate::log::held_route::HeldRoute;
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};

/// Why a dead letter that has been read cannot leave its queue yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeadLetterWait {
    Lease,
    DefaultQueue,
    Target,
    Refusal,
    Room,
    DiskSpace,
}

/// The queues whose dead letters wait, by reason, each with the earliest time of its retry.
///
/// A queue adds and removes itself under its own lock, and no lock is taken under this one. One that
/// was deleted or has stepped down stays until the engine next tries to end that wait.
#[derive(Default)]
pub(crate) struct WaitingSources(Mutex<BTreeMap<(DeadLetterWait, QueueId), Timestamp>>);

impl WaitingSources {
    pub(super) fn add(&self, wait: DeadLetterWait, source: QueueId, not_before: Timestamp) {
        self.0.lock().entry((wait, source)).or_insert(not_before);
    }

    pub(crate) fn remove(&self, wait: DeadLetterWait, source: QueueId) {
        self.0.lock().remove(&(wait, source));
    }

    pub(crate) fn of(&self, wait: DeadLetterWait) -> Vec<(QueueId, Timestamp)> {
        let all = self.0.lock();
        let sources = all.range((wait, QueueId(0))..=(wait, QueueId(u64::MAX)));
        sources.map(|((_, id), at)| (*id, *at)).collect()
    }
}

impl Queue {
    /// Makes a dead letter of the current batch wait, unless the node has a lease and no earlier one
    /// waits for it. Returns whether it waits.
    pub(crate) fn wait_for_lease(
        &self,
        context: &QueueContext,
        entry: EntryId,
        has_lease: bool,
    ) -> bool {
        let Some(mut state) = self.lock() else {
            return false;
        };
        let letters = state.dead_letters.get_or_insert_default();
        if has_lease && letters.awaiting_lease.is_empty() {
            return false;
        }
        letters.added -= 1;
        letters.awaiting_lease.push(entry);
        context.waiting_sources.add(Lease, self.id, Timestamp(0));
        true
    }

    /// Makes a dead letter wait for the default dead-letter queue, and retries it no sooner than `at`.
    /// If others wait already, their time applies.
    pub(crate) fn wait_for_default_queue(
        &self,
        context: &QueueContext,
        entry: EntryId,
        at: Timestamp,
    ) {
        let Some(mut state) = self.lock() else { return };
        let letters = state.dead_letters.get_or_insert_default();
        letters.awaiting_default_queue.push(entry);
        context.waiting_sources.add(DefaultQueue, self.id, at);
    }

    /// Keeps a dead letter of a flood in memory until the default dead-letter queue is created.
    pub(crate) fn keep_until_default_queue(&self, context: &QueueContext, job: DeadLetterJob) {
        let Some(mut state) = self.lock() else { return };
        state.dead_letters.get_or_insert_default().flood.push(job);
        self.request_default_queue(context);
    }

    /// Has the next tick create the default dead-letter queue, if it is missing.
    pub(crate) fn request_default_queue(&self, context: &QueueContext) {
        let sources = &context.waiting_sources;
        sources.add(DefaultQueue, self.id, Timestamp(0));
    }

    /// Returns whether this node leads the queue, and it has pending dead letters.
    pub(crate) fn leads_dead_letters(&self, context: &QueueContext) -> bool {
        let count = self.with_state_unloaded(|state| state.machine.counts().dead_lettering);
        count.is_some_and(|count| count > 0) && context.leads(self.driver)
    }

    /// Returns the lock that a deletion holds while it moves the pending dead letters.
    pub(crate) fn dead_letter_move_lock(&self) -> Arc<tokio::sync::Mutex<()>> {
        let lock = self.with_state(|state| {
            let letters = state.dead_letters.get_or_insert_default();
            Arc::clone(letters.move_lock.get_or_insert_default())
        });
        lock.unwrap_or_default()
    }

    /// Publishes one held dead letter of each route that `may_match` again.
    pub(crate) fn try_held_routes(
        self: &Arc<Self>,
        context: &QueueContext,
        may_match: impl Fn(HeldRoute) -> bool,
        deferred: &mut Deferred,
    ) {
        let samples = self.with_state(|state| {
            let machine = &state.machine;
            let routes = &mut state.dead_letters.as_deref_mut()?.held_routes;
            Some(routes.samples(|id| machine.entry(id).is_some()))
        });
        let samples = samples.flatten().unwrap_or_default();
        let matching = samples.iter().filter(|(route, _)| may_match(*route));
        let matching = Vec::from_iter(matching.map(|(_, entry)| *entry));
        self.with_machine(context, deferred, |machine, _, effects| {
            // The routes are forgotten when this node stops leading.
            if samples.is_empty() {
                machine.retry_dead_letters(effects);
            } else {
                machine.retry_dead_letters_among(&matching, effects);
            }
        });
    }

    /// Returns the pending dead letters, oldest first. It passes over all messages if there are any.
    pub(crate) fn pending_dead_letters(&self) -> Vec<(EntryId, DeathReason)> {
        let count = self.with_state_unloaded(|state| state.machine.counts().dead_lettering);
        let Some(count) = count.filter(|count| *count > 0) else {
            return Vec::new();
        };
        let pending = self.with_state(|state| {
            let entries = state.machine.live_from(EntryId(0));
            let pending = entries.filter_map(|entry| match entry.state {
                EntryState::DeadLettering { reason } => Some((entry.id, reason)),
                _ => None,
            });
            Vec::from_iter(pending.take(count as usize))
        });
        pending.unwrap_or_default()
    }

    /// Publishes the dead letters that wait for this reason again.
    pub(crate) fn end_dead_letter_wait(
        self: &Arc<Self>,
        context: &QueueContext,
        wait: DeadLetterWait,
        deferred: &mut Deferred,
    ) {
        if wait == Refusal {
            context.waiting_sources.remove(wait, self.id);
            return self.try_held_routes(context, HeldRoute::is_refused, deferred);
        }
        if matches!(wait, Target | Room | DiskSpace) {
            // For `Target`, the queue stays listed until `report_held` releases it.
            if wait != Target {
                context.waiting_sources.remove(wait, self.id);
            }
            return self.with_machine(context, deferred, |machine, _, effects| {
                machine.retry_dead_letters(effects);
            });
        }
        let Some(mut state) = self.lock() else { return };
        let letters = state.dead_letters.get_or_insert_default();
        if wait == DefaultQueue {
            for job in mem::take(&mut letters.flood) {
                context.dead_letters_in_flight.submit();
                deferred.has_dead_letters = true;
                letters.push(job);
            }
        }
        let entries = mem::take(match wait {
            // Another thread has later ones, which would overtake these.
            Lease if letters.is_publishing || !letters.jobs.is_empty() => return,
            Lease => &mut letters.awaiting_lease,
            _ => &mut letters.awaiting_default_queue,
        });
        context.waiting_sources.remove(wait, self.id);
        if !state.deleted && !self.has_stepped_down(context, &state) {
            self.suspend_if_fenced(context, &mut state);
            let (machine, effects) = state.machine_and_effects();
            machine.resend_dead_letters(&entries, effects);
            self.run(context, clock::now(), &mut state, deferred);
        }
    }
}

/// How far a queue is with trying each of its dead letters once.
pub(in crate::queue) struct DeadLetterProgress {
    pub(in crate::queue) published: u64,
    /// The value of `published` once the present ones are published.
    pub(in crate::queue) end: u64,
    /// Whether the next one waits for a read or for a lease.
    pub(in crate::queue) is_waiting: bool,
}

impl QueueState {
    /// Returns what a deletion waits for.
    pub(in crate::queue) fn dead_letter_progress(&self) -> DeadLetterProgress {
        let letters = self.dead_letters.as_deref();
        let added = letters.map_or(0, |letters| letters.added);
        let awaiting_lease = letters.map_or(0, |letters| letters.awaiting_lease.len() as u64);
        let ahead = self.read_ahead.as_deref();
        let is_reading = ahead.is_some_and(|ahead| ahead.dead_letters.is_some())
            && self.machine.next_unread_dead_letter().is_some();
        // The deletion would save a second copy of those that are about to arrive.
        let unsent = letters.map_or(0, |letters| letters.awaiting_default_queue.len() as u64);
        let in_flight = self.machine.dead_letters_in_flight();
        let without_outcome = in_flight.saturating_sub(awaiting_lease + unsent);
        let published = letters.map_or(0, |letters| letters.published);
        DeadLetterProgress {
            published: published.saturating_sub(without_outcome),
            end: added + awaiting_lease + self.machine.unsent_dead_letters(),
            is_waiting: is_reading || awaiting_lease > 0,
        }
    }

    /// Returns the dead letters that a purge leaves. With a read or a lease, they would have reached
    /// their targets by now.
    pub(in crate::queue) fn dead_letters_spared_by_purge(&self) -> impl Iterator<Item = EntryId> {
        let letters = self.dead_letters.iter();
        let awaiting_lease = letters.flat_map(|letters| &letters.awaiting_lease);
        (self.machine.dead_letters_spared_by_purge()).chain(awaiting_lease.copied())
    }

    /// Forgets the dead letters that wait in flight, and which targets have received republished
    /// messages. Called when the queue is deleted or this node stops leading it.
    pub(in crate::queue) fn forget_dead_letters_in_flight(&mut self) {
        if let Some(letters) = &mut self.dead_letters {
            letters.progress = Default::default();
            letters.held_routes = Default::default();
            letters.awaiting_lease = Vec::new();
            letters.awaiting_default_queue = Vec::new();
        }
    }
}
