//! The table of queue settings: one row for each policy key and queue argument.
//!
//! Validation (`policy`, `arguments`), the resolver (`policy::resolver`), the HTTP API's hints, the
//! reference and the JSON Schema all read it. To add a setting, add its row, and a field of
//! `QueueSettings` that the resolver fills.

pub(crate) mod rows;

use amqp::{Table, Value};

pub use self::rows::SETTINGS;
use crate::policy_value::PolicyValue;
use crate::refusal::ArgumentError;
use crate::settings::{PolicyScope, QueueKind, QueueSettings, RETRY_MULTIPLIER_MAX, TIME_MS_MAX};

/// One row of [`SETTINGS`].
pub struct Setting {
    /// The policy key, or the argument without its prefix `x-`.
    pub key: &'static str,
    /// The part of the reference that lists it.
    pub section: Section,
    /// What it does, as plain text.
    pub description: &'static str,
    /// Its default for a quorum queue, as Markdown.
    pub default: &'static str,
    /// The values that it accepts.
    pub values: Values,
    /// The unit of its numbers. Files may write them with a suffix.
    pub unit: Option<Unit>,
    /// `None` if only an argument can set it.
    pub policy: Option<PolicyKey>,
    /// `None` if only a policy can set it.
    pub argument: Option<Argument>,
    /// Which of two values is stricter. An operator policy imposes its value only if that is.
    pub order: Order,
    /// Which of an argument and a policy wins.
    pub conflict: Conflict,
    /// Whether an argument that wins may be less strict than the operator policy, as in RabbitMQ.
    pub argument_overrides_operator: bool,
    /// The keys of which it needs one to have an effect.
    pub refines: &'static [&'static str],
    /// The key that may not be set together with it.
    pub excludes: Option<&'static str>,
    /// Reads it from a queue's settings. `None` if they do not have it.
    pub(crate) current: Option<fn(&QueueSettings) -> PolicyValue>,
}

/// A group of related settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(
    missing_docs,
    reason = "the names are those of the reference's headings"
)]
pub enum Section {
    Length,
    Failures,
    Consumers,
    Placement,
    Work,
    FlowControl,
    Federation,
    Streams,
    Exchanges,
    /// Accepted only so that RabbitMQ's definitions import.
    WithoutEffect,
    /// Arguments without a policy key.
    Declaration,
}

/// The values that a setting accepts. Ranges are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    /// An integer.
    Integer {
        /// The least.
        min: Option<i64>,
        /// The greatest.
        max: Option<i64>,
    },
    /// A number from 1 to `RETRY_MULTIPLIER_MAX`, with or without a fraction.
    Multiplier,
    /// A boolean.
    Bool,
    /// Any string.
    Text,
    /// A string that can name a header.
    HeaderName,
    /// A string that matches `^[0-9]+[YMDhms]$`. Stored policies and files may have an age of 0, so
    /// only `value_checks::check_request` refuses that.
    Age,
    /// One of several words.
    Choice {
        /// The documented ones.
        words: &'static [&'static str],
        /// Those of older RabbitMQ releases.
        retired: &'static [&'static str],
    },
}

/// The unit of a setting's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Milliseconds,
}

/// How policies may use a setting.
pub struct PolicyKey {
    /// RabbitMQ's description of the value, for error texts.
    pub(crate) noun: &'static str,
    /// Whether operator policies may set it.
    pub is_for_operators: bool,
    /// Whether streams have it. They ignore some other keys without skipping the policy.
    pub is_for_streams: bool,
    /// The queue types for which a policy with this key is skipped.
    pub skips: &'static [QueueKind],
}

/// How a declaration may use a setting.
pub struct Argument {
    /// Its name.
    pub name: &'static str,
    /// The queue types that accept it.
    pub kinds: &'static [QueueKind],
    pub(crate) check: Check,
    /// A second name, with the queue types that accept that one. The first name takes precedence.
    pub alias: Option<(&'static str, &'static [QueueKind])>,
}

/// How a declaration checks an argument. Most variants say where RabbitMQ departs from `values`.
#[derive(Clone, Copy)]
pub(crate) enum Check {
    /// By `values`.
    Values,
    /// By `values`, and at most ten years.
    Time,
    /// By `values`, with this error for an unknown word.
    Keyword(fn() -> ArgumentError),
    /// Any value is accepted. One that is not among `values` has no effect.
    Lenient,
    /// Like `Lenient`, and see `arguments::check_work_queue_arguments`.
    Work,
    /// Before all others, by `arguments::check_dead_letter_exchange` or `arguments::queue_kind`.
    Elsewhere,
    /// A long string of any bytes, which requires `x-dead-letter-exchange`.
    DeadLetterRoutingKey,
    /// The name of a leader locator, in any release of RabbitMQ.
    Locator,
    /// By `values`, with an error of its own for too high a priority.
    Priority,
    /// An integer of at least 1.
    Positive,
    /// The only supported storage version, 2.
    Version,
    /// An integer of at least 0. The range is checked after all other arguments.
    StreamSize,
}

