//! The effective settings of a queue, which result from its arguments, its policies and the
//! defaults.
//!
//! This module only defines the values, chiefly [`QueueSettings`]. The `policy` module resolves them,
//! and the `queue` module acts on them. A *return* is a delivered message going back to its queue,
//! for example after a reject or the loss of its consumer.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::names::ExchangeName;
use crate::work_queue::WorkSettings;

/// The longest duration that RabbitMQ accepts, in milliseconds: ten years.
// rabbitmq: MAX_EXPIRY_TIMER
pub const TIME_MS_MAX: u64 = 315_360_000_000;

/// RabbitMQ's default for `delivery-limit` of quorum queues.
pub const DELIVERY_LIMIT_DEFAULT: u32 = 20;

/// RabbitMQ's default for `consumer-timeout` of quorum queues, in milliseconds.
pub const CONSUMER_TIMEOUT_DEFAULT_MS: u64 = 1_800_000;

/// RabbitMQ's default for `consumer-disconnected-timeout`, in milliseconds.
pub const CONSUMER_DISCONNECTED_TIMEOUT_DEFAULT_MS: u64 = 60_000;

/// The default threshold for a poison loop: one consumer returns one message more often than this
/// within a minute. It is below RabbitMQ's delivery limit, so the loop is reported before the
/// message is removed.
pub const POISON_LOOP_RETURNS_DEFAULT: u32 = 10;

/// The maximum factor by which a retry delay grows with each return.
pub const RETRY_MULTIPLIER_MAX: u32 = 1000;

/// RabbitMQ's default for the size at which a stream starts a new segment, in bytes.
pub const SEGMENT_BYTES_DEFAULT: u64 = 500_000_000;

/// The maximum segment size of a stream, in bytes.
pub(crate) const SEGMENT_BYTES_MAX: i64 = 3_000_000_000;

/// The least and the greatest size of RabbitMQ's Bloom filters. The size is validated for
/// compatibility. It has no effect, because filters are exact.
pub(crate) const FILTER_BYTES_RANGE: (i64, i64) = (16, 255);

/// The type of a queue.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum QueueKind {
    /// A queue on one node, durable or not.
    #[default]
    Classic,
    /// A queue backed by a replicated log.
    Quorum,
    /// A replicated log from which consuming removes nothing. Its rules are in the `stream` module,
    /// and it has no `QueueMachine`.
    Stream,
}

impl QueueKind {
    /// Every queue type.
    pub const ALL: [QueueKind; 3] = [QueueKind::Classic, QueueKind::Quorum, QueueKind::Stream];

    /// Returns whether queues of this type belong to a replica group rather than to one node.
    pub fn is_replicated(self) -> bool {
        self != QueueKind::Classic
    }

    /// Returns the value of `x-queue-type`.
    pub fn name(self) -> &'static str {
        match self {
            QueueKind::Classic => "classic",
            QueueKind::Quorum => "quorum",
            QueueKind::Stream => "stream",
        }
    }

    /// Returns the name of the type in RabbitMQ's error texts.
    pub fn module_name(self) -> &'static str {
        match self {
            QueueKind::Classic => "rabbit_classic_queue",
            QueueKind::Quorum => "rabbit_quorum_queue",
            QueueKind::Stream => "rabbit_stream_queue",
        }
    }
}

/// What happens when a queue is at one of its length limits, or over its capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overflow {
    /// The oldest messages are dropped.
    #[default]
    DropHead,
    /// New messages are refused.
    RejectPublish,
    /// New messages are refused and dead-lettered.
    RejectPublishDlx,
    /// Publishers are blocked, and the queue drops nothing.
    FlowControl,
    /// Messages are paged to disk, and publishers are not blocked.
    FlowToDisk,
}

impl Overflow {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            Overflow::DropHead => "drop-head",
            Overflow::RejectPublish => "reject-publish",
            Overflow::RejectPublishDlx => "reject-publish-dlx",
            Overflow::FlowControl => "flow-control",
            Overflow::FlowToDisk => "flow-to-disk",
        }
    }

    /// Parses the value of an argument or policy key.
    pub fn parse(word: &str) -> Option<Self> {
        Some(match word {
            "drop-head" => Overflow::DropHead,
            "reject-publish" => Overflow::RejectPublish,
            "reject-publish-dlx" => Overflow::RejectPublishDlx,
            "flow-control" => Overflow::FlowControl,
            "flow-to-disk" => Overflow::FlowToDisk,
            _ => return None,
        })
    }
}

