//! Exchange types: their names, and the arguments and bindings that each type accepts.
//!
//! [`ExchangeKind`] lists the types. The submodules implement their routing: `table` holds the
//! bindings of one exchange and delegates to `topic`, `headers`, `hash` and `hops`. The crate's
//! `router` follows a message across exchanges.

pub(crate) mod hash;
pub(crate) mod headers;
pub mod hops;
pub(crate) mod table;
pub(crate) mod topic;

use amqp::{Table, Value};
use serde::{Deserialize, Serialize};

use self::hops::HopRule;
use crate::arguments::render_value;
use crate::refusal::{BindingError, ExchangeArgumentError, Refusal};
use crate::settings::QueueKind;

/// The default number of messages that a recent-history exchange keeps.
pub const RECENT_HISTORY_LENGTH_DEFAULT: u32 = 20;

/// The maximum value of `x-recent-history-length`.
pub const RECENT_HISTORY_LENGTH_MAX: u32 = 10_000;

/// The argument and policy key that names the exchange for unroutable messages.
pub const ALTERNATE_EXCHANGE: &str = "alternate-exchange";

const DELAYED_TYPE: &str = "x-delayed-type";
const HASH_HEADER: &str = "hash-header";
const HASH_PROPERTY: &str = "hash-property";
const RECENT_HISTORY_LENGTH: &str = "x-recent-history-length";

/// The type of an exchange, which determines how it selects the destinations of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExchangeKind {
    /// Routes to the bindings whose key equals the routing key.
    Direct,
    /// Routes to all bindings.
    Fanout,
    /// Routes to the bindings whose key, which may contain wildcards, matches the routing key.
    Topic,
    /// Routes to the bindings whose arguments match the message headers.
    Headers,
    /// Routes to one weighted destination chosen by a hash. Few keys move when the bindings change.
    #[serde(rename = "x-consistent-hash")]
    ConsistentHash,
    /// Routes to one destination, chosen by a hash modulo the number of destinations.
    #[serde(rename = "x-modulus-hash")]
    ModulusHash,
    /// Routes to one random destination.
    #[serde(rename = "x-random")]
    Random,
    /// Routes to one random bound queue on the publisher's node.
    #[serde(rename = "x-local-random")]
    LocalRandom,
    /// Routes like a fanout exchange, and keeps the most recent messages.
    #[serde(rename = "x-recent-history")]
    RecentHistory,
    /// Holds a message for the delay in its header, then routes it like another type.
    #[serde(rename = "x-delayed-message")]
    DelayedMessage,
    /// Routes like a fanout exchange, but only the messages that may cross one more federation
    /// link. A downstream broker declares it.
    #[serde(rename = "x-federation-upstream")]
    FederationUpstream,
}

/// The names that RabbitMQ reports as an "invalid" exchange type rather than an "unknown" one,
/// because its code uses them for something else. Clients distinguish the two texts, and these are
/// the names that they try.
const INVALID_TYPE_NAMES: &[&str] = &[
    "",
    "a",
    "b",
    "bad",
    "bar",
    "classic",
    "default",
    "dummy",
    "error",
    "exchange",
    "false",
    "foo",
    "header",
    "hello",
    "invalid",
    "key",
    "match",
    "name",
    "nil",
    "none",
    "null",
    "ok",
    "queue",
    "quorum",
    "rabbit",
    "rabbitmq",
    "random",
    "stream",
    "string",
    "test",
    "true",
    "type",
    "undefined",
    "unknown",
    "x",
];

impl ExchangeKind {
    /// All types, ordered by name.
    pub const ALL: [ExchangeKind; 11] = [
        ExchangeKind::Direct,
        ExchangeKind::Fanout,
        ExchangeKind::Headers,
        ExchangeKind::Topic,
        ExchangeKind::ConsistentHash,
        ExchangeKind::DelayedMessage,
        ExchangeKind::FederationUpstream,
        ExchangeKind::LocalRandom,
        ExchangeKind::ModulusHash,
        ExchangeKind::Random,
        ExchangeKind::RecentHistory,
    ];

    /// Returns the type's name in `exchange.declare`.
    pub fn name(self) -> &'static str {
        match self {
            ExchangeKind::Direct => "direct",
            ExchangeKind::Fanout => "fanout",
            ExchangeKind::Topic => "topic",
            ExchangeKind::Headers => "headers",
            ExchangeKind::ConsistentHash => "x-consistent-hash",
            ExchangeKind::ModulusHash => "x-modulus-hash",
            ExchangeKind::Random => "x-random",
            ExchangeKind::LocalRandom => "x-local-random",
            ExchangeKind::RecentHistory => "x-recent-history",
            ExchangeKind::DelayedMessage => "x-delayed-message",
            ExchangeKind::FederationUpstream => "x-federation-upstream",
        }
    }

    /// Parses the name of an exchange type.
    ///
    /// # Errors
    /// `UnknownExchangeType`, or `InvalidExchangeType` for the names that RabbitMQ reports that
    /// way.
    pub fn parse(name: &str) -> Result<Self, Refusal> {
        if let Some(kind) = Self::ALL.into_iter().find(|kind| kind.name() == name) {
            return Ok(kind);
        }
        let exchange_type = name.into();
        Err(if INVALID_TYPE_NAMES.contains(&name) {
            Refusal::InvalidExchangeType { exchange_type }
        } else {
            Refusal::UnknownExchangeType { exchange_type }
        })
    }

    /// Returns the type that routes the messages: the one in `x-delayed-type` for a delayed
    /// exchange, otherwise `self`.
    pub fn routing_kind(self, arguments: &Table) -> ExchangeKind {
        if self != ExchangeKind::DelayedMessage {
            return self;
        }
        arguments
            .get(DELAYED_TYPE)
            .and_then(Value::as_str)
            .and_then(|name| Self::parse(name).ok())
            .unwrap_or(ExchangeKind::Direct)
    }
}

