//! A queue's settings in the form that the state machine uses: compact, without names, and with the
//! differences between queue types resolved.

use std::num::NonZeroU32;

use crate::dead_letter::{DeadLetterCause, DeadLetterRules, DeadLetterWay, DeathReason};
use crate::settings::{
    ConsumerTimeoutAction, DelayedRetry, DelayedRetryKind, DeliveryLimitCounts, Overflow,
    QueueKind, QueueSettings,
};
use crate::time::{Millis, Timestamp};

use super::arrival_rules;
use super::consumer::Pause;
use super::consumer::slots::NO_LIMIT;
use super::entry::EntryId;
use super::{QUORUM_PRIORITY_DEFAULT, QUORUM_PRIORITY_MAX};
use crate::settlement::Requeue;

/// What happens at a length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverflowAction {
    /// Messages are dropped from the head.
    DropHead,
    /// New messages are refused. The flag says whether they are also dead-lettered.
    Refuse { dead_letter: bool },
    /// The machine does nothing. The driver blocks publishers, moves messages to disk or has a
    /// `SourceLimit`.
    Nothing,
}

#[derive(Clone, Debug)]
pub(super) struct QueueRules {
    pub(super) kind: QueueKind,
    pub(super) overflow: OverflowAction,
    pub(super) dead_letters: DeadLetterRules,
    pub(super) single_active: bool,
    pub(super) is_paused: bool,
    pub(super) max_consumers: Option<NonZeroU32>,
    pub(super) max_prefetch: Option<u16>,
    pub(super) timeout_action: ConsumerTimeoutAction,
    pub(super) delivery_limit_counts: DeliveryLimitCounts,
    priority_max: u8,
    pub(super) max_length: u64,
    pub(super) max_bytes: u64,
    /// `NO_LIMIT` means that the queue has no message TTL.
    ttl_ms: u64,
    /// Whether no message expires, whatever time it has stored.
    pub(super) ignores_expiry: bool,
    /// `NO_LIMIT` means that the queue does not expire.
    expires_ms: u64,
    pub(super) delivery_limit: Option<u32>,
    pub(super) ignores_nacks: bool,
    pub(super) isolates: bool,
    pub(super) expire_anywhere: bool,
    pub(super) records_acks: bool,
    pub(super) poison_loop_returns: Option<u32>,
    /// `NO_LIMIT` means no timeout.
    consumer_timeout_ms: u64,
    retry: Option<Box<DelayedRetry>>,
}

impl QueueRules {
    pub(super) fn new(kind: QueueKind, settings: &QueueSettings) -> Self {
        let at_limit = match settings.overflow {
            _ if settings.drops_by_source => OverflowAction::Nothing,
            Overflow::DropHead => OverflowAction::DropHead,
            Overflow::RejectPublish => OverflowAction::Refuse { dead_letter: false },
            Overflow::RejectPublishDlx => OverflowAction::Refuse { dead_letter: true },
            Overflow::FlowControl | Overflow::FlowToDisk => OverflowAction::Nothing,
        };
        Self {
            kind,
            overflow: at_limit,
            dead_letters: DeadLetterRules::of(settings),
            single_active: settings.single_active_consumer,
            is_paused: settings.paused,
            max_consumers: settings
                .max_consumers
                .and_then(|limit| NonZeroU32::new(u32::try_from(limit).unwrap_or(u32::MAX))),
            max_prefetch: settings.max_prefetch,
            timeout_action: settings.consumer_timeout_action,
            delivery_limit_counts: settings.delivery_limit_counts,
            priority_max: match kind {
                QueueKind::Classic => settings.max_priority.unwrap_or(0),
                QueueKind::Quorum | QueueKind::Stream => QUORUM_PRIORITY_MAX,
            },
            max_length: settings.max_length.unwrap_or(u64::MAX),
            max_bytes: settings.max_length_bytes.unwrap_or(u64::MAX),
            ttl_ms: settings.message_ttl_ms.unwrap_or(NO_LIMIT),
            ignores_expiry: settings.is_being_converted
                || settings.drops_by_source && settings.message_ttl_ms.is_none(),
            expires_ms: settings.expires_ms.unwrap_or(NO_LIMIT),
            delivery_limit: settings.delivery_limit,
            // A classic queue needs that count only to let the delay of a retry grow.
            ignores_nacks: settings.ignores_nacks
                || kind == QueueKind::Classic && settings.delayed_retry.is_none(),
            isolates: settings.isolate_poison_messages,
            expire_anywhere: settings.expire_anywhere,
            records_acks: settings.record_acks,
            poison_loop_returns: settings.poison_loop_returns,
            consumer_timeout_ms: settings.consumer_timeout_ms.unwrap_or(NO_LIMIT),
            retry: settings.delayed_retry.map(Box::new),
        }
    }

