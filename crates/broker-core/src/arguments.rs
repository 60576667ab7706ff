//! Validates the arguments of queues and consumers, and compares a redeclaration with the existing
//! object.
//!
//! `setting_table` has the queue types that support an argument and the values that it accepts. The
//! `policy` module resolves the values into a queue's settings.
//! [`ConsumerArguments::parse`] handles the arguments of `basic.consume`.

mod equivalence;
mod name_prefix;

use std::sync::LazyLock;

use amqp::{Table, Value};

pub(crate) use equivalence::{compare_flag, compare_text, compare_value, is_same_argument};
pub use name_prefix::take_name_prefix;

use crate::names::{QueueName, VhostName};
use crate::policy::{first_work_argument, invalid_own_argument};
use crate::policy_value::{ErlangBinary, PolicyValue};
use crate::refusal::{ArgumentError, Refusal, Resource, Result, StreamError};
use crate::setting_table::{Check, SETTINGS, Setting, Values, rows};
use crate::settings::{
    FILTER_BYTES_RANGE, LeaderLocator, QueueKind, RETRY_MULTIPLIER_MAX, SEGMENT_BYTES_MAX,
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

/// Release 0.5.0 does not know it, so no queue type refuses it.
pub(crate) const MAX_WAIT: &str = "x-max-wait";
/// Release 0.5.0 does not know it either.
pub(crate) const INITIAL_OFFSET: &str = "x-stream-initial-offset";
const MESSAGE_TTL: &str = "x-message-ttl";
pub(crate) const DEAD_LETTER_ROUTING_KEY: &str = "x-dead-letter-routing-key";
pub(crate) const MAX_AGE: &str = "x-max-age";
/// Release 0.3.0 does not know it, so no queue type refuses it and no redeclaration compares it.
const PLACEMENT_TAG: &str = "x-member-placement-tag";
const SEGMENT_BYTES: &str = "x-stream-max-segment-size-bytes";
const FILTER_BYTES: &str = "x-stream-filter-size-bytes";
pub(crate) const PRIORITY: &str = "x-priority";
pub(crate) const STREAM_OFFSET: &str = "x-stream-offset";
pub(crate) const STREAM_OFFSET_NAME: &str = "x-stream-offset-name";
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";
/// Like `x-consumer-timeout`, for a consumer that does not know the type of its queue. Other queues
/// than quorum queues ignore it, and so does RabbitMQ.
pub const QUORUM_CONSUMER_TIMEOUT: &str = "x-quorum-consumer-timeout";

/// RabbitMQ's queue arguments, in the order in which it checks and compares them. SluiceMQ's own follow.
// rabbitmq docs: queues, optional arguments
const RABBITMQ_ORDER: [&str; 28] = [
    "x-expires",
    MESSAGE_TTL,
    DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY,
    "x-dead-letter-strategy",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-in-memory-length",
    "x-max-in-memory-bytes",
    "x-max-priority",
    "x-overflow",
    "x-queue-mode",
    "x-queue-version",
    "x-single-active-consumer",
    QUEUE_TYPE,
    "x-delivery-limit",
    CONSUMER_TIMEOUT,
    "x-consumer-disconnected-timeout",
    "x-delayed-retry-type",
    "x-delayed-retry-min",
    "x-delayed-retry-max",
    "x-quorum-initial-group-size",
    QUEUE_LEADER_LOCATOR,
    QUEUE_MASTER_LOCATOR,
    "x-initial-cluster-size",
    MAX_AGE,
    SEGMENT_BYTES,
    FILTER_BYTES,
];

/// One name of a queue argument.
struct ArgumentSpec {
    key: &'static str,
    kinds: &'static [QueueKind],
    check: Check,
    setting: &'static Setting,
}

/// The queue arguments, in the order in which they are checked and compared.
static ARGUMENTS: LazyLock<Vec<ArgumentSpec>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for setting in SETTINGS.iter().copied() {
        if let Some(check) = setting.argument.as_ref().map(|own| own.check) {
            let names = setting.argument_names();
            all.extend(names.map(|(key, kinds)| ArgumentSpec {
                key,
                kinds,
                check,
                setting,
            }));
        }
    }
    all.sort_by_key(|spec| {
        let position = RABBITMQ_ORDER.iter().position(|key| *key == spec.key);
        position.unwrap_or(RABBITMQ_ORDER.len())
    });
    all
});

/// Returns the names of the arguments that a queue of this type accepts.
pub(crate) fn queue_argument_names(kind: QueueKind) -> impl Iterator<Item = &'static str> + Clone {
    let own = ARGUMENTS
        .iter()
        .filter(move |spec| spec.kinds.contains(&kind));
    own.map(|spec| spec.key)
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

