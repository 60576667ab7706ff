//! Moves messages that would otherwise be lost to the default dead-letter queue of their vhost.
//!
//! The source queue keeps each message as a pending dead letter until that queue has stored it. Only
//! one of a flood has left its source already.

use std::sync::Arc;

use amqp::Properties;
use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::{DEFAULT_DEAD_LETTER_QUEUE, mark_giving_way};
use broker_core::queue::RemovalReason;
use broker_core::{Millis, Timestamp, VhostName};
use tokio::sync::mpsc;

use super::DeadLetter;
use crate::base::clock;
use crate::engine::Engine;
use crate::engine::route::Route;
use crate::engine::transient::TransientBatch;
use crate::format::batch::{Blob, EntryMeta};
use crate::log::completion::{Completion, DeadLetterAttempt, PeerReceipt};
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::incidents::DeadLetterFailure;

/// The delay before dead letters that the default queue did not accept are sent again.
pub(super) const RETRY_DELAY: Millis = Millis(1_000);

/// Passes on the outcomes of [`Engine::publish_to_default_queue`].
struct OutcomeSender(mpsc::Sender<(u32, PublishOutcome)>);

impl PeerReceipt for OutcomeSender {
    fn complete(&self, position: u32, outcome: PublishOutcome) {
        // There is room for every outcome, so this fails only if nobody waits any more.
        let _ = self.0.try_send((position, outcome));
    }
}

impl Engine {
    /// Publishes the blobs of dead letters that have no source queue, even to a full queue. Returns the outcomes, each with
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

    /// Sends a pending dead letter to the default dead-letter queue, or holds it while that is full. One
    /// that gives way never waits for room. If it cannot fit at all, it is dropped for the reason
    /// `if_dropped`.
    pub(in crate::engine) fn send_to_default_queue(
        &self,
        source: &Arc<Queue>,
        job: &DeadLetterJob,
        mut attempt: DeadLetterAttempt,
        (strategy, if_dropped): (DeathStrategy, RemovalReason),
    ) {
        attempt.fallback = Some(strategy);
        let Some(mut letter) = DeadLetter::with_any_headers(source, job) else {
            if !attempt.way.is_kept() {
                let outcome = RemovalReason::Unreadable;
                return self.finish_dead_letter(source, attempt, job.removal(), outcome);
            }
            return self.hold_dead_letter(source, attempt, DeadLetterFailure::Unreadable);
        };
        let Some(target) = self.default_queue_of(&source.vhost) else {
            return if attempt.way.is_kept() {
                source.wait_for_default_queue(&self.context, job.entry, Timestamp(0))
            } else if self.has_lease() {
                source.keep_until_default_queue(&self.context, job.clone())
            } else {
                // It would wait in memory for as long as the outage lasts.
                self.finish_dead_letter(source, attempt, job.removal(), if_dropped)
            };
        };
        let room = self.room_in(&target);
        let is_full = room.is_some_and(|room| room.is_full());
        let gives_way = attempt.way.gives_way(job.progress.is_unreached, is_full);
        if gives_way && let Some(marked) = mark_giving_way(Properties::trusted(&letter.properties))
        {
            letter.properties = marked;
        }
        let message = letter.message();
        let bytes = u64::from(target.logical_bytes(message.lengths()));
        match room {
            Some(room) if gives_way && bytes > room.space.giving_way_bytes_max => {
                return self.finish_dead_letter(source, attempt, job.removal(), if_dropped);
            }
            Some(room) if !gives_way && attempt.way.is_kept() => {
                let free_bytes = room.space.bytes_max.saturating_sub(room.bytes);
                if !(self.context.dead_letter_room).reserve(target.id, bytes, free_bytes) {
                    let why = DeadLetterFailure::DefaultQueueFull;
                    return self.hold_dead_letter(source, attempt, why);
                }
                attempt.reservation = Some((target.id, bytes));
            }
            _ => {}
        }
        let route = Arc::new(Route::of(std::iter::once(target)));
        route.admit_internal(self, &message);
        let attempt = (attempt, job.progress.clone(), None);
        self.send_dead_letter(source, attempt, job.removal(), &[route], |_| {
            (&letter.meta, &message)
        });
    }

    pub(in crate::engine) fn default_queue_of(&self, vhost: &VhostName) -> Option<Arc<Queue>> {
        let metadata = self.metadata.read();
        let id = metadata
            .vhost(vhost)
            .ok()?
            .queue(DEFAULT_DEAD_LETTER_QUEUE)?
            .id;
        drop(metadata);
        self.context.queue(id)
    }
}
