//! Counts and logs message deaths, by reason and dead-letter strategy.
//!
//! As in the `x-death` header, a message *dies* when it is rejected, expires, or exceeds a length
//! or delivery limit. It is then dead-lettered or dropped.

use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::dead_letter::{DEFAULT_DEAD_LETTER_QUEUE, DeathReason};
use broker_core::metadata::QueueId;
use broker_core::queue::RemovalReason;
use broker_core::{QueueName, VhostName};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// The delivery guarantee for a dead letter. Also the column index in [`DeathCounts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeathStrategy {
    /// The dead letter is published once and may be lost.
    AtMostOnce,
    /// The dead letter is kept and retried until its targets confirm it.
    AtLeastOnce,
    /// There is no dead-letter exchange to send the message to.
    Disabled,
}

/// The deaths in all queues of one type, by reason and strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeathCounts {
    /// Rows are indexed by [`DeathReason`] and columns by [`DeathStrategy`], each in declaration
    /// order.
    pub dead: [[u64; 3]; 4],
    /// Dead letters that their targets confirmed.
    pub confirmed: u64,
}

/// The deaths in one queue since it was created or the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueDeaths {
    /// Messages that were dropped, indexed by [`DeathReason`] in declaration order.
    pub dropped: [u64; 4],
    /// Messages that were dead-lettered, indexed by [`DeathReason`] in declaration order.
    pub dead_lettered: [u64; 4],
}

impl QueueDeaths {
    pub(crate) fn record(&mut self, reason: DeathReason, outcome: RemovalReason) {
        let row = match outcome {
            RemovalReason::DeadLettered | RemovalReason::DefaultDeadLetterQueue => {
                &mut self.dead_lettered
            }
            _ => &mut self.dropped,
        };
        row[reason as usize] += 1;
    }
}

/// Accumulates the deaths that have not been logged yet. Once a second, one line is logged for each
/// queue, reason and outcome, so that a flood of messages does not flood the log. Bounded by the
/// number of queues.
#[derive(Debug, Default)]
pub(crate) struct DeathLog {
    unlogged: Mutex<FxHashMap<(QueueId, DeathReason, RemovalReason), UnloggedDeaths>>,
}

#[derive(Debug)]
struct UnloggedDeaths {
    vhost: VhostName,
    queue: QueueName,
    messages: u64,
}

impl DeathLog {
    /// Adds a death to the next log line of its queue.
    pub(crate) fn record(
        &self,
        (id, vhost, name): (QueueId, &VhostName, &QueueName),
        reason: DeathReason,
        outcome: RemovalReason,
    ) {
        let mut unlogged = self.unlogged.lock();
        let deaths = unlogged.entry((id, reason, outcome));
        let deaths = deaths.or_insert_with(|| UnloggedDeaths {
            vhost: vhost.clone(),
            queue: name.clone(),
            messages: 0,
        });
        deaths.messages += 1;
    }

    /// Logs the accumulated deaths and resets them.
    pub(crate) fn flush(&self) {
        let unlogged = std::mem::take(&mut *self.unlogged.lock());
        for ((_, reason, outcome), deaths) in unlogged {
            let UnloggedDeaths {
                vhost,
                queue,
                messages,
            } = deaths;
            let fate = match outcome {
                RemovalReason::DeadLettered => "dead-lettered",
                RemovalReason::DefaultDeadLetterQueue => DEFAULT_DEAD_LETTER_QUEUE,
                _ => "dropped",
            };
            let reason_name = reason.name();
            if reason == DeathReason::DeliveryLimit {
                tracing::warn!(%vhost, %queue, reason = reason_name, fate, messages,
                    "messages exceeded the delivery limit");
            } else if outcome.is_unrequested_drop()
                || outcome == RemovalReason::DefaultDeadLetterQueue
            {
                tracing::warn!(%vhost, %queue, reason = reason_name, fate, messages,
                    "dead letters reached none of their targets; check the queue's dead-letter \
                     exchange, its bindings and the limits of the target queues");
            } else {
                tracing::info!(%vhost, %queue, reason = reason_name, fate, messages,
                    "messages were dead-lettered or dropped");
            }
        }
    }
}

/// The death counters of one queue type.
#[derive(Debug, Default)]
pub(super) struct DeathCounters {
    dead: [[AtomicU64; 3]; 4],
    confirmed: AtomicU64,
}

impl DeathCounters {
    pub(super) fn record(&self, reason: DeathReason, strategy: DeathStrategy) {
        self.dead[reason as usize][strategy as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a dead letter that all of its target queues have confirmed.
    pub(super) fn confirmed(&self) {
        self.confirmed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn counts(&self) -> DeathCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        DeathCounts {
            dead: self.dead.each_ref().map(|row| row.each_ref().map(load)),
            confirmed: load(&self.confirmed),
        }
    }
}
