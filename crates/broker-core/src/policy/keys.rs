//! The table of policy keys. For each key it lists the valid values, whether operator policies may
//! set it, and the queue types that do not support it.

use super::merge::retry_multiplier;
use super::work_keys::check_combination;
use super::{Definition, PolicyScope};
use crate::policy_value::PolicyValue;
use crate::refusal::PolicyError;
use crate::setting_shapes::{SettingShape, ValueShape};
use crate::settings::{
    ConsumerTimeoutAction, DeadLetterStrategy, DeliveryLimitCounts, FILTER_BYTES_RANGE,
    LeaderLocator, Overflow, QueueKind, SEGMENT_BYTES_MAX,
};
use crate::work_queue::{
    DEDUPLICATION_WINDOW_MAX_MS, DeduplicationKeep, KeySource, RATE_PERIOD_MAX_MS,
};

/// The values that a key accepts.
#[derive(Clone, Copy)]
enum ValueRule {
    /// An integer of at least this value.
    AtLeast(i64),
    /// Any integer.
    Integer,
    /// An integer in this inclusive range.
    Between(i64, i64),
    /// A string.
    Text,
    /// A string that can name a header.
    HeaderName,
    /// A string that the function accepts.
    Keyword(fn(&str) -> bool),
    /// A boolean.
    Bool,
    /// A number from 1 to `RETRY_MULTIPLIER_MAX`.
    Multiplier,
}

/// One row of `KEYS`.
struct PolicyKeySpec {
    name: &'static str,
    /// RabbitMQ's description of the value, for error texts.
    description: &'static str,
    values: ValueRule,
    /// Whether operator policies may set the key.
    operator_may_set: bool,
    /// The queue types for which a policy with this key is skipped. For streams, see `STREAM_KEYS`.
    unsupported: &'static [QueueKind],
}

const BOTH: &[QueueKind] = &[QueueKind::Classic, QueueKind::Quorum];
const NOT_CLASSIC: &[QueueKind] = &[QueueKind::Classic];
const NOT_QUORUM: &[QueueKind] = &[QueueKind::Quorum];
const NONE: &[QueueKind] = &[];

const fn key(
    name: &'static str,
    noun: &'static str,
    values: ValueRule,
    operator: bool,
    unsupported: &'static [QueueKind],
) -> PolicyKeySpec {
    PolicyKeySpec {
        name,
        description: noun,
        values,
        operator_may_set: operator,
        unsupported,
    }
}

/// The keys that streams support.
const STREAM_KEYS: [&str; 6] = [
    "max-length-bytes",
    "max-age",
    "stream-max-segment-size-bytes",
    "stream-filter-size-bytes",
    "initial-cluster-size",
    "queue-leader-locator",
];

/// The prefixes of the keys that mean nothing to a stream, but do not keep a policy from applying
/// to it. Any other key does.
// rabbitmq: rabbit_stream_queue, the keys missing from unsupported_policies
const IGNORED_BY_STREAMS: [&str; 6] = [
    "alternate-exchange",
    "consumer-",
    "default-dead-letter-queue",
    "delayed-retry-",
    "federation-",
    "queue-version",
];

/// A key of older RabbitMQ releases, which is refused with its own error text.
const RETIRED_KEY: &str = "queue-master-locator";

