//! Sends a dead letter to its targets, and decides what their outcomes mean for its source queue.
//!
//! | Way | No target has it | Some have it | All have it |
//! |---|---|---|---|
//! | `PublishOnce` | dropped and counted | done | done |
//! | `PublishWithSpare`, `KeepWhileRoom`, `Keep` | the default dead-letter queue | done | done |
//! | `KeepUntilConfirmed` | retried | retried for the others | done |

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::dead_letter::DeadLetterWay;
use broker_core::queue::RemovalReason;

use super::default_queue::RETRY_DELAY;
use crate::base::clock;
use crate::engine::Engine;
use crate::engine::route::Route;
use crate::engine::transient::TransientBatch;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::log::completion::{Completion, DeadLetterAttempt, DeadLetterReceipt, SpareCopy};
use crate::log::held_route::HeldRoute;
use crate::log::republish_progress::RepublishProgress;
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;
use crate::stats::deaths::DeathStrategy;
use crate::stats::history::{DESTINATIONS_MAX, Removal};
use crate::stats::incidents::DeadLetterFailure;

impl Engine {
    /// Sends each of these parts of a route the message that `copy_for` returns. The outcome is
    /// reported to the source queue.
    pub(in crate::engine) fn send_dead_letter<'a>(
        &self,
        source: &Arc<Queue>,
        (attempt, progress, spare): (DeadLetterAttempt, RepublishProgress, Option<SpareCopy>),
        mut removal: Removal,
        parts: &[Arc<Route>],
        copy_for: impl Fn(&Route) -> (&'a EntryMeta, &'a NewMessage<'a>),
    ) {
        if parts.is_empty() {
            // It was a direct reply, or the queues that refused it earlier are no longer targets.
            return self.finish_dead_letter(source, attempt, removal, RemovalReason::DeadLettered);
        }
        let targets = parts
            .iter()
            .flat_map(|part| part.queues())
            .take(DESTINATIONS_MAX);
        removal.destinations = targets.map(|queue| queue.name.to_string()).collect();
        if attempt.way != DeadLetterWay::KeepUntilConfirmed {
            self.context.dead_letters_in_flight.submit();
        }
        let outcomes: u32 = parts.iter().map(|part| part.outcome_count()).sum();
        let receipt =
            DeadLetterReceipt::new(source.id, attempt, progress, removal, spare, outcomes);
        let (receipt, mut turn) = (Arc::new(receipt), TransientBatch::default());
        for part in parts {
            let (meta, message) = copy_for(part);
            part.send(self, meta, message, &mut turn, || Completion::DeadLetter {
                receipt: receipt.clone(),
                targets: part.targets().into(),
            });
            if turn.is_full() {
                turn.flush(self);
            }
        }
        turn.flush(self);
    }

    /// Handles the last outcome of an attempt.
    pub(in crate::engine) fn complete_dead_letter(&self, receipt: &DeadLetterReceipt) {
        if let Some((queue, bytes)) = receipt.attempt.reservation {
            self.context.dead_letter_room.release(queue, bytes);
        }
        if let Some(source) = self.context.queue(receipt.queue) {
            self.apply_outcomes(&source, receipt);
        }
        if receipt.attempt.way != DeadLetterWay::KeepUntilConfirmed {
            self.context.dead_letters_in_flight.complete();
        }
    }

