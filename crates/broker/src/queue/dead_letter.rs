//! The queue's part of dead-lettering. It counts deaths, collects the dead letters in order, and
//! keeps those that their targets have not accepted. `engine::dead_letter` publishes them.

mod held_routes;
mod reads;
pub(crate) mod room;
pub(crate) mod waits;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker_core::dead_letter::{DeadLetterCause, DeadLetterWay, DeathReason};
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, DeliveryHistory, EntryId, Expiry, RemovalReason, Sender};
use broker_core::{Millis, Timestamp};
use tokio::sync::Notify;
use tokio::time::timeout;

use self::held_routes::HeldRoutes;
use self::waits::DeadLetterWait::{DiskSpace, Refusal, Room, Target};
use super::context::QueueContext;
use super::history::Initiator;
use super::observer::QueueEvent;
use super::{Deferred, Queue, QueueState};
use crate::base::clock;
use crate::base::wait::until;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::log::completion::DeadLetterAttempt;
use crate::log::republish_progress::{ProgressTable, RepublishDestination, RepublishProgress};
use crate::stats::deaths::DeathStrategy;
use crate::stats::history::{Removal, RemovalCause};
use crate::stats::incidents::{DeadLetterFailure, IncidentKind};

/// A dead letter that the state machine has asked to publish.
pub(super) struct DeadLetterEffect {
    pub(super) id: EntryId,
    pub(super) content: MessageRef,
    pub(super) expiry: Expiry,
    pub(super) reason: DeathReason,
    pub(super) delivery_count: u32,
    pub(super) acquired_count: u32,
    pub(super) kept: bool,
    pub(super) history: Option<Box<DeliveryHistory>>,
}

impl Queue {
    /// Counts a dead-lettered message. The store of a delayed exchange counts nothing, because its
    /// messages leave when they are due.
    pub(super) fn record_death(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        reason: DeathReason,
        strategy: DeathStrategy,
        outcome: RemovalReason,
    ) {
        if self.is_delay_store() {
            return;
        }
        let deaths = &mut state.removals.get_or_insert_default().deaths;
        deaths.record(reason, outcome);
        context
            .stats
            .traffic
            .record_death(self.kind, reason, strategy);
        let queue = (self.id, &self.vhost, &self.name);
        context.stats.death_log.record(queue, reason, outcome);
    }

    /// Counts the outcome of a dead letter that the queue did not keep.
    pub(crate) fn count_dead_letter(
        &self,
        context: &QueueContext,
        (reason, strategy): (DeathReason, DeathStrategy),
        outcome: RemovalReason,
    ) {
        self.with_state(|state| {
            self.count_arrival(context, state, outcome);
            self.record_death(context, state, reason, strategy, outcome);
            self.mark_stats_changed(context, state);
        });
    }

    /// Removes a pending dead letter whose outcome is final. `death` is given unless it was recorded
    /// when the message died.
    pub(crate) fn remove_dead_letter(
        self: &Arc<Self>,
        context: &QueueContext,
        entry: EntryId,
        death: Option<(DeathReason, DeathStrategy)>,
        outcome: RemovalReason,
        deferred: &mut Deferred,
    ) {
        let mut is_removed = false;
        deferred.initiator = Initiator::DeadLetter(entry);
        self.with_machine(context, deferred, |machine, _, effects| {
            is_removed = machine.entry(entry).is_some();
            machine.remove_dead_letters(&[entry], outcome, effects);
        });
        let mut followers = Vec::new();
        let is_released = self.with_state(|state| {
            if let Some(letters) = &mut state.dead_letters {
                let is_live = |id| state.machine.entry(id).is_some();
                followers = letters.held_routes.take_followers(entry, is_live);
            }
            match death {
                _ if !is_removed || self.is_delay_store() => {}
                Some((reason, strategy)) => {
                    self.record_death(context, state, reason, strategy, outcome);
                }
                None => context.stats.traffic.dead_letter_confirmed(self.kind),
            }
            // One success does not mean that the other dead letters are no longer held.
            let letters = state.dead_letters.as_ref();
            letters.is_some_and(|letters| letters.held.is_some())
                && !state.machine.has_failed_dead_letters()
        });
        if is_released == Some(true) {
            self.report_held(context, None);
        }
        if !followers.is_empty() {
            self.with_machine(context, deferred, |machine, _, effects| {
                machine.retry_dead_letters_among(&followers, effects);
            });
        }
    }

