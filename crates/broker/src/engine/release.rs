//! Moves parked messages into their queues when there is capacity, and rejects those that have
//! waited too long. A *parked* message is one that admission control has not let into its queue
//! yet.

use std::sync::Arc;

use broker_core::channel::PublishOutcome;
use broker_core::queue::RemovalReason;
use broker_core::{Millis, Refusal, Timestamp};

use super::route::Route;
use super::transient::TransientBatch;
use super::{Engine, complete};
use crate::format::batch::Blob;
use crate::log::completion::Completion;
use crate::queue::Queue;
use crate::queue::admission::ReleasedBatch;
use crate::queue::admission::commit_turn::TurnState;
use crate::queue::admission::parked::{ParkedContent, ParkedPublish};
use crate::queue::admission::readers::Readers;
use crate::stats::flow::count;
use crate::stats::incidents::IncidentKind;

/// The most bytes that the deletion of a queue returns to one channel. They are all in memory at once.
const RETURNED_BYTES_MAX: u64 = 4 << 20;

impl Engine {
    /// Enqueues the parked messages that fit now, and unblocks the channels that no longer wait for
    /// the queue.
    pub(crate) fn release_parked(&self, queue: &Arc<Queue>) {
        let cluster = self.cluster();
        let leader = cluster
            .as_ref()
            .and_then(|cluster| cluster.capacity_leader(queue));
        queue.admission.update_readers(|| self.readers_of(queue));
        loop {
            let ReleasedBatch {
                messages,
                grants,
                reports,
            } = queue
                .admission
                .next_batch(&self.context, queue, leader.is_some());
            let is_last = messages.is_empty() && grants.is_empty();
            if let Some(cluster) = &cluster {
                cluster.distribute_grants(queue, grants);
                if let Some(leader) = leader.filter(|_| !reports.is_empty()) {
                    cluster.send_reports(queue.id, leader, reports);
                }
            }
            if !messages.is_empty() {
                self.publish_parked(queue, messages);
                queue.admission.end_batch();
            }
            if is_last {
                return;
            }
        }
    }

    /// Returns the queue's readers. For a queue that another node leads, they can be a second old.
    pub(crate) fn readers_of(&self, queue: &Queue) -> Readers {
        let cluster = self.cluster();
        let reported = cluster.and_then(|cluster| cluster.readers_at_leader(queue));
        reported.unwrap_or_else(|| {
            let local = queue.with_state_unloaded(|state| {
                Readers::of(&state.machine.counts(), &state.clients.traffic)
            });
            local.unwrap_or_default()
        })
    }

    fn publish_parked(&self, queue: &Arc<Queue>, batch: Vec<ParkedPublish>) {
        let ttl_ms = queue.admission.message_ttl_ms();
        let route = Arc::new(Route::of(std::iter::once(queue.clone())));
        let mut turn = TransientBatch::default();
        for parked in batch {
            let (stored, completion, delay_ms) = match parked.content {
                ParkedContent::Message {
                    message,
                    completion,
                    delay_ms,
                } => (message, completion, delay_ms),
                ParkedContent::Commit(commit) => {
                    if !commit.finish(TurnState::Granted) {
                        queue
                            .admission
                            .release_reservation(&self.context, queue, commit.load);
                    }
                    continue;
                }
            };
            completion.mark_submitted();
            let bytes = stored.blob();
            let Some(blob) = bytes.as_deref().and_then(Blob::parse) else {
                queue.count_never_enqueued(&self.context, RemovalReason::Unreadable, 1);
                complete::report_outcomes(self, &[completion], |_| PublishOutcome::Rejected);
                continue;
            };
            let message = blob.as_new_message();
            let mut meta = stored.meta;
            // The time spent parked counts towards the queue's message TTL.
            let by_queue = ttl_ms.map(|ttl_ms| meta.published_at + Millis(ttl_ms));
            meta.expires_at = meta.expires_at.into_iter().chain(by_queue).min();
            if let Some(delay_ms) = delay_ms {
                // In a delay store, the expiry is the end of the delay.
                meta.expires_at = Some(meta.published_at + Millis(delay_ms));
            }
            let mut completion = Some(completion);
            route.send(self, &meta, &message, &mut turn, || {
                completion.take().unwrap_or(Completion::Ignored)
            });
        }
        turn.flush(self);
    }

    /// Rejects the messages that have waited too long for a queue. Returns whether the queue needs
    /// another check.
    pub(super) fn expire_parked(&self, queue: &Queue, now: Timestamp) -> bool {
        let expired = queue.admission.poll(&self.context, queue, now);
        if !expired.messages.is_empty() {
            let each = expired.messages.iter().map(|parked| parked.load().messages);
            let messages: u64 = each.sum();
            count(&self.context.flow.counters.timed_out, messages);
            for parked in &expired.messages {
                if let ParkedContent::Message { completion, .. } = &parked.content
                    && let Completion::Channel { channel, .. } = completion
                {
                    channel.count_refused(queue.id);
                }
            }
            self.context
                .report_incident(queue, IncidentKind::WaitedTooLong { messages });
            let outcomes = (PublishOutcome::Rejected, TurnState::TimedOut(expired.limit));
            complete_parked(self, expired.messages, outcomes);
        }
        for channel in expired
            .channels
            .iter()
            .filter(|channel| channel.is_fire_and_forget())
        {
            channel.close_for_refusal(&self.context.flow, &queue.vhost, &queue.name);
        }
        expired.needs_another_check
    }
}

/// Completes what was parked for a queue that has been deleted. Its commits continue. Its messages are
/// rejected, because the deletion did not count them and a successor may be waiting for them. A
/// publisher without confirms gets them back if possible, and otherwise its channel is closed.
pub(crate) fn complete_for_deleted_queue(
    engine: &Engine,
    queue: &Queue,
    parked: Vec<ParkedPublish>,
) {
    let is_loss = !queue.ends_with_its_clients();
    let mut returned_bytes = 0;
    for parked in &parked {
        if let ParkedContent::Message {
            message,
            completion,
            ..
        } = &parked.content
            && let Some(channel) = completion.plain_publisher()
        {
            let is_closed = channel.flow.lock().is_closed;
            if message.is_returnable
                && !is_closed
                && returned_bytes + message.len <= RETURNED_BYTES_MAX
                && let Some(bytes) = message.blob()
                && let Some(blob) = Blob::parse(&bytes)
            {
                returned_bytes += message.len;
                channel.return_unroutable(&blob.as_new_message());
            } else if is_loss {
                channel
                    .plain_publishes
                    .record_loss(|| Refusal::QueueNotFound {
                        queue: queue.name.clone(),
                        vhost: queue.vhost.clone(),
                    });
                channel.close_for_loss();
            }
        }
    }
    complete_parked(
        engine,
        parked,
        (PublishOutcome::Rejected, TurnState::Granted),
    );
}

/// Reports one outcome for the parked messages that will not be enqueued, and one for the commits.
fn complete_parked(
    engine: &Engine,
    parked: Vec<ParkedPublish>,
    (of_messages, of_commits): (PublishOutcome, TurnState),
) {
    let mut completions: Vec<Completion> = Vec::new();
    for parked in parked {
        match parked.content {
            ParkedContent::Message { completion, .. } => {
                completion.mark_submitted();
                completions.push(completion);
            }
            ParkedContent::Commit(commit) => {
                commit.finish(of_commits);
            }
        }
    }
    complete::report_outcomes(engine, &completions, |_| of_messages);
}