    fn apply_outcomes(&self, source: &Arc<Queue>, receipt: &DeadLetterReceipt) {
        let (mut attempt, mut removal) = (receipt.attempt, receipt.removal.clone());
        let Some(accepted) = receipt.take_partial_result() else {
            let outcome = match attempt.fallback {
                Some(_) => RemovalReason::DefaultDeadLetterQueue,
                None => RemovalReason::DeadLettered,
            };
            return self.finish_dead_letter(source, attempt, removal, outcome);
        };
        let mut progress = receipt.progress.clone();
        let is_unreached = receipt.is_unreached.load(Ordering::Acquire);
        match attempt.way {
            _ if attempt.fallback.is_some() && attempt.way.is_kept() => {
                source.wait_for_default_queue(
                    &self.context,
                    attempt.entry,
                    clock::now() + RETRY_DELAY,
                );
                source.report_held(&self.context, Some(DeadLetterFailure::Refused));
            }
            DeadLetterWay::KeepUntilConfirmed => {
                // Record the progress first, because the retry may start at once.
                source.record_progress(&self.context, attempt.entry, progress, &accepted);
                if !is_unreached {
                    attempt.route = HeldRoute::refused_by(&removal.destinations);
                }
                self.hold_dead_letter(source, attempt, DeadLetterFailure::Refused);
            }
            _ if !accepted.is_empty() || progress.is_accepted() || progress.replied => {
                let targets = accepted.iter().filter_map(|id| self.context.queue(*id));
                let names = targets.map(|queue| queue.name.to_string());
                removal.destinations = names.take(DESTINATIONS_MAX).collect();
                self.finish_dead_letter(source, attempt, removal, RemovalReason::DeadLettered);
            }
            DeadLetterWay::KeepWhileRoom | DeadLetterWay::Keep => {
                (progress.is_refused, progress.is_unreached) = (true, is_unreached);
                source.record_progress(&self.context, attempt.entry, progress, &[]);
                self.with_queue(source, |deferred| {
                    source.resend_dead_letters(&self.context, &[attempt.entry], deferred)
                });
            }
            DeadLetterWay::PublishWithSpare if let Some(spare) = receipt.spare.clone() => {
                (progress.is_refused, progress.is_unreached) = (true, is_unreached);
                let job = DeadLetterJob {
                    entry: attempt.entry,
                    loaded: Some(spare.loaded),
                    reason: attempt.reason,
                    delivery_count: spare.delivery_count,
                    acquired_count: spare.acquired_count,
                    way: attempt.way,
                    was_refused: false,
                    history: None,
                    progress,
                };
                let outcome = (DeathStrategy::AtMostOnce, RemovalReason::DeadLetterRefused);
                self.send_to_default_queue(source, &job, attempt, outcome);
            }
            DeadLetterWay::Drop | DeadLetterWay::PublishOnce | DeadLetterWay::PublishWithSpare => {
                self.finish_dead_letter(source, attempt, removal, RemovalReason::DeadLetterRefused);
            }
        }
    }

    /// Reports the final outcome of a dead letter to its source queue.
    pub(in crate::engine) fn finish_dead_letter(
        &self,
        source: &Arc<Queue>,
        attempt: DeadLetterAttempt,
        removal: Removal,
        outcome: RemovalReason,
    ) {
        source.add_dead_letter_to_history(&self.context, removal, (attempt.reason, outcome));
        let strategy = attempt.fallback.unwrap_or(DeathStrategy::AtMostOnce);
        let death = match attempt.way {
            DeadLetterWay::Drop | DeadLetterWay::PublishOnce | DeadLetterWay::PublishWithSpare => {
                return source.count_dead_letter(
                    &self.context,
                    (attempt.reason, strategy),
                    outcome,
                );
            }
            DeadLetterWay::KeepWhileRoom | DeadLetterWay::Keep => Some((attempt.reason, strategy)),
            DeadLetterWay::KeepUntilConfirmed => None,
        };
        self.with_queue(source, |deferred| {
            source.remove_dead_letter(&self.context, attempt.entry, death, outcome, deferred)
        });
    }

    /// Leaves a dead letter in its source queue for a later retry.
    pub(super) fn hold_dead_letter(
        &self,
        source: &Arc<Queue>,
        attempt: DeadLetterAttempt,
        why: DeadLetterFailure,
    ) {
        self.with_queue(source, |deferred| {
            source.hold_dead_letter(&self.context, attempt, why, deferred)
        });
    }
}
