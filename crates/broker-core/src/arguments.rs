//! Validates the arguments of queues and consumers, and compares a redeclaration with the existing
//! object.
//!
//! The table `ARGUMENTS` has one row per queue argument: the queue types that support it and the
//! values it accepts. The `policy` module interprets the values and merges them into a queue's
//! settings. [`ConsumerArguments::parse`] handles the arguments of `basic.consume`.

mod equivalence;

use amqp::{Table, Value};

pub(crate) use equivalence::{compare_flag, compare_text, compare_value, is_same_argument};

use crate::names::{QueueName, VhostName};
use crate::policy::{
    QPID_GROUP_HEADER, first_work_argument, ineffective_work_arguments, invalid_own_argument,
    policy_key_shapes, retry_multiplier,
};
use crate::policy_value::{ErlangBinary, PolicyValue};
use crate::refusal::{ArgumentError, Refusal, Resource, Result, StreamError};
use crate::setting_shapes::{SettingShape, ValueShape};
use crate::settings::{
    ConsumerTimeoutAction, DeadLetterStrategy, DeliveryLimitCounts, FILTER_BYTES_RANGE,
    LeaderLocator, Overflow, QueueKind, RETRY_MULTIPLIER_MAX, SEGMENT_BYTES_MAX, TIME_MS_MAX,
};
use crate::time::Millis;

/// The argument that selects the queue type.
pub const QUEUE_TYPE: &str = "x-queue-type";

/// The argument that names the dead-letter exchange.
pub const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";

/// The argument that selects where a queue's leader is placed.
pub const QUEUE_LEADER_LOCATOR: &str = "x-queue-leader-locator";

/// The older name of [`QUEUE_LEADER_LOCATOR`], for classic queues. Spring's anonymous queues send
/// it.
pub const QUEUE_MASTER_LOCATOR: &str = "x-queue-master-locator";

/// The argument that limits the number of a queue's consumers.
pub const MAX_CONSUMERS: &str = "x-max-consumers";

const MESSAGE_TTL: &str = "x-message-ttl";
pub(crate) const DEAD_LETTER_ROUTING_KEY: &str = "x-dead-letter-routing-key";
pub(crate) const MAX_AGE: &str = "x-max-age";
const SEGMENT_BYTES: &str = "x-stream-max-segment-size-bytes";
const FILTER_BYTES: &str = "x-stream-filter-size-bytes";
pub(crate) const PRIORITY: &str = "x-priority";
pub(crate) const STREAM_OFFSET: &str = "x-stream-offset";
pub(crate) const STREAM_OFFSET_NAME: &str = "x-stream-offset-name";
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";
/// Like `x-consumer-timeout`, for a consumer that does not know the type of its queue. Other queues
/// than quorum queues ignore it, and so does RabbitMQ.
pub const QUORUM_CONSUMER_TIMEOUT: &str = "x-quorum-consumer-timeout";

/// The values that an argument accepts.
enum ArgumentCheck {
    /// Any value.
    Anything,
    /// A work queue setting. See `check_work_queue_arguments`.
    Work,
    /// A boolean.
    Bool,
    /// For `x-dead-letter-routing-key`: a long string of any bytes. It requires
    /// `x-dead-letter-exchange`.
    DeadLetterRoutingKey,
    /// An integer of at least 0.
    NonNegative,
    /// The name of a leader locator.
    Locator,
    /// An integer from 0 to 255.
    Priority,
    /// An integer of at least 1.
    Positive,
    /// Milliseconds, from 0 to ten years.
    Time,
    /// Milliseconds, from 1 to ten years.
    TimeNotZero,
    /// The only supported storage version, 2.
    Version,
    /// A number from 1 to `RETRY_MULTIPLIER_MAX`.
    Multiplier,
    /// An integer from 0 to 100.
    Percent,
    /// A string that the function accepts. For arguments that RabbitMQ does not have.
    ExtensionKeyword(fn(&str) -> bool),
    /// A string that the function accepts. Any other string causes the given error.
    Keyword(fn(&str) -> bool, ArgumentError),
}

