//! The queue's part of dead-lettering. It counts deaths, collects the dead letters in order, and
//! keeps those that their targets have not accepted. `engine::dead_letter` publishes them.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker_core::dead_letter::DeathReason;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, HolderId, Past};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::base::clock;
use crate::base::wait::until;
use crate::format::message_ref::{Content, LoadedBlob};
use crate::log::republish_progress::{Destination, Progress, ProgressTable};
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::{HeldBecause, IncidentKind};

/// A dead letter that the state machine has asked to publish.
pub(super) struct Letter {
    pub(super) id: EntryId,
    pub(super) content: Content,
    pub(super) reason: DeathReason,
    pub(super) delivery_count: u32,
    pub(super) acquired_count: u32,
    pub(super) kept: bool,
    pub(super) past: Option<Box<Past>>,
}

impl Queue {
    /// Counts a dead-lettered message. The store of a delayed exchange counts nothing, because its
    /// messages leave when they are due.
    pub(super) fn died(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        reason: DeathReason,
        strategy: DeathStrategy,
    ) {
        if self.holds_for.is_some() {
            return;
        }
        let deaths = state.deaths.get_or_insert_default();
        deaths.died(reason, strategy);
        context.stats.traffic.died(self.kind, reason, strategy);
        let queue = (self.id, &self.vhost, &self.name);
        context.stats.death_log.died(queue, reason, strategy);
    }

    /// Counts a dead letter that the queue did not keep, after it was published or dropped.
    pub(crate) fn letter_left(
        &self,
        context: &QueueContext,
        reason: DeathReason,
        strategy: DeathStrategy,
    ) {
        self.with_state(|state| self.died(context, state, reason, strategy));
    }

    pub(super) fn send_letter(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        letter: Letter,
        after: &mut After,
    ) {
        // Load the message before its storage is released.
        let loaded = context.load(self.store(), &letter.content);
        if !letter.kept {
            state.memory.dead_letter_leaves(letter.id, &letter.content);
            self.ended(context, state, letter.id, &letter.content);
        }
        context.letters.departed();
        after.has_letters = true;
        let letters = state.letters.get_or_insert_default();
        let progress = letters.progress.of(letter.id, Destination::Configured);
        letters.push(DeadLetterJob {
            entry: letter.id,
            loaded,
            reason: letter.reason,
            delivery_count: letter.delivery_count,
            acquired_count: letter.acquired_count,
            kept: letter.kept,
            past: letter.past,
            progress,
        });
    }

    /// Returns the progress of earlier attempts to republish a message to this destination.
    pub(crate) fn progress_of(&self, entry: EntryId, destination: Destination) -> Progress {
        self.with_state(|state| {
            let letters = state.letters.get_or_insert_default();
            letters.progress.of(entry, destination)
        })
    }

    /// Records which targets a partly failed republish has reached, so that the next attempt skips
    /// them.
    pub(crate) fn note_progress(
        &self,
        context: &QueueContext,
        entry: EntryId,
        mut progress: Progress,
        taken: &[QueueId],
    ) {
        progress.add(taken, |target| context.queue(target).is_some());
        let mut state = self.state.lock();
        // Record it only for a live entry on the leader, because nothing else would remove the
        // record.
        if !self.has_stepped_down(context, &state) && state.machine.entry(entry).is_some() {
            let letters = state.letters.get_or_insert_default();
            letters.progress.note(entry, progress);
        }
    }

    /// Completes an at-least-once dead letter: either all targets have it, or `outcome` says why
    /// not.
    pub(crate) fn dead_lettered(
        self: &Arc<Self>,
        context: &QueueContext,
        entry: EntryId,
        outcome: Result<(), HeldBecause>,
        after: &mut After,
    ) {
        self.act(context, after, |machine, now, effects| match outcome {
            Ok(()) => machine.dead_lettered(&[entry], effects),
            Err(_) => machine.dead_letter_failed(now, &[entry], effects),
        });
        // One success does not mean that the other dead letters are no longer held.
        if outcome.is_err() || !self.with_state(|state| state.machine.has_held_dead_letters()) {
            self.note_held(context, outcome.err());
        }
    }