    /// Returns the way of a message that dies for this reason.
    pub(super) fn way_of_death(&self, reason: DeathReason) -> DeadLetterWay {
        self.dead_letters.way(DeadLetterCause::Died(reason))
    }

    /// Returns the way that keeps the most among those of the queue's deaths.
    pub(super) fn strongest_way(&self) -> DeadLetterWay {
        self.way_of_death(DeathReason::DeliveryLimit)
    }

    /// Returns whether the queue can have pending dead letters.
    pub(super) fn may_keep_dead_letters(&self) -> bool {
        self.strongest_way().is_kept()
    }

    /// Returns the timeout in milliseconds for a consumer with this timeout of its own, or
    /// `NO_LIMIT` if there is none. A timeout of 0 becomes 1. Otherwise a message could time out,
    /// be delivered and time out again endlessly within one millisecond.
    // rabbitmq: quorum, consumer timeout
    pub(super) fn timeout_of(&self, own: Option<u64>) -> u64 {
        own.unwrap_or(self.consumer_timeout_ms).max(1)
    }

    /// Returns how long the queue may be unused, or `None` if it does not expire.
    #[inline]
    pub(super) fn expires_after(&self) -> Option<Millis> {
        (self.expires_ms != NO_LIMIT).then_some(Millis(self.expires_ms))
    }

    /// Returns the pause reason that all consumers of the queue have, if any.
    pub(super) fn pause(&self) -> Pause {
        if self.is_paused {
            Pause::QUEUE
        } else {
            Pause::NONE
        }
    }

    /// Returns whether the queue has any length limit.
    pub(super) fn is_limited(&self) -> bool {
        (self.max_length & self.max_bytes) != u64::MAX
    }

    /// Returns the level of a message with this `priority` property.
    // rabbitmq: queues, priorities
    pub(super) fn level(&self, priority: Option<u8>) -> u8 {
        let unset = match self.kind {
            QueueKind::Classic => 0,
            QueueKind::Quorum | QueueKind::Stream => QUORUM_PRIORITY_DEFAULT,
        };
        priority.unwrap_or(unset).min(self.priority_max)
    }

    /// Returns when a message expires, given its arrival time `now` and its own expiry time.
    pub(super) fn expiry(&self, now: Timestamp, own: Option<Timestamp>) -> Option<Timestamp> {
        arrival_rules::expiry(self.ttl(), now, own)
    }

    #[inline]
    fn ttl(&self) -> Option<Millis> {
        (self.ttl_ms != NO_LIMIT).then_some(Millis(self.ttl_ms))
    }

    /// Sets the message TTL, and returns the previous one.
    #[inline]
    pub(super) fn replace_ttl(&mut self, ttl: Option<Millis>) -> Option<Millis> {
        let previous = self.ttl();
        self.ttl_ms = ttl.map_or(NO_LIMIT, |ttl| ttl.0);
        previous
    }

    /// Returns whether dead letters carry their delivery history in headers. With RabbitMQ's way of
    /// counting deliveries they do not, so that they look exactly like RabbitMQ's.
    pub(super) fn reports_history(&self) -> bool {
        self.delivery_limit_counts == DeliveryLimitCounts::Returns
    }