/// The delivery guarantee of dead-lettering.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeadLetterStrategy {
    /// A dead letter that no target takes is not published again.
    #[default]
    AtMostOnce,
    /// The dead letter is kept until the target queues have confirmed it.
    AtLeastOnce,
}

impl DeadLetterStrategy {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            DeadLetterStrategy::AtMostOnce => "at-most-once",
            DeadLetterStrategy::AtLeastOnce => "at-least-once",
        }
    }

    /// Parses the value of an argument or policy key.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "at-most-once" => Some(DeadLetterStrategy::AtMostOnce),
            "at-least-once" => Some(DeadLetterStrategy::AtLeastOnce),
            _ => None,
        }
    }
}

/// Which returns count towards the delivery limit and `x-delivery-count`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryLimitCounts {
    /// Every return that the client causes, but see [`QueueSettings::ignores_nacks`].
    #[default]
    Returns,
    /// Only rejects and lost consumers, as in RabbitMQ 4.3.
    Failures,
}

impl DeliveryLimitCounts {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            DeliveryLimitCounts::Returns => "returns",
            DeliveryLimitCounts::Failures => "failures",
        }
    }

    /// Parses the value of an argument or policy key.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "returns" => Some(DeliveryLimitCounts::Returns),
            "failures" => Some(DeliveryLimitCounts::Failures),
            _ => None,
        }
    }
}

/// What happens to a dead letter that is routed back to a queue in which it exceeded the delivery
/// limit, as in a retry loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryLimitCycles {
    /// It is enqueued, like a message that a consumer rejected.
    #[default]
    Keep,
    /// It is dropped as a dead-letter cycle, as in RabbitMQ.
    Drop,
}

/// What happens when a consumer leaves a delivery unacknowledged for too long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConsumerTimeoutAction {
    /// The consumer's channel is closed.
    #[default]
    Close,
    /// The consumer is cancelled, as in RabbitMQ 4.3.
    Cancel,
    /// Only the overdue delivery is requeued.
    Return,
}

impl ConsumerTimeoutAction {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            ConsumerTimeoutAction::Close => "close",
            ConsumerTimeoutAction::Cancel => "cancel",
            ConsumerTimeoutAction::Return => "return",
        }
    }

    /// Parses the value of an argument or policy key.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "close" => Some(ConsumerTimeoutAction::Close),
            "cancel" => Some(ConsumerTimeoutAction::Cancel),
            "return" => Some(ConsumerTimeoutAction::Return),
            _ => None,
        }
    }
}

/// Which returned messages are delayed before they are redelivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DelayedRetryKind {
    /// All returns.
    All,
    /// Returns that increase the delivery count.
    Failed,
    /// Returns that do not increase the delivery count.
    Returned,
}

impl DelayedRetryKind {
    /// Parses the value of an argument or policy key. Returns `None` for `disabled` and for unknown
    /// values.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "all" => Some(DelayedRetryKind::All),
            "failed" => Some(DelayedRetryKind::Failed),
            "returned" => Some(DelayedRetryKind::Returned),
            _ => None,
        }
    }

    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            DelayedRetryKind::All => "all",
            DelayedRetryKind::Failed => "failed",
            DelayedRetryKind::Returned => "returned",
        }
    }
}

/// The delay before a returned message is redelivered. Without a multiplier it grows linearly:
/// `min_ms × n` for the n-th counted return. With one it is `min_ms × multiplier^(n - 1)`. It never
/// exceeds `max_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DelayedRetry {
    /// Which returns are delayed.
    pub kind: DelayedRetryKind,
    /// The delay after the first return, at least 1.
    pub min_ms: u64,
    /// The maximum delay. If it is below `min_ms`, every delay has this length.
    pub max_ms: u64,
    /// The factor by which the delay grows with each return, in thousandths. `None` means linear
    /// growth.
    #[serde(default)]
    pub multiplier_permille: Option<u32>,
    /// The maximum percentage by which each delay is shortened, so that messages that failed
    /// together are not retried together.
    #[serde(default)]
    pub jitter_percent: u8,
}