// rabbitmq docs: policies, parameters
const KEYS: &[PolicyKeySpec] = &[
    key(
        "alternate-exchange",
        "alternate exchange name",
        ValueRule::Text,
        false,
        NONE,
    ),
    key(
        "dead-letter-exchange",
        "dead letter exchange name",
        ValueRule::Text,
        false,
        NONE,
    ),
    key(
        "dead-letter-routing-key",
        "dead letter routing key",
        ValueRule::Text,
        false,
        NONE,
    ),
    key(
        "dead-letter-strategy",
        "dead letter strategy",
        ValueRule::Keyword(|word| DeadLetterStrategy::parse(word).is_some()),
        false,
        NOT_CLASSIC,
    ),
    key(
        "message-ttl",
        "message TTL",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key("expires", "queue expiry", ValueRule::AtLeast(1), true, NONE),
    key(
        "max-length",
        "maximum length",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "max-length-bytes",
        "maximum length in bytes",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "max-in-memory-length",
        "maximum memory in bytes",
        ValueRule::AtLeast(0),
        true,
        NOT_CLASSIC,
    ),
    key(
        "max-in-memory-bytes",
        "maximum memory in bytes",
        ValueRule::AtLeast(0),
        true,
        NOT_CLASSIC,
    ),
    key(
        "overflow",
        "overflow value",
        ValueRule::Keyword(|word| Overflow::parse(word).is_some()),
        true,
        NONE,
    ),
    key(
        "delivery-limit",
        "delivery limit",
        ValueRule::Integer,
        true,
        NOT_CLASSIC,
    ),
    key(
        "consumer-timeout",
        "consumer timeout",
        ValueRule::AtLeast(0),
        false,
        NONE,
    ),
    key(
        "consumer-disconnected-timeout",
        "consumer disconnected timeout",
        ValueRule::AtLeast(0),
        false,
        NONE,
    ),
    key(
        "delayed-retry-type",
        "delayed retry type. Must be one of: all, failed, returned, disabled",
        ValueRule::Keyword(|word| matches!(word, "disabled" | "all" | "failed" | "returned")),
        true,
        NONE,
    ),
    key(
        "delayed-retry-min",
        "delayed retry minimum delay. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
    key(
        "delayed-retry-max",
        "delayed retry maximum delay. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
    key(
        "queue-leader-locator",
        "queue leader locator value",
        ValueRule::Keyword(|word| LeaderLocator::parse(word).is_some() && word != "min-masters"),
        false,
        NONE,
    ),
    key(
        "target-group-size",
        "qq target count value",
        ValueRule::AtLeast(1),
        true,
        NOT_CLASSIC,
    ),
    key(
        "queue-mode",
        "queue-mode value",
        ValueRule::Keyword(|word| matches!(word, "default" | "lazy")),
        false,
        NOT_QUORUM,
    ),
    key(
        "queue-version",
        "queue-version value",
        ValueRule::Between(1, 2),
        true,
        NONE,
    ),
    key(
        "max-age",
        "max age",
        ValueRule::Keyword(is_max_age),
        false,
        BOTH,
    ),
    key(
        "stream-max-segment-size-bytes",
        "segment size",
        ValueRule::Between(0, SEGMENT_BYTES_MAX),
        false,
        BOTH,
    ),
    key(
        "stream-filter-size-bytes",
        "filter size. Valid range is 16-255",
        ValueRule::Between(FILTER_BYTES_RANGE.0, FILTER_BYTES_RANGE.1),
        false,
        NOT_QUORUM,
    ),
    key(
        "initial-cluster-size",
        "cluster size",
        ValueRule::AtLeast(0),
        false,
        BOTH,
    ),
    key(
        "federation-upstream",
        "federation upstream name",
        ValueRule::Text,
        false,
        NONE,
    ),
    key(
        "federation-upstream-set",
        "federation upstream set name",
        ValueRule::Text,
        false,
        NONE,
    ),
    key(
        "federation-upstream-pattern",
        "federation upstream pattern",
        ValueRule::Text,
        false,
        NONE,
    ),
    // SluiceMQ extensions.
    key(
        "max-consumers",
        "maximum number of consumers. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
    key(
        "delayed-retry-multiplier",
        "delayed retry multiplier",
        ValueRule::Multiplier,
        true,
        NONE,
    ),
    key(
        "delayed-retry-jitter",
        "delayed retry jitter in percent",
        ValueRule::Between(0, 100),
        true,
        NONE,
    ),
    key(
        "expire-anywhere",
        "expire-anywhere value",
        ValueRule::Bool,
        true,
        NONE,
    ),
    key(
        "default-dead-letter-queue",
        "default-dead-letter-queue value",
        ValueRule::Bool,
        true,
        NONE,
    ),
    key(
        "poison-loop-returns",
        "poison loop threshold",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "delivery-limit-counts",
        "delivery-limit-counts value",
        ValueRule::Keyword(|word| DeliveryLimitCounts::parse(word).is_some()),
        false,
        NONE,
    ),
    key(
        "consumer-timeout-action",
        "consumer timeout action",
        ValueRule::Keyword(|word| ConsumerTimeoutAction::parse(word).is_some()),
        false,
        NONE,
    ),
    key(
        "capacity",
        "capacity in bytes",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "flow-resume-capacity",
        "flow resume capacity in bytes",
        ValueRule::AtLeast(0),
        false,
        NONE,
    ),
    key(
        "capacity-messages",
        "capacity in messages",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "flow-resume-messages",
        "flow resume number of messages",
        ValueRule::AtLeast(0),
        false,
        NONE,
    ),
    key(
        "hold-timeout",
        "hold timeout",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "memory-limit",
        "memory limit in bytes",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "memory-high-water",
        "memory high-water mark in percent",
        ValueRule::Between(0, 100),
        true,
        NONE,
    ),
    key(
        "message-deduplication",
        "message-deduplication value. Must be true or false",
        ValueRule::Bool,
        false,
        NONE,
    ),
    key(
        "deduplication-header",
        "deduplication-header value. Must be a header name of 1 to 255 bytes",
        ValueRule::HeaderName,
        false,
        NONE,
    ),
    key(
        "deduplication-property",
        "deduplication-property value. Must be message_id or correlation_id",
        ValueRule::Keyword(|word| KeySource::parse_deduplication_property(word).is_some()),
        false,
        NONE,
    ),
    key(
        "deduplication-window",
        "deduplication-window value. Must be 0 to 604800000 milliseconds (7 days)",
        ValueRule::Between(0, DEDUPLICATION_WINDOW_MAX_MS),
        false,
        NONE,
    ),
    key(
        "deduplication-max-keys",
        "deduplication-max-keys value. Must be 1 to 1000000000",
        ValueRule::Between(1, REMEMBERED_KEYS_MAX),
        false,
        NONE,
    ),
    key(
        "deduplication-keep",
        "deduplication-keep value. Must be first or last",
        ValueRule::Keyword(|word| DeduplicationKeep::parse(word).is_some()),
        false,
        NONE,
    ),
    key(
        "group-header",
        "group-header value. Must be a header name of 1 to 255 bytes",
        ValueRule::HeaderName,
        false,
        NONE,
    ),
    key(
        "group-property",
        "group-property value. Must be routing_key, correlation_id, user_id or app_id",
        ValueRule::Keyword(|word| KeySource::parse_group_property(word).is_some()),
        false,
        NONE,
    ),
    key(
        "group-max-unacked",
        "group-max-unacked value. Must be an integer of at least 0",
        ValueRule::AtLeast(0),
        true,
        NONE,
    ),
    key(
        "delivery-rate",
        "delivery-rate value. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
    key(
        "delivery-rate-period",
        "delivery-rate-period value. Must be 1 to 86400000 milliseconds (1 day)",
        ValueRule::Between(1, RATE_PERIOD_MAX_MS),
        true,
        NONE,
    ),
    key(
        "delivery-burst",
        "delivery-burst value. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
    key(
        "max-unacked",
        "max-unacked value. Must be a positive integer",
        ValueRule::AtLeast(1),
        true,
        NONE,
    ),
];

/// The highest `deduplication-max-keys`.
const REMEMBERED_KEYS_MAX: i64 = 1_000_000_000;

fn is_header_name(name: &str) -> bool {
    (1..=amqp::SHORT_STRING_BYTES_MAX).contains(&name.len())
}

/// The unit of a key's numeric values. It lets operators write them with a unit suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PolicyKeyUnit {
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Milliseconds,
}

/// Returns the unit of a key's values, or `None` for strings, plain numbers and unknown keys.
pub fn policy_key_unit(name: &str) -> Option<PolicyKeyUnit> {
    match name {
        "max-length-bytes"
        | "max-in-memory-bytes"
        | "capacity"
        | "flow-resume-capacity"
        | "memory-limit"
        | "stream-max-segment-size-bytes" => Some(PolicyKeyUnit::Bytes),
        "message-ttl"
        | "expires"
        | "consumer-timeout"
        | "consumer-disconnected-timeout"
        | "delayed-retry-min"
        | "delayed-retry-max"
        | "deduplication-window"
        | "delivery-rate-period"
        | "hold-timeout" => Some(PolicyKeyUnit::Milliseconds),
        _ => None,
    }
}

/// Returns the keys that policies of this scope may set.
pub fn policy_key_names(scope: PolicyScope) -> impl Iterator<Item = &'static str> {
    KEYS.iter()
        .map(|key| key.name)
        .filter(move |name| is_settable(name, scope))
}

/// Returns every policy key with the values that it accepts.
pub fn policy_key_shapes() -> impl Iterator<Item = SettingShape> {
    KEYS.iter().map(|key| {
        let kinds = BOTH.iter().filter(|kind| !key.unsupported.contains(kind));
        let stream = STREAM_KEYS.contains(&key.name).then_some(QueueKind::Stream);
        SettingShape {
            name: key.name,
            values: match key.values {
                ValueRule::AtLeast(min) => ValueShape::Integer(Some(min), None),
                ValueRule::Integer => ValueShape::Integer(None, None),
                ValueRule::Between(min, max) => ValueShape::Integer(Some(min), Some(max)),
                ValueRule::Text => ValueShape::Text,
                ValueRule::HeaderName => ValueShape::Text,
                ValueRule::Keyword(accepts) => ValueShape::keyword(accepts),
                ValueRule::Bool => ValueShape::Bool,
                ValueRule::Multiplier => ValueShape::multiplier(),
            },
            queue_kinds: kinds.copied().chain(stream).collect(),
        }
    })
}

fn find(name: &str) -> Option<&'static PolicyKeySpec> {
    KEYS.iter().find(|key| key.name == name)
}

/// Returns whether a policy with this key may apply to a queue of this type.
pub fn is_supported_by(name: &str, kind: QueueKind) -> bool {
    if kind == QueueKind::Stream {
        let is_ignored = |prefix: &&str| name.starts_with(*prefix);
        return STREAM_KEYS.contains(&name) || IGNORED_BY_STREAMS.iter().any(is_ignored);
    }
    find(name).is_none_or(|key| !key.unsupported.contains(&kind))
}

/// Parses a definition, which must be a map of known keys with valid values.
pub(super) fn parse_definition(
    definition: &PolicyValue,
    scope: PolicyScope,
) -> Result<Definition, PolicyError> {
    let PolicyValue::Map(entries) = definition else {
        return Err(PolicyError::DefinitionNotMap(definition.clone()));
    };
    if entries.is_empty() {
        return Err(PolicyError::Empty);
    }
    if entries.iter().any(|(name, _)| &**name == RETIRED_KEY) {
        return Err(PolicyError::Retired(RETIRED_KEY.into()));
    }
    let unknown: Vec<_> = entries
        .iter()
        .filter(|(name, _)| !is_settable(name, scope))
        .cloned()
        .collect();
    if !unknown.is_empty() {
        return Err(PolicyError::UnknownKeys(unknown));
    }
    for (name, value) in entries {
        check_value(name, value)?;
    }
    let parsed: Definition = entries.iter().cloned().collect();
    check_retry(&parsed)?;
    let is_operator = scope == PolicyScope::Operator;
    check_combination(|key| parsed.get(key).cloned(), is_operator)
        .map_err(|conflict| PolicyError::Combination(conflict.describe("").into()))?;
    Ok(parsed)
}

fn is_settable(name: &str, scope: PolicyScope) -> bool {
    find(name).is_some_and(|key| key.operator_may_set || scope == PolicyScope::User)
}

pub(super) fn check_value(name: &str, value: &PolicyValue) -> Result<(), PolicyError> {
    let Some(key) = find(name) else { return Ok(()) };
    if accepts(key.values, value) {
        return Ok(());
    }
    Err(PolicyError::Value {
        key: name.into(),
        value: value.clone(),
        noun: key.description.into(),
    })
}

fn accepts(values: ValueRule, value: &PolicyValue) -> bool {
    match values {
        ValueRule::AtLeast(min) => value.as_integer().is_some_and(|number| number >= min),
        ValueRule::Integer => value.as_integer().is_some(),
        ValueRule::Between(min, max) => value
            .as_integer()
            .is_some_and(|number| (min..=max).contains(&number)),
        ValueRule::Text => value.as_text().is_some(),
        ValueRule::HeaderName => value.as_text().is_some_and(is_header_name),
        ValueRule::Keyword(accepts) => value.as_text().is_some_and(accepts),
        ValueRule::Bool => value.as_bool().is_some(),
        ValueRule::Multiplier => retry_multiplier(value).is_some(),
    }
}

/// Returns whether the string matches `^[0-9]+[YMDhms]$`. Stored policies and files may have an
/// age of 0, so only `value_checks::check_request` refuses that.
fn is_max_age(word: &str) -> bool {
    let Some(digits) = word.strip_suffix(['Y', 'M', 'D', 'h', 'm', 's']) else {
        return false;
    };
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Checks that a retry type other than `disabled` has a minimum delay, and that the maximum delay
/// is not below the minimum.
fn check_retry(definition: &Definition) -> Result<(), PolicyError> {
    let number = |key: &str| definition.get(key).and_then(PolicyValue::as_integer);
    let min = number("delayed-retry-min");
    let kind = definition
        .get("delayed-retry-type")
        .and_then(PolicyValue::as_text);
    if let (Some(kind), None) = (kind.filter(|kind| *kind != "disabled"), min) {
        return Err(PolicyError::RetryWithoutMin(kind.into()));
    }
    match (min, number("delayed-retry-max")) {
        (Some(min), Some(max)) if max < min => Err(PolicyError::RetryMaxBelowMin { min, max }),
        _ => Ok(()),
    }
}
