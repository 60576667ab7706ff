//! Moves parked messages into their queues when there is capacity, and gives up those that have
//! waited too long. A *parked* message is one that admission control has not let into its queue
//! yet.

use std::sync::Arc;

use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::GiveUpReason;
use broker_core::flow::GivenUpSpace;
use broker_core::queue::RemovalReason;
use broker_core::{Millis, Timestamp};

use super::route::Route;
use super::transient::TransientBatch;
use super::{Engine, complete};
use crate::client::ack_barrier::AckBarrier;
use crate::format::batch::Blob;
use crate::log::completion::Completion;
use crate::queue::Queue;
use crate::queue::admission::ReleasedBatch;
use crate::queue::admission::commit_turn::TurnState;
use crate::queue::admission::parked::{ParkedContent, ParkedMessage, ParkedPublish};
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
        let mut unchecked_bytes = 0;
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
                unchecked_bytes += messages
                    .iter()
                    .map(|parked| parked.load().memory_bytes)
                    .sum::<u64>();
                self.publish_parked(queue, messages);
                queue.admission.end_batch();
            }
            // This may be the task that would otherwise check the memory, and a gigabyte can be parked.
            if unchecked_bytes >= self.context.write_backlog.step_bytes() as u64 {
                unchecked_bytes = 0;
                self.check_memory();
                self.page_out_near_watermark(0);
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

    pub(super) fn publish_parked(&self, queue: &Arc<Queue>, batch: Vec<ParkedPublish>) {
        let ttl_ms = queue.admission.message_ttl_ms();
        let route = Arc::new(Route::of(std::iter::once(queue.clone())));
        let mut turn = TransientBatch::default();
        // The acks that follow these messages must not overtake them.
        let mut barriers = Vec::new();
        for parked in batch {
            let (stored, completion, delay_ms) = match parked.content {
                ParkedContent::Message {
                    message,
                    completion,
                    delay_ms,
                    barrier,
                } => {
                    barriers.push(barrier);
                    (message, completion, delay_ms)
                }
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
                barriers
                    .pop()
                    .flatten()
                    .into_iter()
                    .for_each(AckBarrier::fail);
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

    fn given_up_space(&self, queue: &Queue) -> GivenUpSpace {
        if !self.uses_default_queue_for_given_up(queue) {
            GivenUpSpace::Off
        } else if self.context.dead_letter_room.takes_given_up(&queue.vhost) {
            GivenUpSpace::Free
        } else {
            GivenUpSpace::Full
        }
    }

    /// Gives up the messages that have waited too long for a queue. Returns whether the queue needs
    /// another check.
    pub(super) fn expire_parked(&self, queue: &Arc<Queue>, now: Timestamp) -> bool {
        let space = self.given_up_space(queue);
        let expired = queue.admission.poll(&self.context, queue, now, space);
        if expired.reason == GiveUpReason::HoldTimeout && !expired.messages.is_empty() {
            let each = expired.messages.iter().map(|parked| parked.load().messages);
            let messages: u64 = each.sum();
            count(&self.context.flow.counters.timed_out, messages);
            for parked in &expired.messages {
                if let ParkedContent::Message { message, .. } = &parked.content {
                    message.channel.count_refused(queue.id);
                }
            }
            self.context
                .report_incident(queue, IncidentKind::WaitedTooLong { messages });
        }
        for channel in &expired.channels_to_close {
            channel.close_for_refusal(&self.context.flow, &queue.vhost, &queue.name);
        }
        let timed_out = TurnState::TimedOut(expired.limit);
        self.give_up(queue, expired.reason, expired.messages, timed_out);
        expired.needs_another_check
    }

    /// Completes what one channel has parked for a queue that has been deleted. Its commits continue.
    /// Its messages are given up, because the deletion did not count them and a successor may be
    /// waiting for them. Mandatory ones without confirms are returned instead, if possible.
    pub(crate) fn complete_for_deleted_queue(
        &self,
        queue: &Arc<Queue>,
        parked: Vec<ParkedPublish>,
    ) {
        let (mut returned, mut returned_bytes, mut others) = (Vec::new(), 0, Vec::new());
        for parked in parked {
            match parked.content {
                ParkedContent::Message {
                    ref message,
                    completion,
                    ..
                } if returned_bytes + message.len <= RETURNED_BYTES_MAX
                    && completion.plain_publisher().is_some()
                    && return_to_publisher(message) =>
                {
                    returned_bytes += message.len;
                    returned.push(completion);
                }
                _ => others.push(parked),
            }
        }
        let messages = returned.len() as u64;
        queue.count_never_enqueued(&self.context, RemovalReason::QueueDeleted, messages);
        self.reject_parked(&returned);
        self.give_up(
            queue,
            GiveUpReason::QueueDeleted,
            others,
            TurnState::Granted,
        );
    }
}

/// Sends a message back as unroutable. Returns false if that is not possible.
fn return_to_publisher(message: &ParkedMessage) -> bool {
    let is_possible = message.is_returnable && !message.channel.flow.lock().is_closed;
    let bytes = is_possible.then(|| message.blob()).flatten();
    let blob = bytes.as_deref().and_then(Blob::parse);
    blob.inspect(|blob| message.channel.return_unroutable(&blob.as_new_message()))
        .is_some()
}