/// Where the first leader of a quorum queue is placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LeaderLocator {
    /// On the node that the declaring client is connected to.
    #[default]
    ClientLocal,
    /// On the node with the fewest leaders.
    Balanced,
}

impl LeaderLocator {
    /// Returns the value as it is written in arguments and policies.
    pub fn name(self) -> &'static str {
        match self {
            LeaderLocator::ClientLocal => "client-local",
            LeaderLocator::Balanced => "balanced",
        }
    }

    /// Parses the value of an argument or policy key. The values of older RabbitMQ releases mean
    /// `balanced`.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "client-local" => Some(LeaderLocator::ClientLocal),
            "balanced" | "random" | "least-leaders" | "min-masters" => {
                Some(LeaderLocator::Balanced)
            }
            _ => None,
        }
    }
}

/// The greatest initial offset of a stream. Offsets have 48 bits, so half of them remain for the messages.
pub const INITIAL_OFFSET_MAX: i64 = (1 << 47) - 1;

/// The effective settings of a queue. Unless a field says otherwise, `None` means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueSettings {
    /// The message TTL. With 0, a message expires unless it is delivered at once.
    pub message_ttl_ms: Option<u64>,
    /// The time after which an unused queue is deleted, at least 1.
    pub expires_ms: Option<u64>,
    /// The maximum number of messages.
    pub max_length: Option<u64>,
    /// The maximum total size of the messages.
    pub max_length_bytes: Option<u64>,
    /// Whether only a `SourceLimit` drops messages for their size, as in a default dead-letter queue.
    #[serde(skip)]
    pub drops_by_source: bool,
    /// Whether it is the sealed source of a conversion, or the copy. No message expires in either.
    #[serde(skip)]
    pub is_being_converted: bool,
    /// How long a stream keeps its messages.
    pub max_age_ms: Option<u64>,
    /// The size at which a stream starts a new segment. `None` means `SEGMENT_BYTES_DEFAULT`.
    pub segment_bytes: Option<u64>,
    /// What happens at a length limit.
    pub overflow: Overflow,
    /// The dead-letter exchange. The empty name is the default exchange.
    pub dead_letter_exchange: Option<ExchangeName>,
    /// The routing key of dead letters. `None` keeps the message's own keys. This is for display:
    /// `QueueRecord::dead_letter_routing_key` has the exact bytes.
    pub dead_letter_routing_key: Option<Arc<str>>,
    /// The delivery guarantee of dead-lettering.
    pub dead_letter_strategy: DeadLetterStrategy,
    /// Whether a message that would otherwise be lost goes to the default dead-letter queue.
    pub default_dead_letter_queue: bool,
    /// Whether a queue with a dead-letter exchange is exclusive, auto-delete or not durable.
    #[serde(skip)]
    pub is_ephemeral: bool,
    /// The highest priority of a classic priority queue. Quorum queues always have 32 levels.
    pub max_priority: Option<u8>,
    /// Whether only one consumer at a time receives messages.
    pub single_active_consumer: bool,
    /// The number of consumers at which further ones are refused, at least 1.
    pub max_consumers: Option<u64>,
    /// The prefetch of a new consumer whose channel has not sent `basic.qos`, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_prefetch: Option<u16>,
    /// The most unacked deliveries of one consumer, whatever its prefetch, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_prefetch: Option<u16>,
    /// The greatest acceptable age of a message that is due. It is only reported, and no rule reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_wait_ms: Option<u64>,
    /// Whether deliveries and `basic.get` are paused. This comes from the queue's record, not from
    /// an argument or a policy.
    pub paused: bool,
    /// The maximum number of counted returns of a message. One more removes the message.
    pub delivery_limit: Option<u32>,
    /// Which returns count towards the delivery limit.
    pub delivery_limit_counts: DeliveryLimitCounts,
    /// The longest time that a delivery may stay unacknowledged.
    pub consumer_timeout_ms: Option<u64>,
    /// What happens when the consumer timeout expires.
    pub consumer_timeout_action: ConsumerTimeoutAction,
    /// How long consumers on an unreachable node keep their unacknowledged deliveries. With 0 they
    /// are requeued at once.
    pub consumer_disconnected_timeout_ms: u64,
    /// The delay before returned messages are redelivered. `None` disables delayed retry.
    pub delayed_retry: Option<DelayedRetry>,
    /// Whether messages expire at any position in the queue, rather than only at its head.
    pub expire_anywhere: bool,
    /// A poison loop is reported when one consumer returns one message more often than this within
    /// a minute. `None` disables the detection.
    pub poison_loop_returns: Option<u32>,
    /// Whether `basic.nack` and `basic.recover` do not count even with [`DeliveryLimitCounts::Returns`],
    /// because the user has chosen neither that nor the limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignores_nacks: bool,
    /// Whether an endless loop of requeues is slowed, and the messages that a crash takes beyond the
    /// delivery limit are tried apart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub isolate_poison_messages: bool,
    /// Whether the removal history also has the acknowledged messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub record_acks: bool,
    /// Where the first leader is placed.
    pub leader_locator: LeaderLocator,
    /// The node tag by which the replicas should be spread. See `Metadata::zones`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement_tag: Option<Arc<str>>,
    /// The number of replicas requested in the declaration.
    pub initial_group_size: Option<u32>,
    /// The number of replicas that the queue should have later on.
    pub target_group_size: Option<u32>,
    /// The logical bytes (ready and unacked) above which the queue is overfull.
    pub capacity_bytes: Option<u64>,
    /// The logical bytes at or below which the queue is underfull again. `None` means
    /// `capacity_bytes`.
    pub flow_resume_capacity_bytes: Option<u64>,
    /// The number of messages (ready and unacked) above which the queue is overfull.
    pub capacity_messages: Option<u64>,
    /// The number of messages at or below which the queue is underfull again. `None` means 80% of
    /// `capacity_messages`.
    pub flow_resume_messages: Option<u64>,
    /// The longest time that a message stays parked for an overfull queue. `None` uses the node's
    /// setting.
    pub hold_timeout_ms: Option<u64>,
    /// The limit on resident bytes for the queue's share of the memory tree.
    pub memory_limit_bytes: Option<u64>,
    /// The percentage of the memory limit above which messages are paged to disk. `None` means 70.
    pub memory_high_water_percent: Option<u64>,
    /// Deduplication, groups and limits on deliveries. `None` if the queue uses none of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub work: Option<Arc<WorkSettings>>,
}

