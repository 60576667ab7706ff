//! Reports the outcome of publishes to those who wait for it.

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

/// Tells each origin its verdict; confirms of one channel leave together, after the last of them.
/// `verdict_of` is asked by the place of a message among all of them.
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

/// Tells the source queue of a dead letter whether all targets have taken it.
fn complete_dead_letter(engine: &Engine, receipt: &DeadLetterReceipt) {
    let Some(queue) = engine.queue(receipt.queue) else {
        return;
    };
    let Some(taken) = receipt.take_partial_result() else {
        return engine.dead_lettered(&queue, receipt.entry, Ok(()));
    };
    // First, since the retry may follow at once.
    queue.note_progress(engine, receipt.entry, receipt.progress.clone(), &taken);
    engine.dead_lettered(&queue, receipt.entry, Err(HeldBecause::Refused));
}