/// Why the arguments of an exchange are refused.
pub(crate) enum ExchangeCheckError {
    /// A complete refusal.
    Refused(Refusal),
    /// An invalid argument. The caller adds the exchange and vhost to build the refusal.
    InvalidArgument(ExchangeArgumentError),
}

/// Checks the arguments of a new exchange of this type.
pub(crate) fn check_arguments(
    kind: ExchangeKind,
    arguments: &Table,
) -> Result<(), ExchangeCheckError> {
    match kind {
        ExchangeKind::ConsistentHash => {
            HashSource::parse(arguments).map_err(ExchangeCheckError::InvalidArgument)?;
        }
        ExchangeKind::RecentHistory => {
            recent_history_length(arguments).map_err(ExchangeCheckError::InvalidArgument)?;
        }
        ExchangeKind::FederationUpstream => {
            HopRule::parse(arguments).map_err(ExchangeCheckError::InvalidArgument)?;
        }
        ExchangeKind::DelayedMessage => {
            let delayed = delayed_type(arguments)?;
            check_arguments(delayed, arguments)?;
        }
        _ => {}
    }
    Ok(())
}

fn delayed_type(arguments: &Table) -> Result<ExchangeKind, ExchangeCheckError> {
    let name = arguments.get(DELAYED_TYPE).and_then(Value::as_str).ok_or(
        ExchangeCheckError::InvalidArgument(ExchangeArgumentError::DelayedTypeMissing),
    )?;
    match ExchangeKind::parse(name).map_err(ExchangeCheckError::Refused)? {
        ExchangeKind::DelayedMessage => Err(ExchangeCheckError::InvalidArgument(
            ExchangeArgumentError::DelayedByItself,
        )),
        // Release 0.1.0 refused this. Accepting it in a replay would allocate a queue id.
        ExchangeKind::FederationUpstream => Err(ExchangeCheckError::InvalidArgument(
            ExchangeArgumentError::DelayedTypeMissing,
        )),
        kind => Ok(kind),
    }
}

/// Returns how many messages a recent-history exchange with these arguments keeps.
///
/// # Errors
/// The length is not a positive integer, or exceeds [`RECENT_HISTORY_LENGTH_MAX`].
pub fn recent_history_length(arguments: &Table) -> Result<u32, ExchangeArgumentError> {
    let Some(value) = arguments.get(RECENT_HISTORY_LENGTH) else {
        return Ok(RECENT_HISTORY_LENGTH_DEFAULT);
    };
    match value.as_i64() {
        Some(length) if length > i64::from(RECENT_HISTORY_LENGTH_MAX) => {
            Err(ExchangeArgumentError::HistoryTooLong {
                max: RECENT_HISTORY_LENGTH_MAX,
            })
        }
        Some(length) if length > 0 => Ok(u32::try_from(length).unwrap_or(u32::MAX)),
        _ => Err(ExchangeArgumentError::HistoryLength(
            render_value(value).into(),
        )),
    }
}

/// The part of a message that a consistent-hash exchange hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HashSource {
    /// The routing key.
    #[default]
    RoutingKey,
    /// The header with this name.
    Header(Box<str>),
    /// The `message_id` property.
    MessageId,
    /// The `correlation_id` property.
    CorrelationId,
    /// The `timestamp` property.
    Timestamp,
}

impl HashSource {
    pub(crate) fn parse(arguments: &Table) -> Result<Self, ExchangeArgumentError> {
        let (header, property) = (arguments.get(HASH_HEADER), arguments.get(HASH_PROPERTY));
        let text = |key: &str, value: &Value| {
            value
                .as_str()
                .map(Box::<str>::from)
                .ok_or_else(|| ExchangeArgumentError::HashSourceType(key.into()))
        };
        match (header, property) {
            (None, None) => Ok(HashSource::RoutingKey),
            (Some(_), Some(_)) => Err(ExchangeArgumentError::HashSourcesExclusive),
            (Some(header), None) => Ok(HashSource::Header(text(HASH_HEADER, header)?)),
            (None, Some(property)) => match &*text(HASH_PROPERTY, property)? {
                "message_id" => Ok(HashSource::MessageId),
                "correlation_id" => Ok(HashSource::CorrelationId),
                "timestamp" => Ok(HashSource::Timestamp),
                other => Err(ExchangeArgumentError::UnsupportedHashProperty(other.into())),
            },
        }
    }
}

/// Checks a binding whose source exchange routes like `kind`. `queue` is the type of the
/// destination queue, or `None` if the destination is an exchange.
pub(crate) fn check_binding(
    kind: ExchangeKind,
    key: &str,
    arguments: &Table,
    queue: Option<QueueKind>,
) -> Result<(), BindingError> {
    match kind {
        ExchangeKind::Topic => topic::check_key(key),
        ExchangeKind::Headers => headers::HeadersMatch::parse(arguments).map(|_| ()),
        ExchangeKind::ConsistentHash => hash::parse_weight(key).map(|_| ()),
        ExchangeKind::LocalRandom => check_local_binding(key, queue),
        _ => Ok(()),
    }
}

fn check_local_binding(key: &str, queue: Option<QueueKind>) -> Result<(), BindingError> {
    if !key.is_empty() {
        return Err(BindingError::KeyNotEmpty(key.into()));
    }
    match queue {
        Some(QueueKind::Classic) => Ok(()),
        Some(kind) => Err(BindingError::QueueKindNotValid(kind)),
        None => Err(BindingError::DestinationNotFound),
    }
}