/// The settings of quorum queues that apply when neither an argument nor a policy sets them. The
/// server reads them from its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDefaults {
    /// The maximum number of counted returns of a message. `None` means unlimited.
    pub delivery_limit: Option<u32>,
    /// Which returns count towards the delivery limit.
    pub delivery_limit_counts: DeliveryLimitCounts,
    /// The longest time that a delivery may stay unacknowledged. `None` means unlimited.
    pub consumer_timeout_ms: Option<u64>,
    /// What happens when the consumer timeout expires.
    pub consumer_timeout_action: ConsumerTimeoutAction,
    /// The delivery guarantee of dead-lettering.
    #[serde(default)]
    pub dead_letter_strategy: DeadLetterStrategy,
    /// The delay before returned messages are redelivered. `None` disables delayed retry.
    #[serde(default)]
    pub delayed_retry: Option<DelayedRetry>,
    /// Whether messages expire at any position in the queue, rather than only at its head.
    #[serde(default)]
    pub expire_anywhere: bool,
    /// A poison loop is reported when one consumer returns one message more often than this within
    /// a minute. This also applies to classic queues. `None` disables the detection.
    #[serde(default = "poison_loop_returns_default")]
    pub poison_loop_returns: Option<u32>,
    /// Whether a message that would otherwise be lost goes to the default dead-letter queue.
    #[serde(default = "enabled")]
    pub default_dead_letter_queue: bool,
    /// Whether `consumer-timeout` in a policy or in vhost defaults has no effect on classic queues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub classic_queues_ignore_timeout: bool,
    /// Whether a classic queue has delayed retries only if it was declared with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub classic_queues_ignore_retry: bool,
    /// Whether [`QueueSettings::isolate_poison_messages`] is off by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub counts_plainly: bool,
    /// Whether the user has chosen [`DeliveryLimitCounts::Returns`]. See [`QueueSettings::ignores_nacks`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_chosen_returns: bool,
    /// See [`QueueSettings::default_prefetch`]. This also applies to classic queues and streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_prefetch: Option<u16>,
    /// See [`QueueSettings::max_prefetch`]. This also applies to classic queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_prefetch: Option<u16>,
}