/// Which of two values of a setting is stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Neither, so an operator policy always overrides a policy.
    None,
    /// `true`. An operator policy always overrides a policy.
    True,
    /// The smaller number.
    Smaller,
    /// The larger number.
    Larger,
    /// The smaller number, but 0 means unlimited.
    SmallerExceptZero,
    /// The smaller number, but a negative one means unlimited.
    SmallerExceptNegative,
    /// The smaller number. 0 means off, and yields to any number of an operator policy.
    SmallerOrOn,
}

/// Which of an argument and a policy wins. For a stream it is always the policy, so that retention
/// can be extended without declaring a new stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The argument.
    Argument,
    /// The policy.
    Policy,
    /// The argument of a classic queue, and the policy of a quorum queue.
    ArgumentIfClassic,
    /// The stricter value, by the setting's [`Order`].
    Stricter,
    /// The smaller number.
    Smaller,
    /// The slower delivery rate, together with its period.
    SlowerRate,
}

/// Returns the row with this key.
pub fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().copied().find(|setting| setting.key == key)
}

/// Returns the row of a queue argument, by either of its names.
pub fn find_argument(name: &str) -> Option<&'static Setting> {
    let has_name = |setting: &&Setting| setting.argument_names().any(|(own, _)| own == name);
    SETTINGS.iter().copied().find(has_name)
}

/// Returns the rows of one section.
pub fn in_section(section: Section) -> impl Iterator<Item = &'static Setting> + Clone {
    SETTINGS
        .iter()
        .copied()
        .filter(move |setting| setting.section == section)
}

/// Returns the rows that policies of this scope may set.
pub fn policy_keys(scope: PolicyScope) -> impl Iterator<Item = &'static Setting> + Clone {
    SETTINGS
        .iter()
        .copied()
        .filter(move |setting| setting.is_settable(scope))
}

/// Returns whether a policy with this key may apply to a queue of this type.
// rabbitmq: rabbit_stream_queue, unsupported_policies
pub fn is_supported_by(key: &str, kind: QueueKind) -> bool {
    match find(key).and_then(|setting| setting.policy.as_ref()) {
        Some(policy) => !policy.skips.contains(&kind),
        None => kind != QueueKind::Stream,
    }
}

impl Setting {
    /// Returns whether policies of this scope may set it.
    pub fn is_settable(&self, scope: PolicyScope) -> bool {
        let policy = self.policy.as_ref();
        policy.is_some_and(|own| own.is_for_operators || scope == PolicyScope::User)
    }

    /// Returns whether its policy key means something to a queue of this type.
    pub fn is_policy_key_of(&self, kind: QueueKind) -> bool {
        self.policy.as_ref().is_some_and(|own| match kind {
            QueueKind::Stream => own.is_for_streams,
            QueueKind::Classic | QueueKind::Quorum => !own.skips.contains(&kind),
        })
    }

    /// Returns the names of its argument, each with the queue types that accept it.
    pub fn argument_names(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static [QueueKind])> + Clone + use<> {
        let argument = self.argument.as_ref();
        let first = argument.map(|own| (own.name, own.kinds));
        first.into_iter().chain(argument.and_then(|own| own.alias))
    }

    /// Returns the values of its argument that are accepted and have an effect.
    pub fn argument_values(&self) -> Values {
        let integer = |min: i64, max: Option<i64>| Values::Integer {
            min: Some(min),
            max,
        };
        match (self.argument.as_ref().map(|own| own.check), self.values) {
            (Some(Check::Time), Values::Integer { min, .. }) => Values::Integer {
                min,
                max: i64::try_from(TIME_MS_MAX).ok(),
            },
            (Some(Check::Positive), _) => integer(1, None),
            (Some(Check::Version), _) => integer(2, Some(2)),
            (_, values) => values,
        }
    }

