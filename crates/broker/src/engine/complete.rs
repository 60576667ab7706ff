//! Reports the outcome of publishes to whoever waits for it: a confirming channel, a committing
//! transaction, the source queue of a dead letter, or another node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::Refusal;
use broker_core::channel::PublishOutcome;

use super::Engine;
use crate::client::channel_state::ChannelState;
use crate::client::channel_state::plain_publishes::unconfirmed_by_queue;
use crate::client::outbox::Outgoing;
use crate::client::signals::Signal;
use crate::log::completion::{CommitReceipt, Completion, message_count};

/// Reports an outcome to each completion. Confirms for consecutive completions of one channel are
/// sent together. `outcome_of` receives the position of a message among the messages of all
/// `completions`.
pub(crate) fn report_outcomes(
    engine: &Engine,
    completions: &[Completion],
    outcome_of: impl Fn(usize) -> PublishOutcome,
) {
    let mut at = 0;
    for run in completions.chunk_by(is_same_channel) {
        match &run[0] {
            Completion::Channel { channel, .. } => confirm_channel(channel, run, at, &outcome_of),
            Completion::Commit { channel, receipt } => {
                if outcome_of(at) == PublishOutcome::Rejected {
                    receipt.refused.store(true, Ordering::Release);
                }
                if receipt.complete_part() {
                    finish_parked_commit(channel, receipt);
                }
                channel.connection.complete(1);
            }
            Completion::DeadLetter { receipt, targets } => {
                if receipt.add_outcome(targets, outcome_of(at)) {
                    engine.complete_dead_letter(receipt);
                }
            }
            Completion::Peer(receipt, position) => receipt.complete(*position, outcome_of(at)),
            Completion::Removals(_) | Completion::Ignored => {}
        }
        at += message_count(run);
    }
}

/// Rejects messages whose queues could not be reached or did not confirm their commit. Unlike a
/// rejection by a queue's rule, this makes the close of a channel without confirms fail.
pub(crate) fn report_lost(engine: &Engine, completions: &[Completion]) {
    completions.iter().for_each(record_loss);
    report_outcomes(engine, completions, |_| PublishOutcome::Rejected);
}

/// Notes that the rejection which follows for these messages is not by a rule of their queue.
pub(crate) fn record_loss(completion: &Completion) {
    if let Completion::Peer(receipt, position) = completion {
        receipt.record_loss(*position);
    } else if let Completion::DeadLetter { receipt, .. } = completion {
        receipt.is_unreached.store(true, Ordering::Release);
    } else if let Some(channel) = completion.plain_publisher() {
        let publishes = &channel.plain_publishes;
        publishes.record_loss(|| unconfirmed_by_queue(channel.number));
    }
}

/// Answers or continues a `tx.commit` whose last parked message has completed.
fn finish_parked_commit(channel: &ChannelState, receipt: &CommitReceipt) {
    // The channel has closed, and a new one may be using its number.
    if channel.flow.lock().is_closed {
        return;
    }
    let session = &channel.connection;
    if receipt.has_settlements.load(Ordering::Acquire) {
        session.signals.send(Signal::Resume {
            channel: channel.number,
        });
    } else if !receipt.was_refused() {
        session
            .options
            .outbox
            .push(channel.number, &[Outgoing::CommitOk]);
    } else {
        session.signals.send(Signal::CloseChannel {
            number: channel.number,
            refusal: Refusal::PartialTransaction,
        })
    }
}

fn is_same_channel(one: &Completion, other: &Completion) -> bool {
    match (one, other) {
        (Completion::Channel { channel: one, .. }, Completion::Channel { channel: other, .. }) => {
            Arc::ptr_eq(one, other)
        }
        _ => false,
    }
}

/// Confirms the publishes of one channel, merging consecutive sequence numbers with the same
/// outcome into ranges.
fn confirm_channel(
    channel: &Arc<ChannelState>,
    completions: &[Completion],
    first: usize,
    outcome_of: &impl Fn(usize) -> PublishOutcome,
) {
    let mut open: Option<(u64, u64, PublishOutcome)> = None;
    let mut end = first;
    let mut plain = 0;
    for completion in completions {
        let places = end..end + completion.message_count();
        end = places.end;
        if completion.plain_publisher().is_some() {
            plain += places.len() as u64;
        }
        let Completion::Channel {
            first_seq: Some(first_number),
            ..
        } = completion
        else {
            continue;
        };
        for (outcome, number) in places.map(outcome_of).zip(*first_number..) {
            open = match open {
                Some((from, to, same)) if same == outcome && number == to + 1 => {
                    Some((from, number, outcome))
                }
                previous => {
                    if let Some((from, to, outcome)) = previous {
                        channel.complete_publishes(from..=to, outcome);
                    }
                    Some((number, number, outcome))
                }
            };
        }
    }
    if let Some((from, to, outcome)) = open {
        channel.complete_publishes(from..=to, outcome);
        channel.send_confirms();
    }
    if plain > 0 {
        channel.plain_publishes.complete(plain);
    }
    channel.connection.complete((end - first) as u64);
}