    /// Publishes pending dead letters again that are still in flight.
    pub(crate) fn resend_dead_letters(
        self: &Arc<Self>,
        context: &QueueContext,
        entries: &[EntryId],
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, _, effects| {
            machine.resend_dead_letters(entries, effects);
        });
    }

    pub(super) fn enqueue_dead_letter(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        letter: DeadLetterEffect,
        deferred: &mut Deferred,
    ) {
        let letters = state.dead_letters.get_or_insert_default();
        let read = letters.read.take_if(|(id, _)| *id == letter.id);
        if !letter.kept && read.is_none() {
            context.observe(self.id, || QueueEvent::Died(letter.id, letter.reason));
        }
        let loaded = match read {
            Some((_, loaded)) => loaded,
            // Any other is in memory.
            None => context.load_blob(self.store(), &letter.content),
        };
        if !letter.kept {
            context.observe(self.id, || {
                QueueEvent::Removed(letter.id, RemovalReason::DeadLettered)
            });
            state.count_in_transit();
            state.memory.remove_dead_letter(letter.id, &letter.content);
            self.record_removal(context, state, letter.id, &letter.content, letter.expiry);
        }
        context.dead_letters_in_flight.submit();
        deferred.has_dead_letters = true;
        let way = state.machine.way_of(if letter.kept {
            DeadLetterCause::Pending(letter.reason)
        } else {
            DeadLetterCause::Departed(letter.reason)
        });
        let letters = state.dead_letters.get_or_insert_default();
        let progress = letters
            .progress
            .get_or_new(letter.id, RepublishDestination::Configured);
        letters.push(DeadLetterJob {
            entry: letter.id,
            loaded,
            reason: letter.reason,
            delivery_count: letter.delivery_count,
            acquired_count: letter.acquired_count,
            way,
            was_refused: letters.held_routes.was_refused(letter.id),
            history: letter.history,
            progress,
        });
    }

    /// Returns the progress of earlier attempts to republish a message to this destination, or
    /// `None` for a stream.
    pub(crate) fn progress_of(
        &self,
        entry: EntryId,
        destination: RepublishDestination,
    ) -> Option<RepublishProgress> {
        self.with_state(|state| {
            let letters = state.dead_letters.get_or_insert_default();
            letters.progress.get_or_new(entry, destination)
        })
    }

    /// Records which targets a partly failed republish has reached, so that the next attempt skips
    /// them.
    pub(crate) fn record_progress(
        &self,
        context: &QueueContext,
        entry: EntryId,
        mut progress: RepublishProgress,
        taken: &[QueueId],
    ) {
        progress.add(taken, |target| context.queue(target).is_some());
        let Some(mut state) = self.lock() else {
            return;
        };
        // Record it only for a live entry on the leader, because nothing else would remove the
        // record.
        if !self.has_stepped_down(context, &state) && state.machine.entry(entry).is_some() {
            let letters = state.dead_letters.get_or_insert_default();
            letters.progress.record(entry, progress);
        }
    }

    /// Schedules a retry of a pending dead letter, and reports that it is held.
    pub(crate) fn hold_dead_letter(
        self: &Arc<Self>,
        context: &QueueContext,
        attempt: DeadLetterAttempt,
        why: DeadLetterFailure,
        deferred: &mut Deferred,
    ) {
        let entry = attempt.entry;
        self.with_machine(context, deferred, |machine, now, effects| {
            machine.dead_letter_failed(now, &[entry], effects);
        });
        self.with_state(|state| {
            let bytes = state.machine.entry(entry).map(|held| held.bytes);
            if bytes.is_some() {
                let letters = state.dead_letters.get_or_insert_default();
                letters.held_routes.add(entry, attempt.route);
                // Its own targets may have room before the default dead-letter queue does.
                letters.progress.forget_refusal(entry);
            }
            let now = clock::now();
            let (wait, at) = match (why, bytes) {
                (DeadLetterFailure::DefaultQueueFull, _) => (Room, now),
                (DeadLetterFailure::DiskAlarm, _) => (DiskSpace, now),
                (_, Some(bytes)) if attempt.route.is_refused() => {
                    (Refusal, now + delay_after_refusal(bytes))
                }
                _ => return,
            };
            context.waiting_sources.add(wait, self.id, at);
        });
        self.report_held(context, Some(why));
    }

    /// Reports one incident when dead letters begin to be held or the reason changes, and one when
    /// they are released.
    pub(crate) fn report_held(&self, context: &QueueContext, why: Option<DeadLetterFailure>) {
        let before = self.with_state(|state| {
            // Report nothing for a queue that was deleted meanwhile.
            if state.deleted {
                return why;
            }
            let letters = state.dead_letters.get_or_insert_default();
            let before = letters.held.map(|(why, _)| why);
            if before != why {
                letters.held = why.map(|why| (why, clock::now().0));
                match why {
                    Some(_) => context.waiting_sources.add(Target, self.id, Timestamp(0)),
                    None => context.waiting_sources.remove(Target, self.id),
                }
            }
            before
        });
        if before.is_none_or(|before| before == why) {
            return;
        }
        let kind = match why {
            Some(why) => IncidentKind::DeadLettersHeld { why },
            None => IncidentKind::DeadLettersReleased,
        };
        context.report_incident(self, kind);
    }

    /// Ends the report of held dead letters if none is left, as after a purge.
    pub(crate) fn forget_held_if_none(&self, context: &QueueContext) {
        let was_held = self.with_state_unloaded(|state| {
            let is_empty = state.machine.counts().dead_lettering == 0;
            let Some(letters) = state.dead_letters.as_deref_mut().filter(|_| is_empty) else {
                return false;
            };
            letters.held_routes = HeldRoutes::default();
            letters.held.is_some()
        });
        if was_held == Some(true) {
            self.report_held(context, None);
        }
    }

    /// Stores an application's reason for rejecting a delivery. Returns whether the channel has
    /// that delivery.
    pub(crate) fn set_application_reason(
        &self,
        channel: ChannelId,
        entry: EntryId,
        reason: &str,
    ) -> bool {
        self.lock()
            .is_some_and(|mut state| state.machine.set_application_reason(channel, entry, reason))
    }
}