/// Checks that `x-max-consumers` or `x-max-wait`, which `key` names, is an integer of at least 1.
///
/// Earlier releases accepted any value, and a replay of their logs must create those queues again.
/// So `value_checks` makes this check before a declaration is logged, and applying one does not.
///
/// # Errors
/// `InvalidArgument`.
pub(crate) fn check_positive(
    key: &'static str,
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<()> {
    match arguments.get(key).map(at_least_one) {
        Some(Err(why)) => Err(invalid_argument(key, why, queue, vhost)),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Returns the offset at which a declaration asks a stream to start.
///
/// # Errors
/// `InvalidArgument`. As with [`check_positive`], applying a declaration must not fail because of it.
pub(crate) fn initial_offset(
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<u64> {
    let Some(value) = arguments.get(INITIAL_OFFSET) else {
        return Ok(0);
    };
    check_among(rows::STREAM_INITIAL_OFFSET.values, value)
        .and_then(|()| integer(value))
        .map(i64::unsigned_abs)
        .map_err(|why| invalid_argument(INITIAL_OFFSET, why, queue, vhost))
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
            check_value(argument, value, arguments)
                .map_err(|why| invalid_argument(argument.key, why, queue, vhost))?;
        }
    }
    let of_others = ARGUMENTS
        .iter()
        .filter(|argument| !matches!(argument.check, Check::Work))
        .filter(|argument| ![PLACEMENT_TAG, MAX_WAIT, INITIAL_OFFSET].contains(&argument.key))
        .find(|argument| !argument.kinds.contains(&kind) && arguments.contains_key(argument.key));
    match of_others {
        Some(argument) => Err(unsupported_argument(argument.key, kind, queue, vhost)),
        None => check_stream_sizes(arguments).map_err(|why| Refusal::stream(why, queue, vhost)),
    }
}

/// Checks the work queue arguments of a new queue.
///
/// # Errors
/// `InvalidArgument`.
pub(crate) fn check_work_queue_arguments(
    arguments: &Table,
    queue: &QueueName,
    vhost: &VhostName,
) -> Result<()> {
    let invalid = first_work_argument(arguments).and_then(|_| invalid_own_argument(arguments));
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
            .filter(|argument| !matches!(argument.check, Check::Work))
            .map(|argument| argument.key)
            .filter(|key| *key != PLACEMENT_TAG)
            .filter(move |key| (kind == QueueKind::Quorum && *key == MESSAGE_TTL) == is_late)
    };
    keys(false).chain(keys(true))
}

/// Returns the leader locator argument. The newer name takes precedence.
pub(crate) fn leader_locator(arguments: &Table) -> Option<&Value> {
    arguments
        .get(QUEUE_LEADER_LOCATOR)
        .or_else(|| arguments.get(QUEUE_MASTER_LOCATOR))
}

fn check_value(spec: &ArgumentSpec, value: &Value, arguments: &Table) -> Result<(), ArgumentError> {
    let values = spec.setting.argument_values();
    match spec.check {
        Check::Lenient | Check::Work | Check::Elsewhere => Ok(()),
        Check::Values | Check::Time | Check::Positive => check_among(values, value),
        Check::StreamSize => at_least_zero(value).map(drop),
        Check::Priority => match at_least_zero(value)? {
            number if number > i64::from(u8::MAX) => Err(ArgumentError::PriorityTooHigh(number)),
            _ => Ok(()),
        },
        Check::Version => match at_least_zero(value)? {
            2 => Ok(()),
            other => Err(ArgumentError::UnsupportedQueueVersion(other)),
        },
        Check::Locator => match LeaderLocator::parse(text(value)?) {
            Some(_) => Ok(()),
            None => Err(ArgumentError::LeaderLocator),
        },
        Check::Keyword(error) => {
            let word = text(value)?;
            let is_valid = match values {
                Values::Age => Millis::parse_age(word).is_some(),
                _ => values.accepts(&word.into()),
            };
            if is_valid { Ok(()) } else { Err(error()) }
        }
        Check::DeadLetterRoutingKey => {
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

/// Checks a value with RabbitMQ's errors. No argument that is checked has a minimum other than 0 or 1.
fn check_among(values: Values, value: &Value) -> Result<(), ArgumentError> {
    let is_valid = values.accepts(&PolicyValue::from(value));
    match values {
        Values::Integer { min, .. } => {
            let number = if min == Some(1) {
                at_least_one(value)?
            } else {
                at_least_zero(value)?
            };
            if is_valid {
                Ok(())
            } else {
                Err(ArgumentError::TooLarge(number))
            }
        }
        Values::Multiplier if !is_valid => Err(ArgumentError::Multiplier(RETRY_MULTIPLIER_MAX)),
        Values::Multiplier => Ok(()),
        Values::Bool => value
            .as_bool()
            .map(drop)
            .ok_or_else(|| unacceptable_type(value)),
        Values::Text | Values::HeaderName | Values::Age | Values::Choice { .. } => {
            match text(value)? {
                _ if is_valid => Ok(()),
                word => Err(ArgumentError::UnknownWord(word.into())),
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