fn enabled() -> bool {
    true
}

fn poison_loop_returns_default() -> Option<u32> {
    Some(POISON_LOOP_RETURNS_DEFAULT)
}

impl Default for QuorumDefaults {
    fn default() -> Self {
        Self {
            delivery_limit: Some(DELIVERY_LIMIT_DEFAULT),
            delivery_limit_counts: DeliveryLimitCounts::default(),
            consumer_timeout_ms: Some(CONSUMER_TIMEOUT_DEFAULT_MS),
            consumer_timeout_action: ConsumerTimeoutAction::default(),
            dead_letter_strategy: DeadLetterStrategy::default(),
            delayed_retry: None,
            expire_anywhere: false,
            poison_loop_returns: poison_loop_returns_default(),
            default_dead_letter_queue: true,
            classic_queues_ignore_timeout: false,
            classic_queues_ignore_retry: false,
            counts_plainly: false,
            has_chosen_returns: false,
            default_prefetch: None,
            max_prefetch: None,
        }
    }
}

impl QueueSettings {
    /// Returns the settings of a queue of this type without arguments and policies. Classic queues
    /// get no consumer timeout and no delivery limit, but they use the default timeout action if a
    /// policy sets a timeout.
    pub fn of_kind(kind: QueueKind, defaults: &QuorumDefaults) -> Self {
        let shared = Self {
            consumer_timeout_action: defaults.consumer_timeout_action,
            delivery_limit_counts: defaults.delivery_limit_counts,
            consumer_disconnected_timeout_ms: CONSUMER_DISCONNECTED_TIMEOUT_DEFAULT_MS,
            poison_loop_returns: defaults.poison_loop_returns,
            default_prefetch: defaults.default_prefetch,
            max_prefetch: defaults.max_prefetch,
            ..Self::default()
        };
        match kind {
            QueueKind::Classic => Self {
                default_dead_letter_queue: defaults.default_dead_letter_queue,
                ..shared
            },
            QueueKind::Quorum => Self {
                delivery_limit: defaults.delivery_limit,
                ignores_nacks: !defaults.has_chosen_returns
                    && (defaults.delivery_limit)
                        .is_none_or(|limit| limit == DELIVERY_LIMIT_DEFAULT),
                isolate_poison_messages: !defaults.counts_plainly,
                consumer_timeout_ms: defaults.consumer_timeout_ms,
                dead_letter_strategy: defaults.dead_letter_strategy,
                default_dead_letter_queue: defaults.default_dead_letter_queue,
                delayed_retry: defaults.delayed_retry,
                expire_anywhere: defaults.expire_anywhere,
                ..shared
            },
            QueueKind::Stream => Self {
                default_prefetch: defaults.default_prefetch,
                ..Self::default()
            },
        }
    }
}

/// Distinguishes ordinary policies from operator policies.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum PolicyScope {
    /// An ordinary policy.
    #[default]
    User,
    /// An operator policy, which limits the values that ordinary policies can set.
    Operator,
}

/// Where an effective value comes from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SettingOrigin {
    /// The queue's own arguments.
    Argument,
    /// The broker's configuration, or a built-in default.
    Default,
    /// The operator policy with this name.
    OperatorPolicy(Arc<str>),
    /// The policy with this name.
    Policy(Arc<str>),
    /// The defaults of the vhost.
    VhostDefault,
}