/// A target logs what it refuses, so the retries of a large message are limited to a mebibyte a second.
fn delay_after_refusal(bytes: u32) -> Millis {
    Millis(u64::from(bytes >> 10).max(500))
}

/// A message to be published to its queue's dead-letter exchange.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetterJob {
    pub(crate) entry: EntryId,
    /// The message, or `None` if its stored bytes are damaged.
    pub(crate) loaded: Option<LoadedBlob>,
    pub(crate) reason: DeathReason,
    pub(crate) delivery_count: u32,
    pub(crate) acquired_count: u32,
    pub(crate) way: DeadLetterWay,
    /// Whether a target has refused its last attempt.
    pub(crate) was_refused: bool,
    /// The message's delivery history, if one was recorded.
    pub(crate) history: Option<Box<DeliveryHistory>>,
    /// The progress of earlier attempts.
    pub(crate) progress: RepublishProgress,
}

impl DeadLetterJob {
    pub(crate) fn sender(&self) -> Sender {
        match self.way {
            DeadLetterWay::KeepUntilConfirmed if self.was_refused => Sender::Retry,
            DeadLetterWay::KeepUntilConfirmed => Sender::Publisher,
            _ => Sender::AtMostOnce,
        }
    }

    /// Returns its entry for the removal history, which still lacks the outcome.
    pub(crate) fn removal(&self) -> Removal {
        let blob = self.loaded.as_ref().and_then(LoadedBlob::blob);
        let cause = RemovalCause::Died(self.reason, RemovalReason::DeadLettered);
        let client = self.history.as_ref().and_then(|own| own.client.as_deref());
        Removal {
            client: client.map(str::to_owned),
            ..Removal::single(clock::now(), cause, blob.map(|blob| blob.properties))
        }
    }
}

