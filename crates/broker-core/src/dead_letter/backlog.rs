//! Decides when the pending dead letters of a queue block its publishers.
//!
//! Only the queue's leader knows why they wait, but every node has publishers to block. The rule
//! therefore needs only what every node knows: the queue's settings and counts, and whether the default
//! dead-letter queue is full.

use super::{DeadLetterCause, DeadLetterRules, DeadLetterWay, DeathReason};
use crate::settings::QueueSettings;
use crate::time::{Millis, Timestamp};

/// The most pending dead letters with which a queue accepts publishes.
const MESSAGES_MAX: u64 = 10_000;
/// Likewise, for their size.
const BYTES_MAX: u64 = 64 << 20;
/// A backlog that has shrunk within this time has a place to go, as after a mass expiry.
const SAMPLE_PERIOD: Millis = Millis(1_000);

/// What the dead letters of a queue wait for while it blocks its publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterBlock {
    /// The targets of an at-least-once queue.
    Targets,
    /// Room in the default dead-letter queue.
    DefaultQueue,
}

/// Follows the pending dead letters of one queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeadLetterBacklog {
    /// Their number at a recent time, while they exceed the bound.
    sample: Option<(Timestamp, u64)>,
    is_stalled: bool,
}

impl DeadLetterBacklog {
    /// Returns why a queue with these pending dead letters blocks its publishers. `exhausted` are those
    /// among them that have exceeded the delivery limit. Both are a number and a size. `full_at_bytes` is
    /// the size limit of the default dead-letter queue, if that is full.
    pub fn update(
        &mut self,
        now: Timestamp,
        settings: &QueueSettings,
        pending: (u64, u64),
        exhausted: (u64, u64),
        full_at_bytes: Option<u64>,
    ) -> Option<DeadLetterBlock> {
        let strongest = DeadLetterCause::Died(DeathReason::DeliveryLimit);
        let bound = match DeadLetterRules::of(settings).way(strongest) {
            DeadLetterWay::KeepUntilConfirmed => Some((DeadLetterBlock::Targets, BYTES_MAX)),
            DeadLetterWay::Keep if settings.delivery_limit.is_some() => {
                full_at_bytes.map(|bytes| (DeadLetterBlock::DefaultQueue, bytes.min(BYTES_MAX)))
            }
            _ => None,
        };
        let (messages, bytes) = match bound {
            // Those that give way block nobody.
            Some((DeadLetterBlock::DefaultQueue, _)) => exhausted,
            _ => pending,
        };
        let exceeded = bound.filter(|(_, bytes_max)| messages > MESSAGES_MAX || bytes > *bytes_max);
        let Some((block, _)) = exceeded else {
            *self = Self::default();
            return None;
        };
        let (at, earlier) = *self.sample.get_or_insert((now, messages));
        if now.0.abs_diff(at.0) >= SAMPLE_PERIOD.0 {
            self.is_stalled = messages >= earlier;
            self.sample = Some((now, messages));
        }
        self.is_stalled.then_some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExchangeName;
    use crate::settings::{DeadLetterStrategy, QueueKind, QuorumDefaults};

    /// Returns the result for these numbers of pending dead letters, which are a second apart.
    fn block_after(
        settings: &QueueSettings,
        pending: &[u64],
        full_at_bytes: Option<u64>,
    ) -> Option<DeadLetterBlock> {
        let (mut backlog, mut block) = (DeadLetterBacklog::default(), None);
        for (second, messages) in (0..).zip(pending) {
            let amount = (*messages, messages * 10);
            block = backlog.update(
                Timestamp(second * 1_000),
                settings,
                amount,
                amount,
                full_at_bytes,
            );
        }
        block
    }

    fn with_exchange(kind: QueueKind) -> QueueSettings {
        QueueSettings {
            dead_letter_exchange: Some(ExchangeName::new("x")),
            ..QueueSettings::of_kind(kind, &QuorumDefaults::default())
        }
    }

    #[test]
    fn at_least_once_blocks_beyond_the_bound_unless_its_backlog_shrinks() {
        let settings = QueueSettings {
            dead_letter_strategy: DeadLetterStrategy::AtLeastOnce,
            ..with_exchange(QueueKind::Quorum)
        };
        let block = |pending: &[u64]| block_after(&settings, pending, None);
        assert_eq!(block(&[10_000, 10_000]), None);
        assert_eq!(block(&[50_000]), None);
        assert_eq!(block(&[10_001, 10_001]), Some(DeadLetterBlock::Targets));
        assert_eq!(block(&[50_000, 50_000, 49_000]), None);
    }

    #[test]
    fn a_full_default_queue_blocks_only_queues_whose_dead_letters_wait_for_it() {
        let (quorum, classic) = (
            with_exchange(QueueKind::Quorum),
            with_exchange(QueueKind::Classic),
        );
        let blocked = Some(DeadLetterBlock::DefaultQueue);
        assert_eq!(block_after(&quorum, &[11, 11], Some(100)), blocked);
        assert_eq!(block_after(&quorum, &[10, 10], Some(100)), None);
        assert_eq!(block_after(&quorum, &[50_000, 50_000], None), None);
        assert_eq!(block_after(&classic, &[50_000, 50_000], Some(100)), None);
    }

    #[test]
    fn dead_letters_that_give_way_do_not_count_towards_the_bound() {
        let settings = with_exchange(QueueKind::Quorum);
        let mut backlog = DeadLetterBacklog::default();
        for second in 0..3 {
            let (now, pending) = (Timestamp(second * 1_000), (50_000, 500_000));
            assert_eq!(
                backlog.update(now, &settings, pending, (1, 10), Some(100)),
                None
            );
        }
    }
}