/// A queue argument, the queue types that support it, and its check.
struct ArgumentSpec {
    key: &'static str,
    kinds: &'static [QueueKind],
    check: ArgumentCheck,
}

const ALL: &[QueueKind] = &QueueKind::ALL;
/// Classic and quorum queues.
const BOTH: &[QueueKind] = &[QueueKind::Classic, QueueKind::Quorum];
const CLASSIC: &[QueueKind] = &[QueueKind::Classic];
const QUORUM: &[QueueKind] = &[QueueKind::Quorum];
const STREAM: &[QueueKind] = &[QueueKind::Stream];

const fn argument(
    key: &'static str,
    kinds: &'static [QueueKind],
    check: ArgumentCheck,
) -> ArgumentSpec {
    ArgumentSpec { key, kinds, check }
}

fn is_overflow(word: &str) -> bool {
    Overflow::parse(word).is_some()
}

fn is_max_age(word: &str) -> bool {
    Millis::parse_age(word).is_some()
}

fn is_strategy(word: &str) -> bool {
    DeadLetterStrategy::parse(word).is_some()
}

fn is_delivery_limit_counts(word: &str) -> bool {
    DeliveryLimitCounts::parse(word).is_some()
}

fn is_timeout_action(word: &str) -> bool {
    ConsumerTimeoutAction::parse(word).is_some()
}

