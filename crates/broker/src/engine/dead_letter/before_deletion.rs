//! Moves the pending dead letters of a queue to the default dead-letter queue before its deletion is
//! proposed. That needs no target and no room in that queue.
//!
//! The leader removes each one only when that queue has stored it, so a crash or a failover can duplicate
//! it but not lose it. The copies go through the journal, which has a reserve on a full disk. What that queue
//! refuses, or does not store in time, waits for it in a file (`dead_letter_files`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::{DeadLetterCause, DeadLetterRules, DeathReason};
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, RemovalReason};
use tokio::time::{Instant, sleep, timeout_at};

use crate::base::{clock, offload};
use crate::engine::Engine;
use crate::engine::dead_letter_files::{FileContent, SaveOutcome, encode_dead_letter};
use crate::log::completion::DeadLetterAttempt;
use crate::log::held_route::HeldRoute;
use crate::queue::Queue;
use crate::queue::dead_letter::waits::DeadLetterWait;
use crate::stats::history::{Removal, RemovalCause};

/// No more dead letters are read once the unconfirmed ones have this size.
const BATCH_BYTES: usize = 1 << 20;
/// How long the default dead-letter queue may take to store a batch. It is less than the time limit of a
/// call from another node.
const STALL_MAX: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Dead letters on their way. Both lists have the same order.
#[derive(Default)]
struct Batch {
    blobs: Vec<Vec<u8>>,
    removals: Vec<(DeadLetterAttempt, Removal)>,
}

impl Engine {
    /// Moves the present dead letters of a queue, if this node leads it. Returns false if some are
    /// left, so that the queue must not be deleted yet.
    pub(crate) async fn move_dead_letters_before_deletion(&self, id: QueueId) -> bool {
        let queue = self.context.queue(id);
        let Some(queue) = queue.filter(|queue| queue.leads_dead_letters(&self.context)) else {
            return true;
        };
        // An ordinary queue of that name has nowhere to move them yet.
        let target = self.default_queue_of(&queue.vhost).map(|target| target.id);
        if target == Some(id) {
            return true;
        }
        // A repeated request must not send second copies.
        let turn = queue.dead_letter_move_lock().lock_owned().await;
        let rules = DeadLetterRules::of(&self.settings_of(&queue));
        let mut pending = queue.pending_dead_letters().into_iter();
        while !pending.as_slice().is_empty() {
            let batch = offload::blocking(|| self.read_for_deletion(&queue, rules, &mut pending));
            if !self.move_for_deletion(&queue, batch).await {
                return false;
            }
        }
        drop(turn);
        // Those of a flood may have waited for the creation of the default queue.
        self.resend_dead_letters(&queue, DeadLetterWait::DefaultQueue);
        true
    }

    /// Skips those that are not kept, have left meanwhile or cannot be read.
    fn read_for_deletion(
        &self,
        queue: &Queue,
        rules: DeadLetterRules,
        pending: &mut impl Iterator<Item = (EntryId, DeathReason)>,
    ) -> Batch {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        while bytes < BATCH_BYTES
            && let Some((entry, reason)) = pending.next()
        {
            let way = rules.way(DeadLetterCause::SourceDeleted(reason));
            if !way.is_kept() {
                continue;
            }
            let loaded = queue.load_entry(&self.context, entry).flatten();
            let Some(blob) = loaded.as_ref().and_then(|loaded| loaded.blob()) else {
                continue;
            };
            let encoded = encode_dead_letter(way, &queue.name, &blob, reason.name());
            bytes += encoded.len();
            batch.blobs.push(encoded);
            let attempt = DeadLetterAttempt {
                entry,
                reason,
                way: rules.way(DeadLetterCause::Pending(reason)),
                route: HeldRoute::Other(0),
                reservation: None,
                fallback: None,
            };
            let cause = RemovalCause::Died(reason, RemovalReason::DeadLettered);
            let removal = Removal::single(clock::now(), cause, Some(blob.properties));
            batch.removals.push((attempt, removal));
        }
        batch
    }

    async fn move_for_deletion(&self, queue: &Arc<Queue>, mut batch: Batch) -> bool {
        let end = Instant::now() + STALL_MAX;
        while !batch.blobs.is_empty() && self.context.has_queue(queue.id) {
            let is_stopping = self.context.is_stopping.load(Ordering::Acquire);
            if is_stopping || !self.context.leads(queue.driver) {
                return false;
            }
            queue.extend_deletion();
            if Instant::now() >= end {
                return self.save_for_deletion(queue, batch);
            }
            if self.default_queue_of(&queue.vhost).is_none() {
                queue.request_default_queue(&self.context);
            } else if self.has_lease() {
                batch = self.send_for_deletion(queue, batch, end).await;
                return batch.blobs.is_empty() || self.save_for_deletion(queue, batch);
            }
            sleep(RETRY_DELAY).await;
        }
        true
    }

    /// Leaves in a file what the default queue has not stored, and removes it from the queue.
    fn save_for_deletion(&self, queue: &Arc<Queue>, batch: Batch) -> bool {
        let (content, blobs) = (FileContent::BeforeDeletion, batch.blobs.iter().map(Ok));
        if !self.context.leads(queue.driver)
            || self.save_dead_letters(content, queue, blobs) != SaveOutcome::Written
        {
            return false;
        }
        for (attempt, removal) in batch.removals {
            let outcome = RemovalReason::DefaultDeadLetterQueue;
            self.finish_dead_letter(queue, attempt, removal, outcome);
        }
        true
    }

    /// Sends a batch once, and removes what is stored from the queue. Returns the rest.
    async fn send_for_deletion(&self, queue: &Arc<Queue>, batch: Batch, end: Instant) -> Batch {
        let mut outcomes = self.publish_to_default_queue(&queue.vhost, &batch.blobs);
        let mut stored = vec![false; batch.blobs.len()];
        for _ in 0..stored.len() {
            let Ok(Some((position, outcome))) = timeout_at(end, outcomes.recv()).await else {
                break;
            };
            stored[position as usize] = outcome == PublishOutcome::Stored;
        }
        let mut rest = Batch::default();
        let letters = batch.blobs.into_iter().zip(batch.removals);
        for ((blob, (attempt, removal)), is_stored) in letters.zip(stored) {
            if is_stored && self.context.leads(queue.driver) {
                let outcome = RemovalReason::DefaultDeadLetterQueue;
                self.finish_dead_letter(queue, attempt, removal, outcome);
            } else {
                rest.blobs.push(blob);
                rest.removals.push((attempt, removal));
            }
        }
        rest
    }
}
