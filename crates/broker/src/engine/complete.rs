//! Reports the outcome of publishes to whoever waits for it: a confirming channel, a committing
//! transaction, the source queue of a dead letter, or another node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::Refusal;
use broker_core::channel::Verdict;

use super::Engine;
use crate::client::channel_state::Holder;
use crate::client::outbox::Outgoing;
use crate::client::signals::Signal;
use crate::log::completion::{CommitReceipt, DeadLetterReceipt, Origin, messages};
use crate::stats::incidents::HeldBecause;

/// Reports an outcome to each completion. Confirms for consecutive completions of one channel are
/// sent together. `verdict_of` receives the position of a message among the messages of all
/// `origins`.
pub(crate) fn tell(engine: &Engine, origins: &[Origin], verdict_of: impl Fn(usize) -> Verdict) {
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
                if receipt.add_verdict(targets, verdict_of(at)) {
                    complete_dead_letter(engine, receipt);
                }
            }
            Origin::Peer(receipt, position) => receipt.complete(*position, verdict_of(at)),
            Origin::Letter => {
                engine.letters.landed();
            }
            Origin::Ends(_) | Origin::Nobody => {}
        }
        at += messages(run);
    }
}

/// Answers a `tx.commit` whose last parked message has completed.
fn answer_late(holder: &Holder, receipt: &CommitReceipt) {
    // The channel has closed, and a new one may be using its number.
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

/// Confirms the publishes of one channel, merging consecutive sequence numbers with the same
/// outcome into ranges.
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

/// Reports to the source queue of a dead letter whether all targets have accepted it.
fn complete_dead_letter(engine: &Engine, receipt: &DeadLetterReceipt) {
    let Some(queue) = engine.queue(receipt.queue) else {
        return;
    };
    let Some(taken) = receipt.take_partial_result() else {
        return engine.dead_lettered(&queue, receipt.entry, Ok(()));
    };
    // Record the progress first, because the retry may start at once.
    queue.note_progress(engine, receipt.entry, receipt.progress.clone(), &taken);
    engine.dead_lettered(&queue, receipt.entry, Err(HeldBecause::Refused));
}
