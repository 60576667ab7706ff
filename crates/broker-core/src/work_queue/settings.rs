//! The effective work queue settings of one queue. The `policy` module merges them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The header that has a message's deduplication key, unless the queue names another source.
pub const DEDUPLICATION_HEADER_DEFAULT: &str = "x-deduplication-header";

/// The default number of keys that a queue remembers after their messages have left.
pub const DEDUPLICATION_MAX_KEYS_DEFAULT: u64 = 1_000_000;

/// The longest deduplication window, in milliseconds: seven days.
pub const DEDUPLICATION_WINDOW_MAX_MS: i64 = 7 * 86_400_000;

/// The default period of a delivery rate, in milliseconds.
pub const RATE_PERIOD_DEFAULT_MS: u64 = 1_000;

/// The longest period of a delivery rate, in milliseconds: one day.
pub const RATE_PERIOD_MAX_MS: i64 = 86_400_000;

/// The default burst is the deliveries of this many milliseconds.
const BURST_DEFAULT_MS: u64 = 10;

/// The work queue features that a queue uses. Scheduled messages need no setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkSettings {
    /// How duplicates are recognized.
    pub deduplication: Option<DeduplicationSettings>,
    /// How messages are grouped.
    pub groups: Option<GroupSettings>,
    /// The limit on the deliveries to all consumers together.
    pub rate: Option<DeliveryRate>,
    /// The limit on the unacknowledged messages of the whole queue, at least 1.
    pub max_unacked: Option<u64>,
}

impl WorkSettings {
    /// Returns the length limit of each group, if there is one.
    pub fn group_max_length(&self) -> Option<u32> {
        self.groups.as_ref()?.max_length
    }
}

/// The part of a message that has a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeySource {
    /// The header with this name.
    Header(Arc<str>),
    /// The `message_id` property.
    MessageId,
    /// The `correlation_id` property.
    CorrelationId,
    /// The `user_id` property.
    UserId,
    /// The `app_id` property.
    AppId,
    /// The routing key.
    RoutingKey,
}

impl KeySource {
    /// Parses the value of `deduplication-property`.
    pub fn parse_deduplication_property(word: &str) -> Option<Self> {
        Self::find([Self::MessageId, Self::CorrelationId], word)
    }

    /// Parses the value of `group-property`.
    pub fn parse_group_property(word: &str) -> Option<Self> {
        let all = [
            Self::RoutingKey,
            Self::CorrelationId,
            Self::UserId,
            Self::AppId,
        ];
        Self::find(all, word)
    }

    fn find<const N: usize>(sources: [Self; N], word: &str) -> Option<Self> {
        sources.into_iter().find(|source| source.name() == word)
    }

    /// Returns the name of the header or the property.
    pub fn name(&self) -> &str {
        match self {
            Self::Header(name) => name,
            Self::MessageId => "message_id",
            Self::CorrelationId => "correlation_id",
            Self::UserId => "user_id",
            Self::AppId => "app_id",
            Self::RoutingKey => "routing_key",
        }
    }
}

/// Which of two messages with the same key a queue keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeduplicationKeep {
    /// The newer one is dropped.
    #[default]
    First,
    /// The older one is removed, unless a consumer has it.
    Last,
    /// Like `Last`, and the newer one takes its place in the queue.
    Update,
}

impl DeduplicationKeep {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Last => "last",
            Self::Update => "update",
        }
    }

    /// Parses the value of an argument or policy key.
    pub fn parse(word: &str) -> Option<Self> {
        [Self::First, Self::Last, Self::Update]
            .into_iter()
            .find(|keep| keep.name() == word)
    }
}

/// The settings of a queue with deduplication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeduplicationSettings {
    /// Where a message has its key.
    pub source: KeySource,
    /// How long after its first arrival a key is remembered. Always 0 except with `First`.
    pub window_ms: u64,
    /// The most keys that are remembered after their messages have left.
    pub max_keys: u64,
    /// Which message is kept.
    pub keep: DeduplicationKeep,
}

/// The settings of a queue with groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSettings {
    /// Where a message names its group.
    pub source: KeySource,
    /// The messages of one group that may be in progress at once. `None` means no limit.
    pub max_unacked: Option<u32>,
    /// The messages of one group, in any state, at which its new ones are refused. At least 1.
    pub max_length: Option<u32>,
}

/// A limit of `deliveries` in each period. All numbers are at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRate {
    /// The deliveries in one period.
    pub deliveries: u64,
    /// The length of the period.
    pub period_ms: u64,
    /// The deliveries that an idle queue may save up.
    pub burst: u64,
}

impl DeliveryRate {
    /// Returns a rate with the default burst, and the default period unless one is given.
    pub fn new(deliveries: u64, period_ms: Option<u64>) -> Self {
        let period_ms = period_ms.unwrap_or(RATE_PERIOD_DEFAULT_MS).max(1);
        Self {
            deliveries: deliveries.max(1),
            period_ms,
            burst: (deliveries.saturating_mul(BURST_DEFAULT_MS) / period_ms).max(1),
        }
    }

    /// Returns whether this rate allows fewer deliveries than the other in the long run.
    pub fn is_slower_than(&self, other: &Self) -> bool {
        u128::from(self.deliveries) * u128::from(other.period_ms)
            < u128::from(other.deliveries) * u128::from(self.period_ms)
    }

    /// Returns how long this many deliveries take, in milliseconds.
    pub fn duration_ms(&self, deliveries: u64) -> u64 {
        let ms = u128::from(deliveries) * u128::from(self.period_ms) / u128::from(self.deliveries);
        u64::try_from(ms).unwrap_or(u64::MAX)
    }
}
