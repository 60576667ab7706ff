//! Completions: who waits for the outcome of a staged message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::{DeadLetterWay, DeathReason};
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::RemovalBatchId;
use super::held_route::HeldRoute;
use super::republish_progress::RepublishProgress;
use crate::client::channel_state::ChannelState;
use crate::format::message_ref::LoadedBlob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::history::Removal;

/// Identifies who is notified of the outcome of a staged message.
pub(crate) enum Completion {
    /// Consecutive publishes of one client channel.
    Channel {
        channel: Arc<ChannelState>,
        /// The sequence number of the first publish, if the channel is in confirm mode.
        first_seq: Option<u64>,
        count: u32,
        /// Whether the channel's `plain_publishes` counts them.
        is_plain: bool,
    },
    /// A publish of a transaction that is being committed.
    Commit {
        channel: Arc<ChannelState>,
        receipt: Arc<CommitReceipt>,
    },
    /// A dead letter, or a delayed message that is due.
    DeadLetter {
        receipt: Arc<DeadLetterReceipt>,
        /// The queues and delayed-exchange stores that the outcome applies to.
        targets: Box<[QueueId]>,
    },
    /// A request from a cluster member, and the position of the message in that request.
    Peer(Arc<dyn PeerReceipt>, u32),
    /// A batch of removals. It stands for no message.
    Removals(RemovalBatchId),
    /// Nothing waits for the outcome.
    Ignored,
}

/// Collects the outcomes that a cluster member waits for.
pub(crate) trait PeerReceipt: Send + Sync {
    /// Records the outcome of the message at this position of the request.
    fn complete(&self, position: u32, outcome: PublishOutcome);

    /// Notes that the rejection which follows for this message is not by a rule of its queue.
    fn record_loss(&self, _position: u32) {}

    /// Notes that a conversion has replaced `source`, if another node has sent the message for it. Returns
    /// whether that node will now stage the message itself.
    fn record_move(&self, _position: u32, _source: QueueId) -> bool {
        false
    }
}

/// Tells a task the outcome of its batch.
struct CommitWaiter(Mutex<Option<oneshot::Sender<PublishOutcome>>>);

impl PeerReceipt for CommitWaiter {
    fn complete(&self, _position: u32, outcome: PublishOutcome) {
        if let Some(sender) = self.0.lock().take() {
            // The node may be stopping.
            let _ = sender.send(outcome);
        }
    }
}

impl Completion {
    /// Returns a completion, and a future of its outcome.
    pub(crate) fn waiter() -> (Self, oneshot::Receiver<PublishOutcome>) {
        let (sender, outcome) = oneshot::channel();
        let waiter = CommitWaiter(Mutex::new(Some(sender)));
        (Self::Peer(Arc::new(waiter), 0), outcome)
    }

    /// Returns the completion of a client's publish. `receipt` is set if the publish is part of a
    /// transaction commit.
    pub(crate) fn publish(
        channel: &Arc<ChannelState>,
        number: Option<u64>,
        receipt: Option<&Arc<CommitReceipt>>,
    ) -> Self {
        match receipt {
            None => Completion::publishes(channel, number, 1),
            Some(receipt) => Completion::commit(channel, receipt),
        }
    }

    /// Returns the completion of consecutive publishes outside a transaction. Without a sequence
    /// number they are plain publishes, and are counted as pending.
    pub(crate) fn publishes(
        channel: &Arc<ChannelState>,
        first_seq: Option<u64>,
        count: u32,
    ) -> Self {
        let is_plain = first_seq.is_none();
        if is_plain {
            channel.plain_publishes.add(count.into());
        }
        Completion::Channel {
            channel: channel.clone(),
            first_seq,
            count,
            is_plain,
        }
    }

    /// Returns the completion of a barrier that the channel's connection waits for.
    pub(crate) fn barrier(channel: &Arc<ChannelState>) -> Self {
        Completion::Channel {
            channel: channel.clone(),
            first_seq: None,
            count: 1,
            is_plain: false,
        }
    }

    /// Returns the channel, if this completion stands for plain publishes.
    pub(crate) fn plain_publisher(&self) -> Option<&Arc<ChannelState>> {
        match self {
            Completion::Channel {
                channel,
                is_plain: true,
                ..
            } => Some(channel),
            _ => None,
        }
    }

    /// Returns how many messages this completion stands for.
    pub(crate) fn message_count(&self) -> usize {
        match self {
            Completion::Channel { count, .. } => *count as usize,
            Completion::Removals(_) => 0,
            _ => 1,
        }
    }

    /// Returns the completion of one more part of a transaction commit, and counts that part as
    /// pending.
    fn commit(channel: &Arc<ChannelState>, receipt: &Arc<CommitReceipt>) -> Self {
        receipt.pending.fetch_add(1, Ordering::AcqRel);
        Completion::Commit {
            channel: channel.clone(),
            receipt: receipt.clone(),
        }
    }

