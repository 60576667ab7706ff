//! Moves messages that would otherwise be lost to the default dead-letter queue of their vhost.
//!
//! The source queue keeps each message as a pending dead letter until that queue has stored it. While
//! the queue is being created or cannot be reached, the dead letter stays in flight and is listed
//! here, so the source's limit on dead letters in flight bounds the list and the work of a retry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use amqp::Properties;
use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, RemovalReason};
use broker_core::{Millis, Timestamp, VhostName};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Engine;
use super::dead_letter::{DeadLetter, attempt_of};
use super::route::Route;
use super::transient::TransientBatch;
use crate::base::clock;
use crate::format::batch::{Blob, EntryMeta, NewMessage};
use crate::log::completion::{Completion, PeerReceipt};
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::DeadLetterFailure;

/// The delay before dead letters that the default queue did not accept are sent again.
const RETRY_DELAY: Millis = Millis(1_000);

/// The dead letters that wait for a default dead-letter queue, by their source queue.
#[derive(Default)]
pub(super) struct WaitingDeadLetters(Mutex<BTreeMap<QueueId, Waiting>>);

#[derive(Default)]
struct Waiting {
    entries: Vec<EntryId>,
    not_before: Timestamp,
}

impl WaitingDeadLetters {
    fn add(&self, source: QueueId, entry: EntryId, not_before: Timestamp) {
        let mut all = self.0.lock();
        let waiting = all.entry(source).or_insert_with(|| Waiting {
            entries: Vec::new(),
            not_before,
        });
        waiting.entries.push(entry);
    }
}

/// Passes on the outcomes of [`Engine::publish_to_default_queue`].
struct OutcomeSender(mpsc::Sender<(u32, PublishOutcome)>);

impl PeerReceipt for OutcomeSender {
    fn complete(&self, position: u32, outcome: PublishOutcome) {
        // There is room for every outcome, so this fails only if nobody waits any more.
        let _ = self.0.try_send((position, outcome));
    }
}

impl Engine {
    /// Publishes the blobs of dead letters that have no source queue. Returns the outcomes, each with
    /// its position. There are none if the default dead-letter queue is missing.
    pub(crate) fn publish_to_default_queue(
        &self,
        vhost: &VhostName,
        blobs: &[Vec<u8>],
    ) -> mpsc::Receiver<(u32, PublishOutcome)> {
        let (sender, outcomes) = mpsc::channel(blobs.len().max(1));
        let Some(target) = self.default_queue_of(vhost) else {
            return outcomes;
        };
        let route = Arc::new(Route::of(std::iter::once(target)));
        let (receipt, mut turn) = (Arc::new(OutcomeSender(sender)), TransientBatch::default());
        for (position, blob) in (0..).zip(blobs) {
            let Some(blob) = Blob::parse(blob) else {
                receipt.complete(position, PublishOutcome::Rejected);
                continue;
            };
            let (message, properties) =
                (blob.as_new_message(), Properties::trusted(blob.properties));
            let scan = properties.scan();
            let meta = EntryMeta {
                persistent: scan.delivery_mode == Some(2),
                priority: scan.priority,
                published_at: clock::now(),
                is_moved: true,
                ..EntryMeta::default()
            };
            route.admit_internal(self, &message);
            route.send(self, &meta, &message, &mut turn, || {
                Completion::Peer(receipt.clone(), position)
            });
        }
        turn.flush(self);
        outcomes
    }

    /// Sends a pending dead letter to the default dead-letter queue. If it can never fit there, it
    /// is dropped for the reason `if_dropped`.
    pub(super) fn send_to_default_queue(
        &self,
        source: &Arc<Queue>,
        job: &DeadLetterJob,
        strategy: DeathStrategy,
        if_dropped: RemovalReason,
    ) {
        let mut attempt = attempt_of(job);
        attempt.fallback = Some(strategy);
        let Some(target) = self.default_queue_of(&source.vhost) else {
            return (self.waiting_dead_letters).add(source.id, job.entry, Timestamp::default());
        };
        if self.is_reading_sources(&target) {
            return (self.waiting_dead_letters).add(
                source.id,
                job.entry,
                clock::now() + RETRY_DELAY,
            );
        }
        let Some(letter) = DeadLetter::with_any_headers(source, job) else {
            return self.hold_dead_letter(source, attempt, DeadLetterFailure::Unreadable);
        };
        let message = letter.message();
        if self.exceeds_default_queue(&target, &message) {
            return self.finish_dead_letter(source, attempt, job.removal(), if_dropped);
        }
        let route = Arc::new(Route::of(std::iter::once(target)));
        route.admit_internal(self, &message);
        let attempt = (attempt, job.progress.clone());
        self.send_dead_letter(
            source,
            attempt,
            job.removal(),
            &[route],
            &letter.meta,
            &message,
        );
    }

    fn default_queue_of(&self, vhost: &VhostName) -> Option<Arc<Queue>> {
        let metadata = self.metadata.read();
        let id = metadata
            .vhost(vhost)
            .ok()?
            .queue(DEFAULT_DEAD_LETTER_QUEUE)?
            .id;
        drop(metadata);
        self.context.queue(id)
    }

    /// Returns whether a queue knows so few of its sources that it might take a new message for the
    /// largest one. A scan is then due.
    fn is_reading_sources(&self, target: &Queue) -> bool {
        let limits = self.metadata.read().defaults().default_dead_letter_queues;
        target.is_default_dead_letter_queue
            && self.context.leads(target.driver)
            && target
                .unread_source_bytes()
                .min(target.counts().ready_bytes)
                > limits.queue_bytes_max() / 2
    }

    /// Returns whether a message would displace all others and then be dropped itself.
    fn exceeds_default_queue(&self, target: &Queue, message: &NewMessage<'_>) -> bool {
        let limits = self.metadata.read().defaults().default_dead_letter_queues;
        let bytes = u64::from(target.logical_bytes(message.lengths()));
        target.is_default_dead_letter_queue && bytes > limits.queue_bytes_max()
    }

    /// Schedules a retry of a dead letter that the default dead-letter queue did not accept.
    pub(super) fn retry_default_queue(&self, source: &Queue, entry: EntryId) {
        let not_before = clock::now() + RETRY_DELAY;
        self.waiting_dead_letters.add(source.id, entry, not_before);
        source.report_held(&self.context, Some(DeadLetterFailure::Refused));
    }

    /// Sends the waiting dead letters that are due again. Returns the vhosts whose default
    /// dead-letter queue has to be created first.
    pub(crate) fn resend_to_default_queues(&self, now: Timestamp) -> BTreeSet<VhostName> {
        let sources = Vec::from_iter(self.waiting_dead_letters.0.lock().keys().copied());
        let mut missing = BTreeSet::new();
        for id in sources {
            let source = self
                .context
                .queue(id)
                .filter(|source| !self.context.is_remote(source));
            if let Some(source) = &source
                && self.default_queue_of(&source.vhost).is_none()
            {
                missing.insert(source.vhost.clone());
                continue;
            }
            let mut all = self.waiting_dead_letters.0.lock();
            // A clock that was set back must not postpone the retry.
            let is_due = |at: Timestamp| at <= now || at > now + RETRY_DELAY + RETRY_DELAY;
            if source.is_some() && all.get(&id).is_some_and(|own| !is_due(own.not_before)) {
                continue;
            }
            let entries = all.remove(&id).unwrap_or_default().entries;
            drop(all);
            if let Some(source) = source {
                self.with_queue(&source, |deferred| {
                    source.resend_dead_letters(&self.context, &entries, deferred)
                });
            }
        }
        missing
    }
}
