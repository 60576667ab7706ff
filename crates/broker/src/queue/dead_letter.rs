//! The queue's part in dead-lettering: it counts deaths, lines up their dead letters, and keeps
//! those that no target has taken. `engine::dead_letter` publishes them.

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

/// A dead letter that the machine wants published.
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
    /// A message died. Messages of a delayed exchange do not: their time has come.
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

    /// A dead letter that was not kept has gone its way, or nowhere.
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
        // Read before its place is given back.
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

    /// What earlier attempts to republish a message to this destination have achieved.
    pub(crate) fn progress_of(&self, entry: EntryId, destination: Destination) -> Progress {
        self.with_state(|state| {
            let letters = state.letters.get_or_insert_default();
            letters.progress.of(entry, destination)
        })
    }

    /// An attempt to republish a message has not reached all targets: the next one leaves out those that have it.
    pub(crate) fn note_progress(
        &self,
        context: &QueueContext,
        entry: EntryId,
        mut progress: Progress,
        taken: &[QueueId],
    ) {
        progress.add(taken, |target| context.queue(target).is_some());
        let mut state = self.state.lock();
        // Otherwise nothing would free the row.
        if !self.has_stepped_down(context, &state) && state.machine.entry(entry).is_some() {
            let letters = state.letters.get_or_insert_default();
            letters.progress.note(entry, progress);
        }
    }

    /// At-least-once dead letters: all targets have the message, or why not.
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
        // One that went says nothing of others.
        if outcome.is_err() || !self.with_state(|state| state.machine.has_held_dead_letters()) {
            self.note_held(context, outcome.err());
        }
    }

    /// The topology has changed: dead letters that are held may go now.
    pub(crate) fn retry_dead_letters(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        self.act(context, after, |machine, _, effects| {
            machine.retry_dead_letters(effects);
        });
    }

    /// Tells once when dead letters begin to be held, or are held for another reason, and once
    /// when they go again.
    fn note_held(&self, context: &QueueContext, why: Option<HeldBecause>) {
        let before = self.with_state(|state| {
            // Nothing is told of a queue that was deleted meanwhile.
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

    /// Keeps an application's reason for a delivery. Answers whether the channel holds it.
    pub(crate) fn note_reason(&self, holder: HolderId, entry: EntryId, reason: &str) -> bool {
        self.with_state(|state| state.machine.note_reason(holder, entry, reason))
    }
}

/// A message that leaves a queue for its dead-letter exchange.
#[derive(Debug)]
pub(crate) struct DeadLetterJob {
    pub(crate) entry: EntryId,
    /// The message; `None` if what is stored is damaged.
    pub(crate) loaded: Option<LoadedBlob>,
    pub(crate) reason: DeathReason,
    pub(crate) delivery_count: u32,
    pub(crate) acquired_count: u32,
    /// The queue keeps the message until every target has confirmed.
    pub(crate) kept: bool,
    /// What it went through, if anything is known.
    pub(crate) past: Option<Box<Past>>,
    /// What earlier attempts have achieved.
    pub(crate) progress: Progress,
}

/// Dead letters of a queue that are not published yet. One thread at a time is at it, whoever causes further deaths
/// meanwhile: letters leave in the order in which they died.
#[derive(Default)]
pub(crate) struct Departing {
    waiting: Vec<DeadLetterJob>,
    is_served: bool,
    /// Why others are held, and since when (milliseconds since the epoch).
    pub(crate) held: Option<(HeldBecause, u64)>,
    /// Which targets have the messages that others refused.
    pub(crate) progress: ProgressTable,
}

impl Departing {
    pub(crate) fn push(&mut self, job: DeadLetterJob) {
        self.waiting.push(job);
    }

    /// What is to be published next, by whoever is at it already, or begins.
    pub(crate) fn next(&mut self, is_at_it: bool) -> Option<Vec<DeadLetterJob>> {
        if self.is_served && !is_at_it {
            return None;
        }
        self.is_served = !self.waiting.is_empty();
        self.is_served.then(|| mem::take(&mut self.waiting))
    }
}

/// How long an answer waits for dead letters on their way.
const LETTERS_WITHIN: Duration = Duration::from_millis(100);

/// Dead letters on their way to their queues. Whoever has rejected a message and asks the next question finds it
/// where it went.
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

    /// Returns when about all that have departed by now have landed, and soon in any case: a queue may be without
    /// its majority.
    pub(crate) async fn all_landed(&self) {
        let departed = self.departed.load(Ordering::Acquire);
        let have_landed = || self.landed.load(Ordering::Acquire) >= departed;
        if have_landed() {
            return;
        }
        // Late ones are no fault of whoever asks.
        let _ = timeout(LETTERS_WITHIN, until(&self.news, have_landed)).await;
    }
}