/// The known queue arguments, in the order in which RabbitMQ checks and compares them.
// rabbitmq docs: queues, optional arguments
const ARGUMENTS: &[ArgumentSpec] = &[
    argument("x-expires", BOTH, ArgumentCheck::TimeNotZero),
    argument(MESSAGE_TTL, BOTH, ArgumentCheck::Time),
    // See `check_dead_letter_exchange`.
    argument(DEAD_LETTER_EXCHANGE, BOTH, ArgumentCheck::Anything),
    argument(
        DEAD_LETTER_ROUTING_KEY,
        BOTH,
        ArgumentCheck::DeadLetterRoutingKey,
    ),
    argument(
        "x-dead-letter-strategy",
        QUORUM,
        ArgumentCheck::Keyword(is_strategy, ArgumentError::DeadLetterStrategy),
    ),
    argument("x-max-length", BOTH, ArgumentCheck::NonNegative),
    argument("x-max-length-bytes", ALL, ArgumentCheck::NonNegative),
    argument("x-max-in-memory-length", QUORUM, ArgumentCheck::NonNegative),
    argument("x-max-in-memory-bytes", QUORUM, ArgumentCheck::NonNegative),
    argument("x-max-priority", CLASSIC, ArgumentCheck::Priority),
    argument(
        "x-overflow",
        BOTH,
        ArgumentCheck::Keyword(is_overflow, ArgumentError::Overflow),
    ),
    argument("x-queue-mode", CLASSIC, ArgumentCheck::Anything),
    argument("x-queue-version", CLASSIC, ArgumentCheck::Version),
    argument("x-single-active-consumer", BOTH, ArgumentCheck::Bool),
    // See `queue_kind`.
    argument(QUEUE_TYPE, ALL, ArgumentCheck::Anything),
    argument("x-delivery-limit", QUORUM, ArgumentCheck::Anything),
    argument(CONSUMER_TIMEOUT, QUORUM, ArgumentCheck::NonNegative),
    argument(
        "x-consumer-disconnected-timeout",
        QUORUM,
        ArgumentCheck::NonNegative,
    ),
    // RabbitMQ supports the delayed retry arguments on quorum queues only.
    argument("x-delayed-retry-type", BOTH, ArgumentCheck::Anything),
    argument("x-delayed-retry-min", BOTH, ArgumentCheck::Anything),
    argument("x-delayed-retry-max", BOTH, ArgumentCheck::Anything),
    argument(
        "x-quorum-initial-group-size",
        QUORUM,
        ArgumentCheck::Positive,
    ),
    argument(QUEUE_LEADER_LOCATOR, ALL, ArgumentCheck::Locator),
    argument(QUEUE_MASTER_LOCATOR, CLASSIC, ArgumentCheck::Locator),
    argument("x-initial-cluster-size", STREAM, ArgumentCheck::Positive),
    argument(
        MAX_AGE,
        STREAM,
        ArgumentCheck::Keyword(is_max_age, ArgumentError::MaxAge),
    ),
    // See `check_stream_sizes`.
    argument(SEGMENT_BYTES, STREAM, ArgumentCheck::NonNegative),
    argument(FILTER_BYTES, STREAM, ArgumentCheck::NonNegative),
    // SluiceMQ extensions.
    argument("x-capacity", BOTH, ArgumentCheck::NonNegative),
    argument("x-flow-resume-capacity", BOTH, ArgumentCheck::NonNegative),
    argument("x-qpid-capacity", BOTH, ArgumentCheck::NonNegative),
    argument(
        "x-qpid-flow-resume-capacity",
        BOTH,
        ArgumentCheck::NonNegative,
    ),
    argument("x-capacity-messages", BOTH, ArgumentCheck::NonNegative),
    argument("x-flow-resume-messages", BOTH, ArgumentCheck::NonNegative),
    argument("x-hold-timeout", BOTH, ArgumentCheck::Time),
    argument("x-memory-limit", BOTH, ArgumentCheck::NonNegative),
    argument("x-memory-high-water", BOTH, ArgumentCheck::Percent),
    argument(
        "x-delayed-retry-multiplier",
        BOTH,
        ArgumentCheck::Multiplier,
    ),
    argument("x-delayed-retry-jitter", BOTH, ArgumentCheck::Percent),
    // See `check_max_consumers`.
    argument(MAX_CONSUMERS, BOTH, ArgumentCheck::Anything),
    argument("x-expire-anywhere", BOTH, ArgumentCheck::Bool),
    argument("x-poison-loop-returns", BOTH, ArgumentCheck::NonNegative),
    argument(
        "x-delivery-limit-counts",
        QUORUM,
        ArgumentCheck::ExtensionKeyword(is_delivery_limit_counts),
    ),
    argument(
        "x-consumer-timeout-action",
        QUORUM,
        ArgumentCheck::ExtensionKeyword(is_timeout_action),
    ),
    argument("x-message-deduplication", BOTH, ArgumentCheck::Work),
    argument("x-deduplication-header", BOTH, ArgumentCheck::Work),
    argument("x-deduplication-property", BOTH, ArgumentCheck::Work),
    argument("x-deduplication-window", BOTH, ArgumentCheck::Work),
    argument("x-deduplication-max-keys", BOTH, ArgumentCheck::Work),
    argument("x-deduplication-keep", BOTH, ArgumentCheck::Work),
    argument("x-group-header", BOTH, ArgumentCheck::Work),
    argument("x-group-property", BOTH, ArgumentCheck::Work),
    argument("x-group-max-unacked", BOTH, ArgumentCheck::Work),
    argument("x-delivery-rate", BOTH, ArgumentCheck::Work),
    argument("x-delivery-rate-period", BOTH, ArgumentCheck::Work),
    argument("x-delivery-burst", BOTH, ArgumentCheck::Work),
    argument("x-max-unacked", BOTH, ArgumentCheck::Work),
    argument(QPID_GROUP_HEADER, BOTH, ArgumentCheck::Work),
];

/// Returns the names of the arguments that a queue of this type accepts.
pub(crate) fn queue_argument_names(kind: QueueKind) -> impl Iterator<Item = &'static str> + Clone {
    let own = ARGUMENTS
        .iter()
        .filter(move |spec| spec.kinds.contains(&kind));
    own.map(|spec| spec.key)
}

/// Returns every queue argument with the values that it accepts.
pub fn queue_argument_shapes() -> impl Iterator<Item = SettingShape> {
    ARGUMENTS.iter().map(|spec| SettingShape {
        name: spec.key,
        values: value_shape(spec),
        queue_kinds: spec.kinds.to_vec(),
    })
}

