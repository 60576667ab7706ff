//! The default dead-letter queue of a virtual host, and its limits.
//!
//! It receives the messages that would otherwise be lost. `way` says which those are, and which of
//! them give way when it runs out of room.

use serde::{Deserialize, Serialize};

use crate::settings::{QueueKind, QueueSettings, QuorumDefaults};

/// The name of the default dead-letter queue.
pub const DEFAULT_DEAD_LETTER_QUEUE: &str = "sluicemq.dead-letters";

/// Without a configured total, the queues may take the volume divided by this.
const VOLUME_DIVISOR: u64 = 10;

/// How much the default dead-letter queues keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DefaultQueueLimits {
    /// The size of the messages in one queue.
    pub max_bytes: u64,
    /// The time for which a message is kept.
    pub max_age_ms: u64,
    /// The size of the messages in the queues of all virtual hosts. If unset, it follows the volume.
    pub total_max_bytes: u64,
}

impl Default for DefaultQueueLimits {
    fn default() -> Self {
        Self {
            max_bytes: Self::UNSET,
            max_age_ms: Self::UNSET,
            total_max_bytes: Self::UNSET,
        }
    }
}

impl DefaultQueueLimits {
    /// A limit that is not configured. It is a number, because a node of 0.5.0 requires one.
    pub const UNSET: u64 = u64::MAX;

    /// Returns the settings of a default dead-letter queue.
    pub(crate) fn queue_settings(&self, defaults: &QuorumDefaults) -> QueueSettings {
        let if_set = |limit: u64| (limit != Self::UNSET).then_some(limit);
        QueueSettings {
            max_length_bytes: if_set(self.max_bytes.min(self.total_max_bytes)),
            drops_by_source: true,
            message_ttl_ms: if_set(self.max_age_ms),
            delivery_limit: None,
            delayed_retry: None,
            default_dead_letter_queue: false,
            ..QueueSettings::of_kind(QueueKind::Quorum, defaults)
        }
    }

    /// Returns the space of one of so many queues, if the others hold `others_bytes`. It may take what
    /// they leave, and always an equal share, so that one virtual host cannot block another.
    pub fn space(&self, volume_bytes: u64, queues: u64, others_bytes: u64) -> DefaultQueueSpace {
        let total = match self.total_max_bytes {
            Self::UNSET => volume_bytes / VOLUME_DIVISOR,
            bytes => bytes,
        };
        let share = |total: u64| {
            total
                .saturating_sub(others_bytes)
                .max(total / queues.max(1))
        };
        DefaultQueueSpace {
            bytes_max: self.max_bytes.min(share(total)),
            giving_way_bytes_max: (self.max_bytes / 2).min(share(total / 2)),
        }
    }
}

/// The space of one default dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefaultQueueSpace {
    /// The size at which it is full.
    pub bytes_max: u64,
    /// The most that it keeps of the dead letters that give way.
    pub giving_way_bytes_max: u64,
}

impl DefaultQueueSpace {
    /// Returns the size up to which the queue has ample room. Beyond it, dead letters give way, so that
    /// they never make it full.
    pub fn ample_bytes(self) -> u64 {
        self.bytes_max - self.bytes_max / 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_may_take_what_the_others_leave_or_an_equal_share() {
        let sizes = |limits: DefaultQueueLimits, queues, others_bytes| {
            let space = limits.space(10_000, queues, others_bytes);
            (space.bytes_max, space.giving_way_bytes_max)
        };
        let mut limits = DefaultQueueLimits::default();
        assert_eq!(sizes(limits, 1, 0), (1_000, 500));
        assert_eq!(sizes(limits, 2, 100), (900, 400));
        assert_eq!(sizes(limits, 2, 1_000), (500, 250));
        limits.total_max_bytes = 4_000;
        assert_eq!(sizes(limits, 1, 0), (4_000, 2_000));
        limits.max_bytes = 100;
        assert_eq!(sizes(limits, 1, 0), (100, 50));
    }

    #[test]
    fn by_default_nothing_expires() {
        let settings = DefaultQueueLimits::default().queue_settings(&QuorumDefaults::default());
        assert_eq!(settings.message_ttl_ms, None);
    }
}