    /// Retries the held dead letters after the topology has changed.
    pub(crate) fn retry_dead_letters(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        self.act(context, after, |machine, _, effects| {
            machine.retry_dead_letters(effects);
        });
    }

    /// Reports one incident when dead letters begin to be held or the reason changes, and one when
    /// they are released.
    fn note_held(&self, context: &QueueContext, why: Option<HeldBecause>) {
        let before = self.with_state(|state| {
            // Report nothing for a queue that was deleted meanwhile.
            if state.deleted {
                return why;
            }
            let letters = state.letters.get_or_insert_default();
            let before = letters.held.map(|(why, _)| why);
            if before != why {
                letters.held = why.map(|why| (why, clock::now().0));
            }
            before
        });
        if before == why {
            return;
        }
        context.dead_letters_held(self.id, why.is_some());
        let kind = match why {
            Some(why) => IncidentKind::DeadLettersHeld { why },
            None => IncidentKind::DeadLettersReleased,
        };
        context.incident(self, kind);
    }

    /// Stores an application's reason for rejecting a delivery. Returns whether the channel has
    /// that delivery.
    pub(crate) fn note_reason(&self, holder: HolderId, entry: EntryId, reason: &str) -> bool {
        self.with_state(|state| state.machine.note_reason(holder, entry, reason))
    }
}

/// A message to be published to its queue's dead-letter exchange.
#[derive(Debug)]
pub(crate) struct DeadLetterJob {
    pub(crate) entry: EntryId,
    /// The message, or `None` if its stored bytes are damaged.
    pub(crate) loaded: Option<LoadedBlob>,
    pub(crate) reason: DeathReason,
    pub(crate) delivery_count: u32,
    pub(crate) acquired_count: u32,
    /// Whether the queue keeps the message until every target has confirmed it.
    pub(crate) kept: bool,
    /// The message's delivery history, if one was recorded.
    pub(crate) past: Option<Box<Past>>,
    /// The progress of earlier attempts.
    pub(crate) progress: Progress,
}

/// The dead letters of a queue that are not published yet. Only one thread at a time publishes
/// them, including those that other threads add meanwhile, so they keep their order.
#[derive(Default)]
pub(crate) struct Departing {
    waiting: Vec<DeadLetterJob>,
    is_served: bool,
    /// Why dead letters are held, and since when (milliseconds since the Unix epoch).
    pub(crate) held: Option<(HeldBecause, u64)>,
    /// For each message that some targets refused, the targets that have it.
    pub(crate) progress: ProgressTable,
}

impl Departing {
    pub(crate) fn push(&mut self, job: DeadLetterJob) {
        self.waiting.push(job);
    }

    /// Takes the next dead letters to publish. Returns `None` if there are none, or if another
    /// thread is publishing. `is_at_it` is true if the caller is already the publishing thread.
    pub(crate) fn next(&mut self, is_at_it: bool) -> Option<Vec<DeadLetterJob>> {
        if self.is_served && !is_at_it {
            return None;
        }
        self.is_served = !self.waiting.is_empty();
        self.is_served.then(|| mem::take(&mut self.waiting))
    }
}

/// The longest time that a reply waits for dead letters in flight.
const LETTERS_WITHIN: Duration = Duration::from_millis(100);

/// Counts the dead letters in flight, so that a client that rejects a message finds it in the
/// target queue with its next request.
#[derive(Default)]
pub(crate) struct LettersUnderWay {
    departed: AtomicU64,
    landed: AtomicU64,
    news: Notify,
}

impl LettersUnderWay {
    pub(crate) fn departed(&self) {
        self.departed.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn landed(&self) {
        self.landed.fetch_add(1, Ordering::AcqRel);
        self.news.notify_waiters();
    }

    /// Waits until as many dead letters have completed as were submitted before the call. The wait
    /// has a short timeout, because a target queue may have lost its majority.
    pub(crate) async fn all_landed(&self) {
        let departed = self.departed.load(Ordering::Acquire);
        let have_landed = || self.landed.load(Ordering::Acquire) >= departed;
        if have_landed() {
            return;
        }
        // A timeout is not an error for the caller.
        let _ = timeout(LETTERS_WITHIN, until(&self.news, have_landed)).await;
    }
}
