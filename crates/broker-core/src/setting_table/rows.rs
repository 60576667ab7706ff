//! The rows of the table, in the order in which a queue's settings are listed.

use super::{Argument, Check, Conflict, Order, PolicyKey, Section, Setting, Unit, Values};
use crate::names::ExchangeName;
use crate::policy_value::PolicyValue;
use crate::refusal::ArgumentError;
use crate::settings::QueueKind::{self, Classic, Quorum, Stream};
use crate::settings::{
    DeliveryLimitCounts, FILTER_BYTES_RANGE, INITIAL_OFFSET_MAX, QueueSettings,
    SEGMENT_BYTES_DEFAULT, SEGMENT_BYTES_MAX,
};
use crate::work_queue::{
    DEDUPLICATION_WINDOW_MAX_MS, DeduplicationSettings, DeliveryRate, GroupSettings, KeySource,
    RATE_PERIOD_MAX_MS,
};

/// Defines a constant for each row, and `SETTINGS` with all of them.
macro_rules! table {
    ($($name:ident = $row:expr;)*) => {
        $(pub(crate) const $name: &Setting = &$row;)*

        /// Every policy key and queue argument.
        pub static SETTINGS: &[&Setting] = &[$($name),*];
    };
}

table! {
    MESSAGE_TTL = Setting {
        key: "message-ttl",
        section: Section::Length,
        description: "How long a message that is published from now on may wait before it expires",
        values: at_least(0),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "message TTL",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-message-ttl", BOTH, Check::Time),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.message_ttl_ms)),
        ..SETTING
    };
    EXPIRES = Setting {
        key: "expires",
        section: Section::Length,
        description: "The queue is deleted with its messages when it has been unused for this \
            long and has no pending dead letters",
        values: at_least(1),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "queue expiry",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-expires", BOTH, Check::Time),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.expires_ms)),
        ..SETTING
    };
    EXPIRE_ANYWHERE = Setting {
        key: "expire-anywhere",
        section: Section::Length,
        description: "Whether messages also expire behind the head of the queue",
        default: "`false`",
        values: Values::Bool,
        policy: Some(PolicyKey {
            noun: "expire-anywhere value",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-expire-anywhere", BOTH, Check::Values),
        order: Order::True,
        current: Some(|s| s.expire_anywhere.into()),
        ..SETTING
    };
    MAX_LENGTH = Setting {
        key: "max-length",
        section: Section::Length,
        description: "The most ready messages; overflow says what happens beyond it",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "maximum length",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-max-length", BOTH, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.max_length)),
        ..SETTING
    };
    MAX_LENGTH_BYTES = Setting {
        key: "max-length-bytes",
        section: Section::Length,
        description: "The most bytes of ready messages, or those beyond which a stream drops its \
            oldest",
        values: at_least(0),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "maximum length in bytes",
            is_for_operators: true,
            is_for_streams: true,
            skips: &[],
        }),
        argument: argument("x-max-length-bytes", ALL, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.max_length_bytes)),
        ..SETTING
    };
    OVERFLOW = Setting {
        key: "overflow",
        section: Section::Length,
        description: "What happens at the length limit",
        default: "`drop-head`",
        values: choice(&[
            "drop-head",
            "reject-publish",
            "reject-publish-dlx",
            "flow-control",
            "flow-to-disk",
        ]),
        policy: Some(PolicyKey {
            noun: "overflow value",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-overflow", BOTH, Check::Keyword(|| ArgumentError::Overflow)),
        conflict: Conflict::ArgumentIfClassic,
        argument_overrides_operator: true,
        current: Some(|s| s.overflow.name().into()),
        ..SETTING
    };
    DEAD_LETTER_EXCHANGE = Setting {
        key: "dead-letter-exchange",
        section: Section::Failures,
        description: "The exchange for rejected, expired and dropped messages; empty for the \
            default exchange",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "dead letter exchange name",
            ..POLICY_KEY
        }),
        argument: argument("x-dead-letter-exchange", BOTH, Check::Elsewhere),
        current: Some(|s| text(s.dead_letter_exchange.as_ref().map(ExchangeName::as_str))),
        ..SETTING
    };
    DEAD_LETTER_ROUTING_KEY = Setting {
        key: "dead-letter-routing-key",
        section: Section::Failures,
        description: "The routing key of dead letters",
        default: "the message's",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "dead letter routing key",
            ..POLICY_KEY
        }),
        argument: argument("x-dead-letter-routing-key", BOTH, Check::DeadLetterRoutingKey),
        current: Some(|s| text(s.dead_letter_routing_key.as_deref())),
        ..SETTING
    };
    DEAD_LETTER_STRATEGY = Setting {
        key: "dead-letter-strategy",
        section: Section::Failures,
        description: "With at-least-once, a dead letter stays until its target confirms it",
        default: "`at-most-once`",
        values: choice(&["at-most-once", "at-least-once"]),
        policy: Some(PolicyKey {
            noun: "dead letter strategy",
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        argument: argument(
            "x-dead-letter-strategy",
            QUORUM,
            Check::Keyword(|| ArgumentError::DeadLetterStrategy),
        ),
        current: Some(|s| s.dead_letter_strategy.name().into()),
        ..SETTING
    };
    DEFAULT_DEAD_LETTER_QUEUE = Setting {
        key: "default-dead-letter-queue",
        section: Section::Failures,
        description: "Whether messages that a queue would otherwise lose go to \
            sluicemq.dead-letters",
        default: "`true`",
        values: Values::Bool,
        policy: Some(PolicyKey {
            noun: "default-dead-letter-queue value",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        current: Some(|s| s.default_dead_letter_queue.into()),
        ..SETTING
    };
    MAX_PRIORITY = Setting {
        key: "max-priority",
        section: Section::Declaration,
        description: "The highest priority of a message. Quorum queues always have priorities 0 \
            to 31 (default 4)",
        values: between(0, 255),
        argument: argument("x-max-priority", CLASSIC, Check::Priority),
        current: Some(|s| number(s.max_priority)),
        ..SETTING
    };
    SINGLE_ACTIVE_CONSUMER = Setting {
        key: "single-active-consumer",
        section: Section::Declaration,
        description: "Whether only one consumer at a time receives messages",
        default: "`false`",
        values: Values::Bool,
        argument: argument("x-single-active-consumer", BOTH, Check::Values),
        current: Some(|s| s.single_active_consumer.into()),
        ..SETTING
    };
    MAX_CONSUMERS = Setting {
        key: "max-consumers",
        section: Section::Consumers,
        description: "Further consumers are refused at this number",
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "maximum number of consumers. Must be a positive integer",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-max-consumers", BOTH, Check::Lenient),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.max_consumers)),
        ..SETTING
    };
    DEFAULT_PREFETCH = Setting {
        key: "default-prefetch",
        section: Section::Consumers,
        description: "The prefetch of a new consumer whose channel has not set one",
        values: between(1, 65_535),
        policy: Some(PolicyKey {
            noun: "default prefetch",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        order: Order::Smaller,
        current: Some(|s| number(s.default_prefetch)),
        ..SETTING
    };
    MAX_PREFETCH = Setting {
        key: "max-prefetch",
        section: Section::Consumers,
        description: "The most unacknowledged deliveries of one consumer, whatever its prefetch",
        values: between(1, 65_535),
        policy: Some(PolicyKey {
            noun: "maximum prefetch",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        order: Order::Smaller,
        current: Some(|s| number(s.max_prefetch)),
        ..SETTING
    };
    DELIVERY_LIMIT = Setting {
        key: "delivery-limit",
        section: Section::Failures,
        description: "The requeues after which a message is dead-lettered; negative for no limit",
        default: "20",
        values: Values::Integer { min: None, max: None },
        policy: Some(PolicyKey {
            noun: "delivery limit",
            is_for_operators: true,
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        argument: argument("x-delivery-limit", QUORUM, Check::Lenient),
        order: Order::SmallerExceptNegative,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.delivery_limit)),
        ..SETTING
    };
    DELIVERY_LIMIT_COUNTS = Setting {
        key: "delivery-limit-counts",
        section: Section::Failures,
        description: "Whether all requeues or only rejects and lost channels count towards delivery-limit. If it is not set, all count, but nacks only towards a limit that you have set",
        default: "`quorum.delivery_limit_counts`",
        values: choice(&["returns", "failures"]),
        policy: Some(PolicyKey {
            noun: "delivery-limit-counts value",
            ..POLICY_KEY
        }),
        argument: argument("x-delivery-limit-counts", QUORUM, Check::Values),
        current: Some(|s| match s.delivery_limit_counts {
            DeliveryLimitCounts::Returns if s.ignores_nacks => PolicyValue::Null,
            counts => counts.name().into(),
        }),
        ..SETTING
    };
    ISOLATE_POISON_MESSAGES = Setting {
        key: "isolate-poison-messages",
        section: Section::Failures,
        description: "Whether an endless loop of requeues is slowed, and the messages that a crash takes beyond delivery-limit are tried one at a time",
        default: "`quorum.isolate_poison_messages`",
        values: Values::Bool,
        policy: Some(PolicyKey {
            noun: "isolate-poison-messages value",
            ..POLICY_KEY
        }),
        argument: argument("x-isolate-poison-messages", QUORUM, Check::Values),
        current: Some(|s| s.isolate_poison_messages.into()),
        ..SETTING
    };
    CONSUMER_TIMEOUT = Setting {
        key: "consumer-timeout",
        section: Section::Failures,
        description: "How long a consumer may take to acknowledge a delivery",
        default: "30 min",
        values: at_least(0),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "consumer timeout",
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-consumer-timeout", QUORUM, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.consumer_timeout_ms)),
        ..SETTING
    };
    CONSUMER_TIMEOUT_ACTION = Setting {
        key: "consumer-timeout-action",
        section: Section::Failures,
        description: "What happens to a consumer that exceeds consumer-timeout",
        default: "`close`",
        values: choice(&["close", "cancel", "return"]),
        policy: Some(PolicyKey {
            noun: "consumer timeout action",
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-consumer-timeout-action", QUORUM, Check::Values),
        current: Some(|s| s.consumer_timeout_action.name().into()),
        ..SETTING
    };
    CONSUMER_DISCONNECTED_TIMEOUT = Setting {
        key: "consumer-disconnected-timeout",
        section: Section::Failures,
        description: "How long a consumer on a silent node keeps its deliveries, up to \
            cluster.node_timeout",
        default: "1 min",
        values: at_least(0),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "consumer disconnected timeout",
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-consumer-disconnected-timeout", QUORUM, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(Some(s.consumer_disconnected_timeout_ms))),
        ..SETTING
    };
    POISON_LOOP_RETURNS = Setting {
        key: "poison-loop-returns",
        section: Section::Failures,
        description: "More requeues of a message per minute are reported; 0 turns this off",
        default: "10",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "poison loop threshold",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-poison-loop-returns", BOTH, Check::Values),
        order: Order::SmallerOrOn,
        conflict: Conflict::Smaller,
        current: Some(|s| number(s.poison_loop_returns)),
        ..SETTING
    };
    MAX_WAIT = Setting {
        key: "max-wait",
        section: Section::Consumers,
        description: "A message that has been due for longer and is not done is reported as a problem; it stays in the queue",
        values: at_least(1),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "max-wait value. Must be a positive number of milliseconds",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-max-wait", BOTH, Check::Lenient),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.max_wait_ms)),
        ..SETTING
    };
    RECORD_ACKS = Setting {
        key: "record-acks",
        section: Section::Consumers,
        description: "Whether the removal history also has the acknowledged messages",
        default: "`false`",
        values: Values::Bool,
        policy: Some(PolicyKey {
            noun: "record-acks value",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        current: Some(|s| s.record_acks.into()),
        ..SETTING
    };
    MAX_AGE = Setting {
        key: "max-age",
        section: Section::Streams,
        description: "How long a stream keeps its messages: a number and Y, M, D, h, m or s",
        values: Values::Age,
        policy: Some(PolicyKey {
            noun: "max age",
            is_for_streams: true,
            skips: &[Classic, Quorum],
            ..POLICY_KEY
        }),
        argument: argument("x-max-age", STREAM, Check::Keyword(|| ArgumentError::MaxAge)),
        conflict: Conflict::Policy,
        current: Some(|s| number(s.max_age_ms)),
        ..SETTING
    };
    STREAM_MAX_SEGMENT_SIZE_BYTES = Setting {
        key: "stream-max-segment-size-bytes",
        section: Section::Streams,
        description: "The size of the segments in which a stream drops its oldest messages",
        default: "500 MB",
        values: between(0, SEGMENT_BYTES_MAX),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "segment size",
            is_for_streams: true,
            skips: &[Classic, Quorum],
            ..POLICY_KEY
        }),
        argument: argument("x-stream-max-segment-size-bytes", STREAM, Check::StreamSize),
        conflict: Conflict::Policy,
        current: Some(|s| number(s.segment_bytes.or(Some(SEGMENT_BYTES_DEFAULT)))),
        ..SETTING
    };
    INITIAL_CLUSTER_SIZE = Setting {
        key: "initial-cluster-size",
        section: Section::Streams,
        description: "The number of a stream's replicas",
        default: "`cluster.group_size`",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "cluster size",
            is_for_streams: true,
            skips: &[Classic, Quorum],
            ..POLICY_KEY
        }),
        argument: argument("x-initial-cluster-size", STREAM, Check::Positive),
        conflict: Conflict::Policy,
        current: Some(|s| number(s.initial_group_size)),
        ..SETTING
    };
    QUEUE_LEADER_LOCATOR = Setting {
        key: "queue-leader-locator",
        section: Section::Placement,
        description: "With balanced, a new classic queue is placed on the node that has the fewest",
        default: "`client-local`",
        values: Values::Choice {
            words: &["client-local", "balanced"],
            retired: &["random", "least-leaders"],
        },
        policy: Some(PolicyKey {
            noun: "queue leader locator value",
            is_for_streams: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: Some(Argument {
            name: "x-queue-leader-locator",
            kinds: ALL,
            check: Check::Locator,
            alias: Some(("x-queue-master-locator", CLASSIC)),
        }),
        conflict: Conflict::Policy,
        current: Some(|s| s.leader_locator.name().into()),
        ..SETTING
    };
    MEMBER_PLACEMENT_TAG = Setting {
        key: "member-placement-tag",
        section: Section::Placement,
        description: "The node tag whose values are the zones over which replicas are spread",
        default: "`cluster.placement_tag`",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "member placement tag",
            is_for_operators: true,
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        argument: argument("x-member-placement-tag", QUORUM, Check::Lenient),
        conflict: Conflict::Policy,
        current: Some(|s| text(s.placement_tag.as_deref())),
        ..SETTING
    };
    QUORUM_INITIAL_GROUP_SIZE = Setting {
        key: "quorum-initial-group-size",
        section: Section::Declaration,
        description: "The number of replicas",
        default: "`cluster.group_size`",
        values: at_least(1),
        argument: argument("x-quorum-initial-group-size", QUORUM, Check::Values),
        current: Some(|s| number(s.initial_group_size)),
        ..SETTING
    };
    STREAM_INITIAL_OFFSET = Setting {
        key: "stream-initial-offset",
        section: Section::Declaration,
        description: "The offset of the first message",
        default: "0",
        values: between(0, INITIAL_OFFSET_MAX),
        argument: argument("x-stream-initial-offset", STREAM, Check::Lenient),
        ..SETTING
    };
    TARGET_GROUP_SIZE = Setting {
        key: "target-group-size",
        section: Section::WithoutEffect,
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "qq target count value",
            is_for_operators: true,
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        order: Order::Larger,
        current: Some(|s| number(s.target_group_size)),
        ..SETTING
    };
    CAPACITY = Setting {
        key: "capacity",
        section: Section::FlowControl,
        description: "Publishers are blocked while the queue has more bytes than this",
        values: at_least(0),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "capacity in bytes",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: Some(Argument {
            name: "x-capacity",
            kinds: BOTH,
            check: Check::Values,
            alias: Some(("x-qpid-capacity", BOTH)),
        }),
        order: Order::SmallerExceptZero,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.capacity_bytes)),
        ..SETTING
    };
    FLOW_RESUME_CAPACITY = Setting {
        key: "flow-resume-capacity",
        section: Section::FlowControl,
        description: "The bytes at which blocked publishers resume",
        default: "`capacity`",
        values: at_least(0),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "flow resume capacity in bytes",
            ..POLICY_KEY
        }),
        argument: Some(Argument {
            name: "x-flow-resume-capacity",
            kinds: BOTH,
            check: Check::Values,
            alias: Some(("x-qpid-flow-resume-capacity", BOTH)),
        }),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.flow_resume_capacity_bytes)),
        ..SETTING
    };
    CAPACITY_MESSAGES = Setting {
        key: "capacity-messages",
        section: Section::FlowControl,
        description: "Publishers are blocked while the queue has more messages than this",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "capacity in messages",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-capacity-messages", BOTH, Check::Values),
        order: Order::SmallerExceptZero,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.capacity_messages)),
        ..SETTING
    };
    FLOW_RESUME_MESSAGES = Setting {
        key: "flow-resume-messages",
        section: Section::FlowControl,
        description: "The messages at which blocked publishers resume",
        default: "80 % of `capacity-messages`",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "flow resume number of messages",
            ..POLICY_KEY
        }),
        argument: argument("x-flow-resume-messages", BOTH, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.flow_resume_messages)),
        ..SETTING
    };
    HOLD_TIMEOUT = Setting {
        key: "hold-timeout",
        section: Section::FlowControl,
        description: "How long a blocked publisher's message waits before it is nacked or, without confirms, dead-lettered",
        default: "2 min",
        values: at_least(0),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "hold timeout",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-hold-timeout", BOTH, Check::Time),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.hold_timeout_ms)),
        ..SETTING
    };
    MEMORY_LIMIT = Setting {
        key: "memory-limit",
        section: Section::FlowControl,
        description: "Publishers are blocked while the queue has this many bytes in memory",
        values: at_least(0),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "memory limit in bytes",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-memory-limit", BOTH, Check::Values),
        order: Order::SmallerExceptZero,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.memory_limit_bytes)),
        ..SETTING
    };
    MEMORY_HIGH_WATER = Setting {
        key: "memory-high-water",
        section: Section::FlowControl,
        description: "The percentage of memory-limit above which messages move to disk",
        default: "70",
        values: between(0, 100),
        policy: Some(PolicyKey {
            noun: "memory high-water mark in percent",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-memory-high-water", BOTH, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.memory_high_water_percent)),
        ..SETTING
    };
    DELAYED_RETRY_TYPE = Setting {
        key: "delayed-retry-type",
        section: Section::Failures,
        description: "Which requeued messages wait before they are delivered again",
        default: "`disabled`",
        values: choice(&["disabled", "all", "failed", "returned"]),
        policy: Some(PolicyKey {
            noun: "delayed retry type. Must be one of: all, failed, returned, disabled",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-delayed-retry-type", BOTH, Check::Lenient),
        conflict: Conflict::Policy,
        current: Some(|s| s.delayed_retry.map_or("disabled", |own| own.kind.name()).into()),
        ..SETTING
    };
    DELAYED_RETRY_MIN = Setting {
        key: "delayed-retry-min",
        section: Section::Failures,
        description: "The first delay of a retry; required with delayed-retry-type",
        values: at_least(1),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "delayed retry minimum delay. Must be a positive integer",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-delayed-retry-min", BOTH, Check::Lenient),
        order: Order::Larger,
        conflict: Conflict::Smaller,
        argument_overrides_operator: true,
        current: Some(|s| number(s.delayed_retry.map(|own| own.min_ms))),
        ..SETTING
    };
    DELAYED_RETRY_MAX = Setting {
        key: "delayed-retry-max",
        section: Section::Failures,
        description: "The longest delay of a retry",
        default: "the first delay",
        values: at_least(1),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "delayed retry maximum delay. Must be a positive integer",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-delayed-retry-max", BOTH, Check::Lenient),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.delayed_retry.map(|own| own.max_ms))),
        ..SETTING
    };
    DELAYED_RETRY_MULTIPLIER = Setting {
        key: "delayed-retry-multiplier",
        section: Section::Failures,
        description: "The factor by which each delay grows",
        default: "linear growth",
        values: Values::Multiplier,
        policy: Some(PolicyKey {
            noun: "delayed retry multiplier",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-delayed-retry-multiplier", BOTH, Check::Values),
        order: Order::Smaller,
        current: Some(|s| factor(s.delayed_retry.and_then(|own| own.multiplier_permille))),
        ..SETTING
    };
    DELAYED_RETRY_JITTER = Setting {
        key: "delayed-retry-jitter",
        section: Section::Failures,
        description: "The most, in percent, by which a retry's delay is randomly shortened",
        default: "0",
        values: between(0, 100),
        policy: Some(PolicyKey {
            noun: "delayed retry jitter in percent",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-delayed-retry-jitter", BOTH, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.delayed_retry.map(|own| own.jitter_percent))),
        ..SETTING
    };
    MESSAGE_DEDUPLICATION = Setting {
        key: "message-deduplication",
        section: Section::Work,
        description: "Drops a message whose key the queue already knows",
        default: "`false`",
        values: Values::Bool,
        policy: Some(PolicyKey {
            noun: "message-deduplication value. Must be true or false",
            ..POLICY_KEY
        }),
        argument: argument("x-message-deduplication", BOTH, Check::Work),
        current: Some(|s| deduplication(s).is_some().into()),
        ..SETTING
    };
    DEDUPLICATION_HEADER = Setting {
        key: "deduplication-header",
        section: Section::Work,
        description: "The header that has the deduplication key",
        default: "`x-deduplication-header`",
        values: Values::HeaderName,
        policy: Some(PolicyKey {
            noun: "deduplication-header value. Must be a header name of 1 to 255 bytes",
            ..POLICY_KEY
        }),
        argument: argument("x-deduplication-header", BOTH, Check::Work),
        refines: &["message-deduplication"],
        excludes: Some("deduplication-property"),
        current: Some(|s| header(deduplication(s).map(|own| &own.source))),
        ..SETTING
    };
    DEDUPLICATION_PROPERTY = Setting {
        key: "deduplication-property",
        section: Section::Work,
        description: "The property that has the deduplication key, instead of a header",
        values: choice(&["message_id", "correlation_id"]),
        policy: Some(PolicyKey {
            noun: "deduplication-property value. Must be message_id or correlation_id",
            ..POLICY_KEY
        }),
        argument: argument("x-deduplication-property", BOTH, Check::Work),
        refines: &["message-deduplication"],
        current: Some(|s| property(deduplication(s).map(|own| &own.source))),
        ..SETTING
    };
    DEDUPLICATION_WINDOW = Setting {
        key: "deduplication-window",
        section: Section::Work,
        description: "How long after its first arrival a key is remembered",
        default: "0",
        values: between(0, DEDUPLICATION_WINDOW_MAX_MS),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "deduplication-window value. Must be 0 to 604800000 milliseconds (7 days)",
            ..POLICY_KEY
        }),
        argument: argument("x-deduplication-window", BOTH, Check::Work),
        order: Order::Smaller,
        refines: &["message-deduplication"],
        current: Some(|s| number(deduplication(s).map(|own| own.window_ms))),
        ..SETTING
    };
    DEDUPLICATION_MAX_KEYS = Setting {
        key: "deduplication-max-keys",
        section: Section::Work,
        description: "The most keys that are remembered after their messages have left",
        default: "1,000,000",
        values: between(1, 1_000_000_000),
        policy: Some(PolicyKey {
            noun: "deduplication-max-keys value. Must be 1 to 1000000000",
            ..POLICY_KEY
        }),
        argument: argument("x-deduplication-max-keys", BOTH, Check::Work),
        order: Order::Smaller,
        refines: &["message-deduplication"],
        current: Some(|s| number(deduplication(s).map(|own| own.max_keys))),
        ..SETTING
    };
    DEDUPLICATION_KEEP = Setting {
        key: "deduplication-keep",
        section: Section::Work,
        description: "Which message with a key is kept; only first allows a window",
        default: "`first`",
        values: choice(&["first", "last", "update"]),
        policy: Some(PolicyKey {
            noun: "deduplication-keep value. Must be first, last or update",
            ..POLICY_KEY
        }),
        argument: argument("x-deduplication-keep", BOTH, Check::Work),
        refines: &["message-deduplication"],
        current: Some(|s| text(deduplication(s).map(|own| own.keep.name()))),
        ..SETTING
    };
    GROUP_HEADER = Setting {
        key: "group-header",
        section: Section::Work,
        description: "The header that names a message's group",
        values: Values::HeaderName,
        policy: Some(PolicyKey {
            noun: "group-header value. Must be a header name of 1 to 255 bytes",
            ..POLICY_KEY
        }),
        argument: Some(Argument {
            name: "x-group-header",
            kinds: BOTH,
            check: Check::Work,
            alias: Some(("qpid.group_header_key", BOTH)),
        }),
        excludes: Some("group-property"),
        current: Some(|s| header(groups(s).map(|own| &own.source))),
        ..SETTING
    };
    GROUP_PROPERTY = Setting {
        key: "group-property",
        section: Section::Work,
        description: "The property that names a message's group, instead of a header",
        values: choice(&["routing_key", "correlation_id", "user_id", "app_id"]),
        policy: Some(PolicyKey {
            noun: "group-property value. Must be routing_key, correlation_id, user_id or app_id",
            ..POLICY_KEY
        }),
        argument: argument("x-group-property", BOTH, Check::Work),
        current: Some(|s| property(groups(s).map(|own| &own.source))),
        ..SETTING
    };
    GROUP_MAX_UNACKED = Setting {
        key: "group-max-unacked",
        section: Section::Work,
        description: "Messages of one group that may be in progress at once; 0 is unlimited",
        default: "1",
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "group-max-unacked value. Must be an integer of at least 0",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-group-max-unacked", BOTH, Check::Work),
        order: Order::SmallerExceptZero,
        refines: &["group-header", "group-property"],
        current: Some(|s| number(groups(s).and_then(|own| own.max_unacked))),
        ..SETTING
    };
    GROUP_MAX_LENGTH = Setting {
        key: "group-max-length",
        section: Section::Work,
        description: "Messages of one group at which its further ones are refused",
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "group-max-length value. Must be a positive integer",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-group-max-length", BOTH, Check::Work),
        order: Order::Smaller,
        refines: &["group-header", "group-property"],
        current: Some(|s| number(groups(s).and_then(|own| own.max_length))),
        ..SETTING
    };
    DELIVERY_RATE = Setting {
        key: "delivery-rate",
        section: Section::Work,
        description: "Deliveries per period, for all consumers together",
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "delivery-rate value. Must be a positive integer",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-delivery-rate", BOTH, Check::Work),
        order: Order::Smaller,
        conflict: Conflict::SlowerRate,
        current: Some(|s| number(rate(s).map(|own| own.deliveries))),
        ..SETTING
    };
    DELIVERY_RATE_PERIOD = Setting {
        key: "delivery-rate-period",
        section: Section::Work,
        description: "The period of the delivery rate",
        default: "1 s",
        values: between(1, RATE_PERIOD_MAX_MS),
        unit: Some(Unit::Milliseconds),
        policy: Some(PolicyKey {
            noun: "delivery-rate-period value. Must be 1 to 86400000 milliseconds (1 day)",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-delivery-rate-period", BOTH, Check::Work),
        order: Order::Larger,
        conflict: Conflict::SlowerRate,
        refines: &["delivery-rate"],
        current: Some(|s| number(rate(s).map(|own| own.period_ms))),
        ..SETTING
    };
    DELIVERY_BURST = Setting {
        key: "delivery-burst",
        section: Section::Work,
        description: "Deliveries that an idle queue may save up",
        default: "those of 10 ms, at least 1",
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "delivery-burst value. Must be a positive integer",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-delivery-burst", BOTH, Check::Work),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        refines: &["delivery-rate"],
        current: Some(|s| number(rate(s).map(|own| own.burst))),
        ..SETTING
    };
    MAX_UNACKED = Setting {
        key: "max-unacked",
        section: Section::Work,
        description: "Unacknowledged messages of the whole queue",
        values: at_least(1),
        policy: Some(PolicyKey {
            noun: "max-unacked value. Must be a positive integer",
            is_for_operators: true,
            ..POLICY_KEY
        }),
        argument: argument("x-max-unacked", BOTH, Check::Work),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        current: Some(|s| number(s.work.as_ref().and_then(|own| own.max_unacked))),
        ..SETTING
    };
    QUEUE_TYPE = Setting {
        key: "queue-type",
        section: Section::Declaration,
        description: "A classic queue is on one node, a quorum queue is replicated, and a stream \
            is a log",
        default: "the virtual host's type, then `node.default_queue_type`",
        values: choice(&["classic", "quorum", "stream"]),
        argument: argument("x-queue-type", ALL, Check::Elsewhere),
        ..SETTING
    };
    ALTERNATE_EXCHANGE = Setting {
        key: "alternate-exchange",
        section: Section::Exchanges,
        description: "The exchange that receives the messages that cannot be routed",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "alternate exchange name",
            skips: &[],
            ..POLICY_KEY
        }),
        ..SETTING
    };
    FEDERATION_UPSTREAM = Setting {
        key: "federation-upstream",
        section: Section::Federation,
        description: "The upstream from which messages are federated",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "federation upstream name",
            skips: &[],
            ..POLICY_KEY
        }),
        ..SETTING
    };
    FEDERATION_UPSTREAM_SET = Setting {
        key: "federation-upstream-set",
        section: Section::Federation,
        description: "Federates from this set of upstreams; the set all has every upstream",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "federation upstream set name",
            skips: &[],
            ..POLICY_KEY
        }),
        ..SETTING
    };
    FEDERATION_UPSTREAM_PATTERN = Setting {
        key: "federation-upstream-pattern",
        section: Section::Federation,
        description: "Federates from the upstreams whose names match this regular expression",
        values: Values::Text,
        policy: Some(PolicyKey {
            noun: "federation upstream pattern",
            skips: &[],
            ..POLICY_KEY
        }),
        ..SETTING
    };
    MAX_IN_MEMORY_LENGTH = Setting {
        key: "max-in-memory-length",
        section: Section::WithoutEffect,
        values: at_least(0),
        policy: Some(PolicyKey {
            noun: "maximum memory in bytes",
            is_for_operators: true,
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        argument: argument("x-max-in-memory-length", QUORUM, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        ..SETTING
    };
    MAX_IN_MEMORY_BYTES = Setting {
        key: "max-in-memory-bytes",
        section: Section::WithoutEffect,
        values: at_least(0),
        unit: Some(Unit::Bytes),
        policy: Some(PolicyKey {
            noun: "maximum memory in bytes",
            is_for_operators: true,
            skips: &[Classic, Stream],
            ..POLICY_KEY
        }),
        argument: argument("x-max-in-memory-bytes", QUORUM, Check::Values),
        order: Order::Smaller,
        conflict: Conflict::Stricter,
        ..SETTING
    };
    QUEUE_MODE = Setting {
        key: "queue-mode",
        section: Section::WithoutEffect,
        values: choice(&["default", "lazy"]),
        policy: Some(PolicyKey {
            noun: "queue-mode value",
            skips: &[Quorum, Stream],
            ..POLICY_KEY
        }),
        argument: argument("x-queue-mode", CLASSIC, Check::Lenient),
        ..SETTING
    };
    QUEUE_VERSION = Setting {
        key: "queue-version",
        section: Section::WithoutEffect,
        values: between(1, 2),
        policy: Some(PolicyKey {
            noun: "queue-version value",
            is_for_operators: true,
            skips: &[],
            ..POLICY_KEY
        }),
        argument: argument("x-queue-version", CLASSIC, Check::Version),
        ..SETTING
    };
    STREAM_FILTER_SIZE_BYTES = Setting {
        key: "stream-filter-size-bytes",
        section: Section::WithoutEffect,
        values: between(FILTER_BYTES_RANGE.0, FILTER_BYTES_RANGE.1),
        policy: Some(PolicyKey {
            noun: "filter size. Valid range is 16-255",
            is_for_streams: true,
            skips: &[Quorum],
            ..POLICY_KEY
        }),
        argument: argument("x-stream-filter-size-bytes", STREAM, Check::StreamSize),
        ..SETTING
    };
}

/// The fields that a row leaves out.
const SETTING: Setting = Setting {
    key: "",
    section: Section::WithoutEffect,
    description: "Accepted for compatibility with RabbitMQ; has no effect",
    default: "none",
    values: Values::Text,
    unit: None,
    policy: None,
    argument: None,
    order: Order::None,
    conflict: Conflict::Argument,
    argument_overrides_operator: false,
    refines: &[],
    excludes: None,
    current: None,
};

const POLICY_KEY: PolicyKey = PolicyKey {
    noun: "",
    is_for_operators: false,
    is_for_streams: false,
    skips: &[Stream],
};

const ALL: &[QueueKind] = &QueueKind::ALL;
const BOTH: &[QueueKind] = &[Classic, Quorum];
const CLASSIC: &[QueueKind] = &[Classic];
const QUORUM: &[QueueKind] = &[Quorum];
const STREAM: &[QueueKind] = &[Stream];

const fn argument(
    name: &'static str,
    kinds: &'static [QueueKind],
    check: Check,
) -> Option<Argument> {
    Some(Argument {
        name,
        kinds,
        check,
        alias: None,
    })
}

const fn at_least(min: i64) -> Values {
    Values::Integer {
        min: Some(min),
        max: None,
    }
}

const fn between(min: i64, max: i64) -> Values {
    Values::Integer {
        min: Some(min),
        max: Some(max),
    }
}

const fn choice(words: &'static [&'static str]) -> Values {
    Values::Choice {
        words,
        retired: &[],
    }
}

fn number(value: Option<impl Into<u64>>) -> PolicyValue {
    value.map_or(PolicyValue::Null, |value| {
        PolicyValue::unsigned(value.into())
    })
}

fn factor(permille: Option<u32>) -> PolicyValue {
    permille.map_or(PolicyValue::Null, |own| {
        PolicyValue::Float(f64::from(own) / 1000.0)
    })
}

fn text(value: Option<&str>) -> PolicyValue {
    value.map_or(PolicyValue::Null, PolicyValue::text)
}

fn header(source: Option<&KeySource>) -> PolicyValue {
    text(
        source
            .filter(|own| matches!(own, KeySource::Header(_)))
            .map(KeySource::name),
    )
}

fn property(source: Option<&KeySource>) -> PolicyValue {
    text(
        source
            .filter(|own| !matches!(own, KeySource::Header(_)))
            .map(KeySource::name),
    )
}

fn deduplication(settings: &QueueSettings) -> Option<&DeduplicationSettings> {
    settings.work.as_ref()?.deduplication.as_ref()
}

fn groups(settings: &QueueSettings) -> Option<&GroupSettings> {
    settings.work.as_ref()?.groups.as_ref()
}

fn rate(settings: &QueueSettings) -> Option<DeliveryRate> {
    settings.work.as_ref()?.rate
}