    pub(super) fn over_delivery_limit(&self, delivery_count: u32) -> bool {
        self.delivery_limit
            .is_some_and(|limit| delivery_count > limit)
    }

    /// Returns the delayed retry that applies to a return with this cause. Which causes are failures
    /// is independent of which ones count towards the delivery limit.
    // rabbitmq: quorum, delayed retry
    pub(super) fn delayed_retry(&self, requeue: Requeue) -> Option<DelayedRetry> {
        // A close that the broker has caused is no answer of the client.
        let is_failure =
            requeue.cause.is_failure() && !(requeue.is_excused && requeue.cause.is_loss());
        self.retry
            .as_deref()
            .copied()
            .filter(|retry| match retry.kind {
                DelayedRetryKind::All => true,
                DelayedRetryKind::Failed => is_failure,
                DelayedRetryKind::Returned => !is_failure,
            })
    }
}

/// Returns the delay for the `nth` return of a message. The jitter is derived from the
/// message id and the count, so every replica and every replay computes the same delay.
pub(super) fn retry_delay_ms(retry: DelayedRetry, nth: u32, id: EntryId) -> u64 {
    let grown_ms = match retry.multiplier_permille {
        None => retry.min_ms.saturating_mul(u64::from(nth)),
        Some(permille) => {
            let factor = f64::from(permille) / 1000.0;
            // The cast saturates if the value is too large.
            (retry.min_ms as f64 * factor.powi(i32::try_from(nth - 1).unwrap_or(i32::MAX))) as u64
        }
    };
    let delay_ms = grown_ms.min(retry.max_ms);
    let most_off = u128::from(delay_ms) * u128::from(retry.jitter_percent.min(100)) / 100;
    let chance = u128::from(splitmix64(id.0 ^ u64::from(nth) << 48) >> 32);
    delay_ms - ((most_off * chance) >> 32) as u64
}

/// The SplitMix64 finaliser, used as a deterministic source of jitter.
pub(super) fn splitmix64(mut bits: u64) -> u64 {
    bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ bits >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retry(multiplier_permille: Option<u32>, jitter_percent: u8) -> DelayedRetry {
        DelayedRetry {
            kind: DelayedRetryKind::All,
            min_ms: 100,
            max_ms: 1000,
            multiplier_permille,
            jitter_percent,
        }
    }

    #[test]
    fn delays_grow_linearly_or_by_the_multiplier_up_to_the_longest() {
        let delays =
            |retry| [1, 2, 3, 4, 5, u32::MAX].map(|n| retry_delay_ms(retry, n, EntryId(7)));
        assert_eq!(delays(retry(None, 0)), [100, 200, 300, 400, 500, 1000]);
        let doubled = retry(Some(2000), 0);
        assert_eq!(delays(doubled), [100, 200, 400, 800, 1000, 1000]);
        let constant = retry(Some(1000), 0);
        assert_eq!(delays(constant), [100; 6]);
        let by_half = retry(Some(1500), 0);
        assert_eq!(delays(by_half), [100, 150, 225, 337, 506, 1000]);
    }

    #[test]
    fn jitter_shortens_each_delay_by_up_to_its_share_and_repeats_itself() {
        let jittered = retry(None, 50);
        let delays: Vec<u64> = (0..1000)
            .map(|id| retry_delay_ms(jittered, 2, EntryId(id)))
            .collect();
        assert!(delays.iter().all(|delay_ms| (100..=200).contains(delay_ms)));
        let early = delays.iter().filter(|delay_ms| **delay_ms < 150).count();
        assert!((400..600).contains(&early), "{early} of 1000 in one half");
        let again = (0..1000).map(|id| retry_delay_ms(jittered, 2, EntryId(id)));
        assert!(again.eq(delays.iter().copied()));
    }
}
