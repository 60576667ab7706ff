//! Completions: who waits for the outcome of a staged message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use parking_lot::Mutex;

use super::Lot;
use super::republish_progress::Progress;
use crate::client::channel_state::Holder;

/// Identifies who is notified of the outcome of a staged message.
pub(crate) enum Origin {
    /// Consecutive publishes of one client channel.
    Channel {
        holder: Arc<Holder>,
        /// The sequence number of the first publish, if the channel is in confirm mode.
        number: Option<u64>,
        count: u32,
    },
    /// A publish of a transaction that is being committed.
    Commit {
        holder: Arc<Holder>,
        receipt: Arc<CommitReceipt>,
    },
    /// An at-least-once dead letter, which its source queue keeps until the targets have stored it.
    DeadLetter {
        receipt: Arc<DeadLetterReceipt>,
        /// The queues and delayed-exchange stores that the outcome applies to.
        targets: Box<[QueueId]>,
    },
    /// A request from a cluster member, and the position of the message in that request.
    Peer(Arc<dyn PeerReceipt>, u32),
    /// A batch of removals. It stands for no message.
    Ends(Lot),
    /// A dead letter that has already left its source queue.
    Letter,
    /// Nothing waits for the outcome.
    Nobody,
}

/// Collects the outcomes that a cluster member waits for.
pub(crate) trait PeerReceipt: Send + Sync {
    /// Records the outcome of the message at this position of the request.
    fn complete(&self, position: u32, verdict: Verdict);
}

impl Origin {
    /// Returns the completion of a client's publish. `receipt` is set if the publish is part of a
    /// transaction commit.
    pub(crate) fn publish(
        holder: &Arc<Holder>,
        number: Option<u64>,
        receipt: Option<&Arc<CommitReceipt>>,
    ) -> Self {
        match receipt {
            None => Origin::Channel {
                holder: holder.clone(),
                number,
                count: 1,
            },
            Some(receipt) => Origin::commit(holder, receipt),
        }
    }

    /// Returns how many messages this completion stands for.
    pub(crate) fn messages(&self) -> usize {
        match self {
            Origin::Channel { count, .. } => *count as usize,
            Origin::Ends(_) => 0,
            _ => 1,
        }
    }

    /// Returns the completion of one more part of a transaction commit, and counts that part as
    /// pending.
    fn commit(holder: &Arc<Holder>, receipt: &Arc<CommitReceipt>) -> Self {
        receipt.open.fetch_add(1, Ordering::AcqRel);
        Origin::Commit {
            holder: holder.clone(),
            receipt: receipt.clone(),
        }
    }

    /// Records that a parked message has been submitted, so that its connection waits for it to
    /// complete.
    pub(crate) fn departs(&self) {
        match self {
            Origin::Channel { holder, .. } | Origin::Commit { holder, .. } => {
                holder.session.departed(self.messages() as u64);
            }
            Origin::DeadLetter { .. }
            | Origin::Peer(..)
            | Origin::Ends(_)
            | Origin::Letter
            | Origin::Nobody => {}
        }
    }
}

/// Tracks whether every queue accepted the messages of a transaction commit, and decides who
/// replies to the commit. That is the channel, unless a part had to wait for a queue: then it is
/// the caller that completes the last part.
#[derive(Debug)]
pub(crate) struct CommitReceipt {
    pub(crate) refused: AtomicBool,
    /// The parts without an outcome, plus one until the channel has submitted all parts.
    open: AtomicU32,
}

impl Default for CommitReceipt {
    fn default() -> Self {
        Self {
            refused: AtomicBool::new(false),
            open: AtomicU32::new(1),
        }
    }
}

impl CommitReceipt {
    pub(crate) fn was_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }

    /// Records that a part has completed, or that the channel has submitted all parts. Returns
    /// whether nothing is pending any more.
    pub(crate) fn settled(&self) -> bool {
        self.open.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// Tracks one attempt to publish an at-least-once dead letter to its targets.
pub(crate) struct DeadLetterReceipt {
    pub(crate) queue: QueueId,
    pub(crate) entry: EntryId,
    /// The progress of earlier attempts.
    pub(crate) progress: Progress,
    /// The targets that have accepted the message in this attempt.
    taken: Mutex<Vec<QueueId>>,
    open: AtomicU32,
    rejected: AtomicBool,
}

impl DeadLetterReceipt {
    pub(crate) fn new(queue: QueueId, entry: EntryId, progress: Progress, verdicts: u32) -> Self {
        Self {
            queue,
            entry,
            progress,
            taken: Mutex::default(),
            open: AtomicU32::new(verdicts),
            rejected: AtomicBool::new(false),
        }
    }

    /// Records the outcome for these targets. Returns whether it was the last pending outcome.
    pub(crate) fn add_verdict(&self, targets: &[QueueId], verdict: Verdict) -> bool {
        match verdict {
            Verdict::Stored => self.taken.lock().extend_from_slice(targets),
            Verdict::Rejected => self.rejected.store(true, Ordering::Release),
        }
        self.open.fetch_sub(1, Ordering::AcqRel) <= 1
    }

    /// If any target rejected the message, returns those that accepted it.
    pub(crate) fn take_partial_result(&self) -> Option<Vec<QueueId>> {
        let is_rejected = self.rejected.load(Ordering::Acquire);
        is_rejected.then(|| std::mem::take(&mut *self.taken.lock()))
    }
}

/// Returns how many messages these completions stand for.
pub(crate) fn messages(origins: &[Origin]) -> usize {
    origins.iter().map(Origin::messages).sum()
}

/// Returns the removal batches among these completions.
pub(crate) fn lots(origins: &[Origin]) -> impl Iterator<Item = Lot> {
    origins.iter().filter_map(|origin| match origin {
        Origin::Ends(lot) => Some(*lot),
        _ => None,
    })
}