fn value_shape(spec: &ArgumentSpec) -> ValueShape {
    let time_max = i64::try_from(TIME_MS_MAX).ok();
    match &spec.check {
        ArgumentCheck::Anything if spec.key == QUEUE_TYPE => {
            ValueShape::Choice(ALL.iter().map(|kind| kind.name()).collect())
        }
        ArgumentCheck::NonNegative if spec.key == SEGMENT_BYTES => {
            ValueShape::Integer(Some(0), Some(SEGMENT_BYTES_MAX))
        }
        ArgumentCheck::NonNegative if spec.key == FILTER_BYTES => {
            ValueShape::Integer(Some(FILTER_BYTES_RANGE.0), Some(FILTER_BYTES_RANGE.1))
        }
        // Only the values that the policy key accepts have an effect.
        ArgumentCheck::Anything | ArgumentCheck::Work => policy_key_shapes()
            .find(|key| spec.key.strip_prefix("x-") == Some(key.name))
            .map_or(ValueShape::Text, |key| key.values),
        ArgumentCheck::Bool => ValueShape::Bool,
        ArgumentCheck::DeadLetterRoutingKey => ValueShape::Text,
        ArgumentCheck::NonNegative => ValueShape::Integer(Some(0), None),
        ArgumentCheck::Positive => ValueShape::Integer(Some(1), None),
        ArgumentCheck::Priority => ValueShape::Integer(Some(0), Some(u8::MAX.into())),
        ArgumentCheck::Percent => ValueShape::Integer(Some(0), Some(100)),
        ArgumentCheck::Time => ValueShape::Integer(Some(0), time_max),
        ArgumentCheck::TimeNotZero => ValueShape::Integer(Some(1), time_max),
        ArgumentCheck::Version => ValueShape::Integer(Some(2), Some(2)),
        ArgumentCheck::Multiplier => ValueShape::multiplier(),
        ArgumentCheck::Locator => ValueShape::keyword(|word| LeaderLocator::parse(word).is_some()),
        ArgumentCheck::ExtensionKeyword(accepts) | ArgumentCheck::Keyword(accepts, _) => {
            ValueShape::keyword(*accepts)
        }
    }
}

