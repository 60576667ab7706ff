//! Who published a staged message, and wants to know its fate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use parking_lot::Mutex;

use super::Lot;
use super::republish_progress::Progress;
use crate::client::channel_state::Holder;

/// Who is told what became of a message.
pub(crate) enum Origin {
    /// Publishes of a client, one behind the other.
    Channel {
        holder: Arc<Holder>,
        /// The publish number of the first, on a confirming channel.
        number: Option<u64>,
        count: u32,
    },
    /// A publish of a transaction that is being committed.
    Commit {
        holder: Arc<Holder>,
        receipt: Arc<CommitReceipt>,
    },
    /// A dead letter whose source keeps it until it is safe.
    DeadLetter {
        receipt: Arc<DeadLetterReceipt>,
        /// The queues and stores that the verdict is about.
        targets: Box<[QueueId]>,
    },
    /// A request of a cluster member, and the position of the message in that request.
    Peer(Arc<dyn PeerReceipt>, u32),
    /// Ends of messages, which are no message themselves.
    Ends(Lot),
    /// A dead letter that has left its source.
    Letter,
    /// Nobody waits.
    Nobody,
}

/// Collects the verdicts that a cluster member waits for.
pub(crate) trait PeerReceipt: Send + Sync {
    /// Takes the verdict on the message at this position of the request.
    fn complete(&self, position: u32, verdict: Verdict);
}

impl Origin {
    /// Of a client's publish; one of a commit has a receipt.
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

    /// How many messages it stands for.
    pub(crate) fn messages(&self) -> usize {
        match self {
            Origin::Channel { count, .. } => *count as usize,
            Origin::Ends(_) => 0,
            _ => 1,
        }
    }

    /// One more part of a commit.
    fn commit(holder: &Arc<Holder>, receipt: &Arc<CommitReceipt>) -> Self {
        receipt.open.fetch_add(1, Ordering::AcqRel);
        Origin::Commit {
            holder: holder.clone(),
            receipt: receipt.clone(),
        }
    }

    /// A message that waited is on its way: its connection waits for it to land.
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

/// Whether every queue took the messages of a commit, and who answers it: the channel, or, when a
/// part had to wait for a queue, whoever settles the last part.
#[derive(Debug)]
pub(crate) struct CommitReceipt {
    pub(crate) refused: AtomicBool,
    /// Parts without a verdict, and the channel itself.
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

    /// A part is settled, or the channel has sent all. Answers whether it was the last.
    pub(crate) fn settled(&self) -> bool {
        self.open.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// An at-least-once dead letter on its way to its targets.
pub(crate) struct DeadLetterReceipt {
    pub(crate) queue: QueueId,
    pub(crate) entry: EntryId,
    /// What was achieved before this attempt.
    pub(crate) progress: Progress,
    /// The targets that have taken it in this attempt.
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

    /// Takes the verdict of these targets. Returns whether it was the last one.
    pub(crate) fn add_verdict(&self, targets: &[QueueId], verdict: Verdict) -> bool {
        match verdict {
            Verdict::Stored => self.taken.lock().extend_from_slice(targets),
            Verdict::Rejected => self.rejected.store(true, Ordering::Release),
        }
        self.open.fetch_sub(1, Ordering::AcqRel) <= 1
    }

    /// If any target rejected the message, returns those that took it.
    pub(crate) fn take_partial_result(&self) -> Option<Vec<QueueId>> {
        let is_rejected = self.rejected.load(Ordering::Acquire);
        is_rejected.then(|| std::mem::take(&mut *self.taken.lock()))
    }
}

/// How many messages these origins stand for.
pub(crate) fn messages(origins: &[Origin]) -> usize {
    origins.iter().map(Origin::messages).sum()
}

/// The lots of ends among them.
pub(crate) fn lots(origins: &[Origin]) -> impl Iterator<Item = Lot> {
    origins.iter().filter_map(|origin| match origin {
        Origin::Ends(lot) => Some(*lot),
        _ => None,
    })
}