    /// Returns the name and the value of its argument in a declaration.
    pub(crate) fn argument_in<'a>(
        &self,
        arguments: &'a Table,
    ) -> Option<(&'static str, &'a Value)> {
        self.argument_names()
            .find_map(|(name, _)| Some((name, arguments.get(name)?)))
    }

    /// Returns the value of its argument, unless that was accepted although it is invalid.
    pub(crate) fn valid_argument(&self, arguments: &Table) -> Option<PolicyValue> {
        let value = PolicyValue::from(self.argument_in(arguments)?.1);
        (!self.is_lenient() || self.values.accepts(&value)).then_some(value)
    }

    /// Returns the name of its argument and the reason, if that was accepted although it is invalid.
    pub(crate) fn invalid_argument(&self, arguments: &Table) -> Option<(String, String)> {
        let (name, _) = self.argument_in(arguments)?;
        let noun = self.policy.as_ref()?.noun;
        let is_invalid = self.valid_argument(arguments).is_none();
        is_invalid.then(|| (name.to_owned(), format!("invalid {noun}")))
    }

    fn is_lenient(&self) -> bool {
        let check = self.argument.as_ref().map(|own| own.check);
        matches!(check, Some(Check::Lenient | Check::Work))
    }
}

impl Values {
    /// Returns whether a value is one of these.
    pub fn accepts(self, value: &PolicyValue) -> bool {
        let text = value.as_text();
        match self {
            Self::Integer { min, max } => value.as_integer().is_some_and(|number| {
                min.is_none_or(|min| min <= number) && max.is_none_or(|max| number <= max)
            }),
            Self::Multiplier => multiplier_permille(value).is_some(),
            Self::Bool => value.as_bool().is_some(),
            Self::Text => text.is_some(),
            Self::HeaderName => {
                text.is_some_and(|name| (1..=amqp::SHORT_STRING_BYTES_MAX).contains(&name.len()))
            }
            Self::Age => text.is_some_and(is_age),
            Self::Choice { words, retired } => {
                text.is_some_and(|word| words.contains(&word) || retired.contains(&word))
            }
        }
    }

    /// Describes them, to follow the word "expected".
    pub fn describe(self) -> String {
        match self {
            Self::Integer { min: None, .. } => "an integer".to_owned(),
            Self::Integer {
                min: Some(min),
                max: None,
            } => format!("an integer of at least {min}"),
            Self::Integer {
                min: Some(min),
                max: Some(max),
            } => format!("an integer from {min} to {max}"),
            Self::Multiplier => format!("a number from 1 to {RETRY_MULTIPLIER_MAX}"),
            Self::Bool => "true or false".to_owned(),
            Self::Text => "a string".to_owned(),
            Self::HeaderName => "a header name of 1 to 255 bytes".to_owned(),
            Self::Age => "a number followed by Y, M, D, h, m or s".to_owned(),
            Self::Choice { words, .. } => format!("one of {}", words.join(", ")),
        }
    }
}

impl Order {
    /// Returns whether `one` is stricter than `other`.
    pub(crate) fn is_stricter(self, one: &PolicyValue, other: &PolicyValue) -> bool {
        let (is_smaller, is_larger) = (is_below(one, other), is_below(other, one));
        let is_zero = |value: &PolicyValue| value.as_integer() == Some(0);
        let is_negative = |value: &PolicyValue| value.as_integer().is_some_and(i64::is_negative);
        match self {
            Self::None => false,
            Self::True => (one.as_bool(), other.as_bool()) == (Some(true), Some(false)),
            Self::SmallerExceptZero if is_zero(one) || is_zero(other) => is_larger,
            // rabbitmq: quorum delivery limit, resolution of argument and policy
            Self::SmallerExceptNegative if is_negative(one) || is_negative(other) => is_larger,
            Self::SmallerOrOn if is_zero(other) => is_larger,
            Self::Larger => is_larger,
            _ => is_smaller,
        }
    }
}

fn is_below(one: &PolicyValue, other: &PolicyValue) -> bool {
    match one.as_integer().zip(other.as_integer()) {
        Some((one, other)) => one < other,
        None => multiplier_permille(one) < multiplier_permille(other),
    }
}

/// Converts a multiplier from 1 to `RETRY_MULTIPLIER_MAX` to thousandths. Returns `None` for any
/// other value.
pub(crate) fn multiplier_permille(value: &PolicyValue) -> Option<u32> {
    let number = match value {
        PolicyValue::Integer(number) => *number as f64,
        PolicyValue::Float(number) => *number,
        _ => return None,
    };
    let in_range = (1.0..=f64::from(RETRY_MULTIPLIER_MAX)).contains(&number);
    in_range.then_some((number * 1000.0).round() as u32)
}

fn is_age(word: &str) -> bool {
    let digits = word.strip_suffix(['Y', 'M', 'D', 'h', 'm', 's']);
    digits.is_some_and(|own| !own.is_empty() && own.bytes().all(|byte| byte.is_ascii_digit()))
}
