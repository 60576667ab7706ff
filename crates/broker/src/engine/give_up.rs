//! The one exit for a publish without a confirm that will not enter its queue.
//!
//! Its publisher cannot be nacked, so the message goes to the default dead-letter queue, by way of a
//! file (`dead_letter_files`). It stays parked until that file is synced, which bounds what waits here.
//! One blocking task writes all that has been given up since its last turn. The acks behind a message
//! wait for that file too.
//!
//! While that queue is full, or too many files wait for it, the hold timeout gives up none. What is given
//! up all the same, as at a stop, enters it regardless. A message is dropped only if that queue is off,
//! or the file cannot be written.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::{DeadLetterCause, DeadLetterRules, DeadLetterWay, GiveUpReason};
use broker_core::queue::{RemovalCounts, RemovalReason};
use broker_core::settings::QueueKind;
use broker_core::{Refusal, VhostName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::dead_letter_files::{FileContent, SaveOutcome, encode_dead_letter};
use super::{Engine, complete};
use crate::base::offload;
use crate::base::wait::until;
use crate::client::ack_barrier::AckBarrier;
use crate::client::channel_state::plain_publishes::lost_while_unreachable;
use crate::format::batch::Blob;
use crate::log::completion::Completion;
use crate::queue::Queue;
use crate::queue::admission::commit_turn::TurnState;
use crate::queue::admission::parked::{ParkedContent, ParkedMessage, ParkedPublish};
use crate::queue::observer::QueueEvent;

/// The messages whose file is not written yet.
#[derive(Default)]
pub(super) struct GivenUpPublishes {
    /// `None` while no task writes.
    unwritten: Mutex<Option<Vec<GivenUp>>>,
    written: Notify,
}

/// Messages for one queue that are given up for one reason.
struct GivenUp {
    queue: Arc<Queue>,
    reason: GiveUpReason,
    messages: Vec<(Arc<ParkedMessage>, Completion, Option<AckBarrier>)>,
}

impl GivenUp {
    /// Reads and encodes one message at a time.
    fn dead_letters(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let (queue, reason) = (&self.queue.name, self.reason.name());
        self.messages.iter().map(move |(message, ..)| {
            let bytes = message.read()?;
            let blob = Blob::parse(&bytes).ok_or(io::ErrorKind::InvalidData)?;
            Ok(encode_dead_letter(
                DeadLetterWay::Keep,
                queue,
                &blob,
                reason,
            ))
        })
    }
}

impl Engine {
    /// Returns whether the default dead-letter queue would take a publish that is given up for a queue
    /// now. If not, acks must wait for that publish.
    pub(crate) fn keeps_given_up(&self, queue: &Queue) -> bool {
        self.uses_default_queue_for_given_up(queue)
            && self.context.dead_letter_room.takes_given_up(&queue.vhost)
    }

    pub(super) fn uses_default_queue_for_given_up(&self, queue: &Queue) -> bool {
        let metadata = self.metadata.read();
        let is_on = metadata.defaults().quorum.default_dead_letter_queue;
        let rules = match metadata.queue_by_id(queue.id) {
            Some(record)
                if queue.kind != QueueKind::Stream && !queue.is_default_dead_letter_queue =>
            {
                DeadLetterRules::of(&record.settings)
            }
            _ => DeadLetterRules::without_settings(is_on, false),
        };
        rules.way(DeadLetterCause::GivenUp).is_kept()
    }

    /// Completes what was parked for a queue and will not enter it. Messages with confirms are nacked,
    /// and waiting commits end in the state `of_commits`. No lock of a queue may be held.
    pub(crate) fn give_up(
        &self,
        queue: &Arc<Queue>,
        reason: GiveUpReason,
        parked: Vec<ParkedPublish>,
        of_commits: TurnState,
    ) {
        // Nobody misses the messages of a queue that has ended with its clients.
        let is_missed = reason != GiveUpReason::QueueDeleted || !queue.ends_with_its_clients();
        let (mut messages, mut rejected) = (Vec::new(), Vec::new());
        for parked in parked {
            match parked.content {
                ParkedContent::Commit(commit) => drop(commit.finish(of_commits)),
                ParkedContent::Message {
                    message,
                    completion,
                    barrier,
                    ..
                } if is_missed && completion.plain_publisher().is_some() => {
                    messages.push((message, completion, barrier));
                }
                ParkedContent::Message { completion, .. } => rejected.push(completion),
            }
        }
        let nacked_for = match reason {
            GiveUpReason::HoldTimeout | GiveUpReason::QueueUnreachable => {
                RemovalReason::HoldTimeout
            }
            GiveUpReason::NodeStopped => RemovalReason::PublisherGone,
            GiveUpReason::QueueDeleted => RemovalReason::QueueDeleted,
        };
        queue.count_never_enqueued(&self.context, nacked_for, rejected.len() as u64);
        self.reject_parked(&rejected);
        if reason == GiveUpReason::NodeStopped {
            for (message, ..) in &messages {
                (message.channel.plain_publishes).record_loss(|| Refusal::Shutdown);
            }
        }
        if !messages.is_empty() {
            let given_up = GivenUp {
                queue: queue.clone(),
                reason,
                messages,
            };
            if self.uses_default_queue_for_given_up(queue) {
                self.write_later(given_up);
            } else {
                self.finish(given_up, false);
            }
        }
    }

    pub(super) fn reject_parked(&self, completions: &[Completion]) {
        completions.iter().for_each(Completion::mark_submitted);
        complete::report_outcomes(self, completions, |_| PublishOutcome::Rejected);
    }

    fn write_later(&self, given_up: GivenUp) {
        let mut unwritten = self.given_up.unwritten.lock();
        let is_writing = unwritten.is_some();
        unwritten.get_or_insert_default().push(given_up);
        drop(unwritten);
        if let Some(engine) = self.weak_engine.upgrade().filter(|_| !is_writing) {
            let runtime = self.context.runtime.as_ref();
            offload::in_background(runtime, offload::MANY_MESSAGES, move || engine.write_all());
        }
    }

    fn write_all(&self) {
        let next = || {
            let mut unwritten = self.given_up.unwritten.lock();
            let batch = unwritten.take().filter(|batch| !batch.is_empty())?;
            *unwritten = Some(Vec::new());
            Some(batch)
        };
        while let Some(batch) = next() {
            let mut by_vhost = BTreeMap::<VhostName, Vec<GivenUp>>::new();
            for given_up in batch {
                let vhost = given_up.queue.vhost.clone();
                by_vhost.entry(vhost).or_default().push(given_up);
            }
            for (vhost, batch) in by_vhost {
                let is_written = self.write_file(&vhost, &batch);
                batch.into_iter().for_each(|it| self.finish(it, is_written));
            }
        }
        self.given_up.written.notify_waiters();
    }

    /// Waits until all that has been given up is in files, or is dropped.
    pub(crate) async fn wait_for_given_up(&self) {
        let GivenUpPublishes { unwritten, written } = &self.given_up;
        until(written, || unwritten.lock().is_none()).await;
    }

    /// Writes the messages of one virtual host. Returns false if they are to be dropped.
    fn write_file(&self, vhost: &VhostName, batch: &[GivenUp]) -> bool {
        if self.metadata.read().vhost(vhost).is_err() {
            return false;
        }
        let messages = batch.iter().flat_map(|given_up| &given_up.messages);
        let bytes = messages.map(|(message, ..)| message.len).sum();
        let content = FileContent::GivenUp { bytes };
        let blobs = batch.iter().flat_map(GivenUp::dead_letters);
        self.save_dead_letters(content, &batch[0].queue, blobs) == SaveOutcome::Written
    }

    /// Counts the messages, and reports their outcomes.
    fn finish(&self, given_up: GivenUp, is_written: bool) {
        let (queue, reason) = (&given_up.queue, given_up.reason);
        let (mut counts, mut completions) = (RemovalCounts::default(), Vec::new());
        for (message, completion, barrier) in given_up.messages {
            // A job ends with a result that is kept, and returns without one.
            match barrier {
                Some(barrier) if !is_written => barrier.fail(),
                lifted => drop(lifted),
            }
            if !is_written && reason == GiveUpReason::HoldTimeout {
                (message.channel).close_for_refusal(&self.context.flow, &queue.vhost, &queue.name);
            }
            let outcome = if is_written {
                RemovalReason::DefaultDeadLetterQueue
            } else {
                RemovalReason::of_given_up(reason)
            };
            if outcome == RemovalReason::QueueUnreachable {
                self.report_unreachable(queue, &message);
            }
            let source = (queue.id, &queue.vhost, &queue.name);
            (self.context.stats.death_log).record_given_up(source, reason, outcome);
            self.observe_given_up(queue, &message, reason, outcome);
            counts.add(outcome, 1);
            completions.push(completion);
        }
        for (outcome, messages) in counts.iter() {
            queue.count_never_enqueued(&self.context, outcome, messages);
        }
        self.reject_parked(&completions);
    }

    /// Closes the connection of a message that has been dropped while its queue was unreachable.
    fn report_unreachable(&self, queue: &Queue, message: &ParkedMessage) {
        if !self.context.flow.policy.read().drops_unreachable_silently {
            let publishes = &message.channel.plain_publishes;
            publishes.record_loss(|| lost_while_unreachable(&queue.vhost, &queue.name));
            message.channel.close_for_loss();
        }
    }

    fn observe_given_up(
        &self,
        queue: &Queue,
        message: &ParkedMessage,
        reason: GiveUpReason,
        outcome: RemovalReason,
    ) {
        if self.context.is_observed()
            && let Ok(bytes) = message.read()
            && let Some(blob) = Blob::parse(&bytes)
        {
            (self.context).observe(queue.id, || QueueEvent::GivenUp(blob.body, reason, outcome));
        }
    }

    /// Gives up all parked messages, and those that a conversion holds. Call it when the node stops, after
    /// all connections have ended.
    pub(crate) async fn give_up_all_parked(&self) {
        self.give_up_all_held();
        for queue in self.context.queues.iter() {
            let parked = queue.admission.take_all_parked();
            self.give_up(
                &queue,
                GiveUpReason::NodeStopped,
                parked,
                TurnState::Granted,
            );
        }
        self.wait_for_given_up().await;
    }
}