    /// Records that a parked message has been submitted, so that its connection waits for it to
    /// complete.
    pub(crate) fn mark_submitted(&self) {
        match self {
            Completion::Channel { channel, .. } | Completion::Commit { channel, .. } => {
                channel.connection.submit(self.message_count() as u64);
            }
            Completion::DeadLetter { .. }
            | Completion::Peer(..)
            | Completion::Removals(_)
            | Completion::Ignored => {}
        }
    }
}

/// Tracks whether every queue accepted the messages of a transaction commit, and decides who
/// replies to the commit. That is the channel, unless a part had to wait for a queue: then it is
/// the caller that completes the last part, or the channel again if it has deliveries to settle.
#[derive(Debug)]
pub(crate) struct CommitReceipt {
    pub(crate) refused: AtomicBool,
    /// Whether the channel has to continue the commit after the last part.
    pub(crate) has_settlements: AtomicBool,
    /// The parts without an outcome, plus one until the channel has submitted all parts.
    pending: AtomicU32,
}

impl Default for CommitReceipt {
    fn default() -> Self {
        Self {
            refused: AtomicBool::new(false),
            has_settlements: AtomicBool::new(false),
            pending: AtomicU32::new(1),
        }
    }
}

impl CommitReceipt {
    pub(crate) fn was_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.pending.load(Ordering::Acquire) == 0
    }

    /// Records that a part has completed, or that the channel has submitted all parts. Returns
    /// whether nothing is pending any more.
    pub(crate) fn complete_part(&self) -> bool {
        self.pending.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// One attempt to publish a dead letter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeadLetterAttempt {
    pub(crate) entry: EntryId,
    pub(crate) reason: DeathReason,
    pub(crate) way: DeadLetterWay,
    pub(crate) route: HeldRoute,
    /// The default dead-letter queue and the bytes that are reserved in it, if any are.
    pub(crate) reservation: Option<(QueueId, u64)>,
    /// Set if the target is the default dead-letter queue, to the strategy that counts the death.
    pub(crate) fallback: Option<DeathStrategy>,
}

/// What the default dead-letter queue needs of a dead letter that its source no longer has.
#[derive(Clone)]
pub(crate) struct SpareCopy {
    pub(crate) loaded: LoadedBlob,
    pub(crate) delivery_count: u32,
    pub(crate) acquired_count: u32,
}

/// Collects the outcomes of a [`DeadLetterAttempt`].
pub(crate) struct DeadLetterReceipt {
    pub(crate) queue: QueueId,
    pub(crate) attempt: DeadLetterAttempt,
    /// The progress of earlier attempts.
    pub(crate) progress: RepublishProgress,
    /// The entry for the source queue's history.
    pub(crate) removal: Removal,
    /// Set if the message goes to the default dead-letter queue when every target refuses it.
    pub(crate) spare: Option<SpareCopy>,
    /// The targets that have accepted the message in this attempt.
    accepted: Mutex<Vec<QueueId>>,
    pending: AtomicU32,
    rejected: AtomicBool,
    /// Whether a target could not be reached, or did not confirm its commit.
    pub(crate) is_unreached: AtomicBool,
}

impl DeadLetterReceipt {
    pub(crate) fn new(
        queue: QueueId,
        attempt: DeadLetterAttempt,
        progress: RepublishProgress,
        removal: Removal,
        spare: Option<SpareCopy>,
        outcome_count: u32,
    ) -> Self {
        Self {
            queue,
            attempt,
            progress,
            removal,
            spare,
            accepted: Mutex::default(),
            pending: AtomicU32::new(outcome_count),
            rejected: AtomicBool::new(false),
            is_unreached: AtomicBool::new(false),
        }
    }

    /// Records the outcome for these targets. Returns whether it was the last pending outcome.
    pub(crate) fn add_outcome(&self, targets: &[QueueId], outcome: PublishOutcome) -> bool {
        match outcome {
            PublishOutcome::Stored => self.accepted.lock().extend_from_slice(targets),
            PublishOutcome::Rejected => self.rejected.store(true, Ordering::Release),
        }
        self.pending.fetch_sub(1, Ordering::AcqRel) <= 1
    }

    /// If any target rejected the message, returns those that accepted it.
    pub(crate) fn take_partial_result(&self) -> Option<Vec<QueueId>> {
        let is_rejected = self.rejected.load(Ordering::Acquire);
        is_rejected.then(|| std::mem::take(&mut *self.accepted.lock()))
    }
}

/// Returns how many messages these completions stand for.
pub(crate) fn message_count(completions: &[Completion]) -> usize {
    completions.iter().map(Completion::message_count).sum()
}

/// Returns the removal batches among these completions.
pub(crate) fn removal_batches(completions: &[Completion]) -> impl Iterator<Item = RemovalBatchId> {
    completions
        .iter()
        .filter_map(|completion| match completion {
            Completion::Removals(removal_batch) => Some(*removal_batch),
            _ => None,
        })
}