/// Returns the queue type that a declaration asks for, or `default` if it names none.
///
/// # Errors
/// `InvalidArgument` for an unknown type.
pub(crate) fn queue_kind(
    arguments: &Table,
    default: QueueKind,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<QueueKind> {
    let invalid = |why| invalid_argument(QUEUE_TYPE, why, queue, vhost);
    let Some(value) = arguments.get(QUEUE_TYPE) else {
        return Ok(default);
    };
    let Some(word) = value.as_str() else {
        return Err(invalid(ArgumentError::UnacceptableType(
            value.type_name().into(),
        )));
    };
    match word {
        "" | "undefined" => Ok(default),
        "classic" => Ok(QueueKind::Classic),
        "quorum" => Ok(QueueKind::Quorum),
        "stream" => Ok(QueueKind::Stream),
        other => Err(invalid(ArgumentError::UnsupportedQueueType(other.into()))),
    }
}

/// Checks that `x-dead-letter-exchange` is a string. This check precedes those of all other
/// arguments and has its own error text.
///
/// # Errors
/// `InvalidArgumentType`.
// rabbitmq: queue.declare
pub(crate) fn check_dead_letter_exchange(
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<()> {
    match arguments.get(DEAD_LETTER_EXCHANGE) {
        Some(value) if value.as_str().is_none() => Err(Refusal::InvalidArgumentType {
            key: DEAD_LETTER_EXCHANGE.into(),
            type_name: value.type_name().into(),
            resource: Resource::queue(queue, vhost),
        }),
        _ => Ok(()),
    }
}

/// Checks that `x-max-consumers` is an integer of at least 1.
///
/// Earlier releases accepted any value, and a replay of their logs must create those queues again.
/// So `value_checks` makes this check before a declaration is logged, and applying one does not.
///
/// # Errors
/// `InvalidArgument`.
pub(crate) fn check_max_consumers(
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<()> {
    match arguments.get(MAX_CONSUMERS).map(at_least_one) {
        Some(Err(why)) => Err(invalid_argument(MAX_CONSUMERS, why, queue, vhost)),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Checks the arguments of a new queue: first the values of the arguments that its type supports,
/// then that it has no argument of another queue type.
///
/// # Errors
/// `InvalidArgument`, `UnsupportedArgument`, `Stream`.
pub(crate) fn check_queue_arguments(
    kind: QueueKind,
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<()> {
    for argument in ARGUMENTS
        .iter()
        .filter(|argument| argument.kinds.contains(&kind))
    {
        if let Some(value) = arguments.get(argument.key) {
            check_value(&argument.check, value, arguments)
                .map_err(|why| invalid_argument(argument.key, why, queue, vhost))?;
        }
    }
    let of_others = ARGUMENTS
        .iter()
        .filter(|argument| !matches!(argument.check, ArgumentCheck::Work))
        .find(|argument| !argument.kinds.contains(&kind) && arguments.contains_key(argument.key));
    match of_others {
        Some(argument) => Err(unsupported_argument(argument.key, kind, queue, vhost)),
        None => check_stream_sizes(arguments).map_err(|why| Refusal::stream(why, queue, vhost)),
    }
}

/// Checks the work queue arguments of a new queue. `is_strict` is for a declaration that was logged
/// under the rules of release 0.3.0, which refused every argument without effect.
///
/// # Errors
/// `InvalidArgument`, and `UnsupportedArgument` for a stream.
pub(crate) fn check_work_queue_arguments(
    kind: QueueKind,
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
    is_strict: bool,
) -> Result<()> {
    let invalid = match first_work_argument(arguments) {
        None => None,
        Some(_) if !is_strict => invalid_own_argument(arguments),
        Some(name) if kind == QueueKind::Stream => {
            return Err(unsupported_argument(&name, kind, queue, vhost));
        }
        Some(_) => ineffective_work_arguments(arguments, None)
            .into_iter()
            .next(),
    };
    invalid.map_or(Ok(()), |(name, why)| {
        let why = ArgumentError::Explained(why.into());
        Err(invalid_argument(&name, why, queue, vhost))
    })
}

/// Checks the ranges that have their own error texts.
fn check_stream_sizes(arguments: &Table) -> Result<(), StreamError> {
    let size = |key: &str| arguments.get(key).and_then(Value::as_i64);
    if size(SEGMENT_BYTES).is_some_and(|bytes| bytes > SEGMENT_BYTES_MAX) {
        return Err(StreamError::SegmentSize);
    }
    let (min, max) = FILTER_BYTES_RANGE;
    if size(FILTER_BYTES).is_some_and(|bytes| !(min..=max).contains(&bytes)) {
        return Err(StreamError::FilterSize);
    }
    Ok(())
}

/// Returns the arguments that are compared when a queue of this type is redeclared. The order
/// matters, because the refusal names the first one that differs.
// rabbitmq: a quorum queue's message TTL is compared after its type
pub(crate) fn compared_arguments(kind: QueueKind) -> impl Iterator<Item = &'static str> {
    let keys = move |is_late: bool| {
        ARGUMENTS
            .iter()
            .filter(move |argument| argument.kinds.contains(&kind))
            .filter(|argument| !matches!(argument.check, ArgumentCheck::Work))
            .map(|argument| argument.key)
            .filter(move |key| (kind == QueueKind::Quorum && *key == MESSAGE_TTL) == is_late)
    };
    keys(false).chain(keys(true))
}

/// Returns the names of the work queue arguments.
pub(crate) fn work_argument_names() -> impl Iterator<Item = &'static str> + Clone {
    let is_work = |spec: &&ArgumentSpec| matches!(spec.check, ArgumentCheck::Work);
    ARGUMENTS.iter().filter(is_work).map(|spec| spec.key)
}

/// Returns the argument, if any, because of which release 0.1.0 refused a new queue that is valid
/// now. A replay of that release's log must refuse the queue again.
pub fn refused_by_first_release(arguments: &Table) -> Option<&'static str> {
    let key = arguments.get(DEAD_LETTER_ROUTING_KEY);
    if key.is_some_and(|key| key.as_str().is_none()) {
        return Some(DEAD_LETTER_ROUTING_KEY);
    }
    arguments
        .contains_key(QUEUE_MASTER_LOCATOR)
        .then_some(QUEUE_MASTER_LOCATOR)
}

/// Returns the leader locator argument. The newer name takes precedence.
pub(crate) fn leader_locator(arguments: &Table) -> Option<&Value> {
    arguments
        .get(QUEUE_LEADER_LOCATOR)
        .or_else(|| arguments.get(QUEUE_MASTER_LOCATOR))
}

fn check_value(
    check: &ArgumentCheck,
    value: &Value,
    arguments: &Table,
) -> Result<(), ArgumentError> {
    match check {
        ArgumentCheck::Anything | ArgumentCheck::Work => Ok(()),
        ArgumentCheck::Bool => value
            .as_bool()
            .map(|_| ())
            .ok_or_else(|| unacceptable_type(value)),
        ArgumentCheck::NonNegative => at_least_zero(value).map(|_| ()),
        ArgumentCheck::Positive => at_least_one(value).map(|_| ()),
        ArgumentCheck::Time => at_least_zero(value).and_then(check_time_max),
        ArgumentCheck::TimeNotZero => at_least_one(value).and_then(check_time_max),
        ArgumentCheck::Priority => match at_least_zero(value)? {
            number if number > i64::from(u8::MAX) => Err(ArgumentError::PriorityTooHigh(number)),
            _ => Ok(()),
        },
        ArgumentCheck::Version => match at_least_zero(value)? {
            2 => Ok(()),
            other => Err(ArgumentError::UnsupportedQueueVersion(other)),
        },
        ArgumentCheck::Locator => match LeaderLocator::parse(text(value)?) {
            Some(_) => Ok(()),
            None => Err(ArgumentError::LeaderLocator),
        },
        ArgumentCheck::Multiplier => match retry_multiplier(&PolicyValue::from(value)) {
            Some(_) => Ok(()),
            None => Err(ArgumentError::Multiplier(RETRY_MULTIPLIER_MAX)),
        },
        ArgumentCheck::Percent => match at_least_zero(value)? {
            number if number > 100 => Err(ArgumentError::TooLarge(number)),
            _ => Ok(()),
        },
        ArgumentCheck::ExtensionKeyword(accepts) => match text(value)? {
            word if accepts(word) => Ok(()),
            word => Err(ArgumentError::UnknownWord(word.into())),
        },
        ArgumentCheck::Keyword(accepts, error) => {
            if accepts(text(value)?) {
                Ok(())
            } else {
                Err(error.clone())
            }
        }
        ArgumentCheck::DeadLetterRoutingKey => {
            if !matches!(value, Value::LongString(_)) {
                return Err(unacceptable_type(value));
            }
            match arguments.get(DEAD_LETTER_EXCHANGE) {
                Some(_) => Ok(()),
                None => Err(ArgumentError::DeadLetterKeyAlone),
            }
        }
    }
}

fn integer(value: &Value) -> Result<i64, ArgumentError> {
    value
        .as_i64()
        .ok_or_else(|| ArgumentError::NotInteger(value.type_name().into()))
}

fn at_least_zero(value: &Value) -> Result<i64, ArgumentError> {
    match integer(value)? {
        number if number < 0 => Err(ArgumentError::Negative(number)),
        number => Ok(number),
    }
}

fn at_least_one(value: &Value) -> Result<i64, ArgumentError> {
    match at_least_zero(value)? {
        0 => Err(ArgumentError::Zero),
        number => Ok(number),
    }
}

fn check_time_max(ms: i64) -> Result<(), ArgumentError> {
    if u64::try_from(ms).is_ok_and(|ms| ms > TIME_MS_MAX) {
        return Err(ArgumentError::TooLarge(ms));
    }
    Ok(())
}

fn text(value: &Value) -> Result<&str, ArgumentError> {
    value.as_str().ok_or_else(|| unacceptable_type(value))
}

pub(crate) fn unacceptable_type(value: &Value) -> ArgumentError {
    ArgumentError::UnacceptableType(value.type_name().into())
}

pub(crate) fn invalid_argument(
    key: &str,
    why: ArgumentError,
    queue: &QueueName,
    vhost: &VhostName,
) -> Refusal {
    Refusal::InvalidArgument {
        key: key.into(),
        queue: queue.clone(),
        vhost: vhost.clone(),
        why,
    }
}

pub(crate) fn unsupported_argument(
    key: &str,
    kind: QueueKind,
    queue: &QueueName,
    vhost: &VhostName,
) -> Refusal {
    Refusal::UnsupportedArgument {
        key: key.into(),
        queue: queue.clone(),
        vhost: vhost.clone(),
        kind,
    }
}

/// The parsed arguments of `basic.consume`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerArguments {
    /// Consumers with a higher priority are served first. The default is 0.
    pub priority: i64,
    /// The longest time that a delivery may stay unacknowledged, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// An argument that has no effect, because its value is invalid.
    pub ignored: Option<&'static str>,
}

impl ConsumerArguments {
    /// Parses the arguments of `basic.consume` for a classic or a quorum queue. Unknown arguments
    /// are ignored. Streams have `stream::ConsumeRequest`.
    ///
    /// # Errors
    /// `InvalidArgument`, and `UnsupportedArgument` for a timeout on a classic queue or for a
    /// stream offset.
    // rabbitmq docs: consumers, priority and acknowledgement timeout
    pub fn parse(
        arguments: &Table,
        kind: QueueKind,
        queue: &QueueName,
        vhost: &VhostName,
    ) -> Result<Self> {
        let invalid = |key, why| invalid_argument(key, why, queue, vhost);
        if arguments.contains_key(STREAM_OFFSET) {
            return Err(unsupported_argument(STREAM_OFFSET, kind, queue, vhost));
        }
        let priority = match arguments.get(PRIORITY) {
            Some(value) => integer(value).map_err(|why| invalid(PRIORITY, why))?,
            None => 0,
        };
        if kind == QueueKind::Classic && arguments.contains_key(CONSUMER_TIMEOUT) {
            return Err(unsupported_argument(CONSUMER_TIMEOUT, kind, queue, vhost));
        }
        let mut keys = [CONSUMER_TIMEOUT, QUORUM_CONSUMER_TIMEOUT].into_iter();
        let mut ignored = None;
        let timeout_ms = match keys.find_map(|key| Some((key, arguments.get(key)?))) {
            Some((key, value)) if kind != QueueKind::Classic => match at_least_zero(value) {
                Ok(ms) => u64::try_from(ms).ok(),
                Err(why) if key == CONSUMER_TIMEOUT => return Err(invalid(key, why)),
                Err(_) => {
                    ignored = Some(key);
                    None
                }
            },
            _ => None,
        };
        Ok(Self {
            priority,
            timeout_ms,
            ignored,
        })
    }
}

/// Formats a value for an error text. Strings, numbers and booleans appear without quotes or type.
pub(crate) fn render_value(value: &Value) -> String {
    if let Some(bytes) = value.as_bytes() {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    match value {
        Value::Bool(truth) => truth.to_string(),
        Value::F32(number) => format!("{number:?}"),
        Value::F64(number) => format!("{number:?}"),
        Value::Timestamp(seconds) => seconds.to_string(),
        Value::Void => "undefined".to_owned(),
        other => match other.as_i64() {
            Some(number) => number.to_string(),
            None => render_with_types(other),
        },
    }
}

/// Formats arrays and tables with the type of each value: `[{signedint,1}]`,
/// `[{<<"key">>,bool,true}]`.
pub(crate) fn render_with_types(value: &Value) -> String {
    let entry = |value: &Value| format!("{},{}", value.type_name(), render_with_types(value));
    match value {
        Value::Array(values) => {
            let values: Vec<_> = values.iter().map(|v| format!("{{{}}}", entry(v))).collect();
            format!("[{}]", values.join(","))
        }
        Value::Table(table) => {
            let shown = |(key, value): &(amqp::ShortString, Value)| {
                let key = String::from_utf8_lossy(key.as_bytes());
                format!("{{{},{}}}", ErlangBinary(&key), entry(value))
            };
            let entries: Vec<_> = table.iter().map(shown).collect();
            format!("[{}]", entries.join(","))
        }
        Value::Void => "undefined".to_owned(),
        other => PolicyValue::from(other).to_string(),
    }
}

#[cfg(test)]
mod tests;
