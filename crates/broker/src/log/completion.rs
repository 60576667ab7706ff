//! Who published a staged message, and wants to know its fate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use broker_core::Refusal;
use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use cluster::NodeId;
use parking_lot::Mutex;

use super::Lot;
use super::republish_progress::Progress;
use crate::client::channel_state::Holder;
use crate::client::outbox::Outgoing;
use crate::client::signals::Signal;
use crate::engine::Node;
use crate::replication::proxy::publish::AwayReceipt;
use crate::stats::incidents::HeldBecause;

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
    /// A publish of another node's client.
    Away {
        receipt: Arc<AwayReceipt>,
        /// Its place among the messages of the other node's batch.
        place: u32,
    },
    /// A node that wants to know when what it has settled is in the log.
    Mark {
        from: NodeId,
        group: u32,
        mark: u64,
        /// How often this node had ceased to lead the group by then.
        falls: u64,
    },
    /// Ends of messages, which are no message themselves.
    Ends(Lot),
    /// A dead letter that has left its source.
    Letter,
    /// Nobody waits.
    Nobody,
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
    fn messages(&self) -> usize {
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
            | Origin::Away { .. }
            | Origin::Mark { .. }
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
    refused: AtomicBool,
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
    queue: QueueId,
    entry: EntryId,
    /// What was achieved before this attempt.
    progress: Progress,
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

    fn verdict(&self, node: &Node, targets: &[QueueId], verdict: Verdict) {
        match verdict {
            Verdict::Stored => self.taken.lock().extend_from_slice(targets),
            Verdict::Rejected => self.rejected.store(true, Ordering::Release),
        }
        if self.open.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let Some(queue) = node.queue(self.queue) else {
            return;
        };
        if !self.rejected.load(Ordering::Acquire) {
            return queue.dead_lettered(node, self.entry, Ok(()));
        }
        // First, since the retry may follow at once.
        let taken = std::mem::take(&mut *self.taken.lock());
        queue.note_progress(node, self.entry, self.progress.clone(), &taken);
        queue.dead_lettered(node, self.entry, Err(HeldBecause::Refused));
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

/// Tells each origin its verdict; confirms of one channel leave together, after the last of them.
/// `verdict_of` is asked by the place of a message among all of them.
pub(crate) fn tell(node: &Node, origins: &[Origin], verdict_of: impl Fn(usize) -> Verdict) {
    let mut at = 0;
    for run in origins.chunk_by(are_of_one_channel) {
        match &run[0] {
            Origin::Channel { holder, .. } => tell_channel(holder, run, at, &verdict_of),
            Origin::Commit { holder, receipt } => {
                if verdict_of(at) == Verdict::Rejected {
                    receipt.refused.store(true, Ordering::Release);
                }
                if receipt.settled() {
                    answer_late(holder, receipt);
                }
                holder.session.landed(1);
            }
            Origin::DeadLetter { receipt, targets } => {
                receipt.verdict(node, targets, verdict_of(at));
            }
            Origin::Away { receipt, place } => {
                receipt.verdict(node, *place, verdict_of(at));
            }
            Origin::Mark {
                from,
                group,
                mark,
                falls,
            } => {
                if verdict_of(at) == Verdict::Stored {
                    node.mark_landed(*from, *group, *mark, *falls);
                }
            }
            Origin::Letter => {
                node.letters.landed();
            }
            Origin::Ends(_) | Origin::Nobody => {}
        }
        at += messages(run);
    }
}

/// The last part of a commit that had to wait is settled.
fn answer_late(holder: &Holder, receipt: &CommitReceipt) {
    // The channel's number may be in use again.
    if holder.flow.lock().ended {
        return;
    }
    let session = &holder.session;
    match receipt.was_refused() {
        false => {
            session
                .options
                .outbox
                .push(holder.number, &[Outgoing::CommitOk]);
        }
        true => session.signals.send(Signal::CloseChannel {
            number: holder.number,
            refusal: Refusal::PartialTransaction,
        }),
    }
}

fn are_of_one_channel(one: &Origin, other: &Origin) -> bool {
    match (one, other) {
        (Origin::Channel { holder: one, .. }, Origin::Channel { holder: other, .. }) => {
            Arc::ptr_eq(one, other)
        }
        _ => false,
    }
}

/// Folds consecutive numbers with one verdict into ranges.
fn tell_channel(
    holder: &Arc<Holder>,
    origins: &[Origin],
    first: usize,
    verdict_of: &impl Fn(usize) -> Verdict,
) {
    let mut open: Option<(u64, u64, Verdict)> = None;
    let mut end = first;
    for origin in origins {
        let places = end..end + origin.messages();
        end = places.end;
        let Origin::Channel {
            number: Some(first_number),
            ..
        } = origin
        else {
            continue;
        };
        for (verdict, number) in places.map(verdict_of).zip(*first_number..) {
            open = match open {
                Some((from, to, same)) if same == verdict && number == to + 1 => {
                    Some((from, number, verdict))
                }
                previous => {
                    if let Some((from, to, verdict)) = previous {
                        holder.confirmed(from..=to, verdict);
                    }
                    Some((number, number, verdict))
                }
            };
        }
    }
    if let Some((from, to, verdict)) = open {
        holder.confirmed(from..=to, verdict);
        holder.send_confirms();
    }
    holder.session.landed((end - first) as u64);
}