/// The dead letters of a queue that are not published yet. Only one thread at a time publishes
/// them, including those that other threads add meanwhile, so they keep their order.
#[derive(Default)]
pub(crate) struct OutgoingDeadLetters {
    jobs: Vec<DeadLetterJob>,
    is_publishing: bool,
    /// Those that wait for a metadata lease, in order. They are added again when they are resent.
    awaiting_lease: Vec<EntryId>,
    /// Those that wait for the default dead-letter queue, in order.
    awaiting_default_queue: Vec<EntryId>,
    /// Those of a flood that wait for its creation. The queue no longer has them.
    flood: Vec<DeadLetterJob>,
    /// How many have been added so far, and how many of them have been published.
    added: u64,
    published: u64,
    /// The result of the read for the dead letter whose effect is executed next.
    pub(super) read: Option<(EntryId, Option<LoadedBlob>)>,
    /// Why dead letters are held, and since when (milliseconds since the Unix epoch).
    pub(crate) held: Option<(DeadLetterFailure, u64)>,
    held_routes: HeldRoutes,
    /// Held while a deletion moves the pending ones.
    move_lock: Option<Arc<tokio::sync::Mutex<()>>>,
    /// For each message that some targets refused, the targets that have it.
    pub(crate) progress: ProgressTable,
}

impl OutgoingDeadLetters {
    pub(crate) fn push(&mut self, job: DeadLetterJob) {
        self.added += 1;
        self.jobs.push(job);
    }

    /// Returns whether a deletion is moving the pending dead letters.
    pub(crate) fn is_moving(&self) -> bool {
        let lock = self.move_lock.as_ref();
        lock.is_some_and(|lock| lock.try_lock().is_err())
    }

    /// Takes the next dead letters to publish. Returns `None` if there are none, or if another
    /// thread is publishing. `is_at_it` is true if the caller is already the publishing thread.
    pub(crate) fn take_batch(&mut self, is_at_it: bool) -> Option<Vec<DeadLetterJob>> {
        if self.is_publishing && !is_at_it {
            return None;
        }
        self.published = self.added - self.jobs.len() as u64;
        self.is_publishing = !self.jobs.is_empty();
        self.is_publishing.then(|| mem::take(&mut self.jobs))
    }
}

/// The longest time that a reply waits for dead letters in flight.
const DEAD_LETTER_WAIT_MAX: Duration = Duration::from_millis(100);

/// Counts the dead letters in flight, so that a client that rejects a message finds it in the
/// target queue with its next request.
#[derive(Default)]
pub(crate) struct DeadLettersInFlight {
    submitted: AtomicU64,
    completed: AtomicU64,
    changed: Notify,
}

impl DeadLettersInFlight {
    pub(crate) fn submit(&self) {
        self.submitted.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn complete(&self) {
        self.completed.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_waiters();
    }

    /// Waits until as many dead letters have completed as were submitted before the call. The wait
    /// has a short timeout, because a target queue may have lost its majority.
    pub(crate) async fn wait_all_completed(&self) {
        let submitted = self.submitted.load(Ordering::Acquire);
        let have_completed = || self.completed.load(Ordering::Acquire) >= submitted;
        if have_completed() {
            return;
        }
        // A timeout is not an error for the caller.
        let _ = timeout(DEAD_LETTER_WAIT_MAX, until(&self.changed, have_completed)).await;
    }
}
