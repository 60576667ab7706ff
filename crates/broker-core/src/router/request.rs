//! The input of routing: a message's exchange, its keys and, on demand, its headers.

use amqp::{Properties, Table, Value};
use smallvec::SmallVec;

use crate::ids::QueueId;
use crate::message_view::MessageView;
use crate::refusal::{Refusal, Result};

const CARBON_COPY: &str = "CC";
const BLIND_CARBON_COPY: &str = "BCC";

/// A message to route. It is built for each publish and borrows all its data.
#[derive(Clone, Copy)]
pub struct RouteRequest<'a> {
    /// The exchange that the message was published to. Empty for the default exchange.
    pub exchange: &'a str,
    /// The routing key.
    pub routing_key: &'a [u8],
    /// The keys from the `CC` and `BCC` headers.
    pub extra_keys: &'a [&'a [u8]],
    /// The message's properties, for the exchange types that read them.
    pub message: &'a dyn MessageView,
    /// A random number, for the exchange types that choose at random.
    pub seed: u64,
    /// Whether a client published the message, in which case an internal exchange refuses it.
    /// Dead-lettering and the firehose may use internal exchanges.
    pub from_publisher: bool,
    /// Returns whether a queue is on this node. `None` treats all queues as local.
    pub is_local: Option<&'a dyn Fn(QueueId) -> bool>,
}

impl<'a> RouteRequest<'a> {
    /// Creates the request for a client's publish without `CC` or `BCC` keys.
    pub fn publish(exchange: &'a str, routing_key: &'a [u8], message: &'a dyn MessageView) -> Self {
        Self {
            exchange,
            routing_key,
            extra_keys: &[],
            message,
            seed: 0,
            from_publisher: true,
            is_local: None,
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        std::iter::once(self.routing_key).chain(self.extra_keys.iter().copied())
    }
}

/// Returns the routing keys in the `CC` and `BCC` headers. Elements that are not strings are
/// skipped.
///
/// # Errors
/// `InvalidCarbonCopy` if one of the headers is not an array.
// rabbitmq docs: sender-selected distribution
pub fn carbon_copy_keys(headers: &Table) -> Result<SmallVec<&[u8], 4>> {
    let mut keys = keys_in(headers, CARBON_COPY)?;
    keys.extend(keys_in(headers, BLIND_CARBON_COPY)?);
    Ok(keys)
}

/// Returns whether there is a `CC` or `BCC` header, without decoding the other headers.
pub fn has_carbon_copies(properties: Properties<'_>) -> bool {
    let mut has_copies = false;
    if properties.has_headers() {
        properties.for_each_header_name(|name| {
            has_copies |= name == CARBON_COPY.as_bytes() || name == BLIND_CARBON_COPY.as_bytes();
        });
    }
    has_copies
}

fn keys_in<'a>(headers: &'a Table, name: &str) -> Result<SmallVec<&'a [u8], 4>> {
    match headers.get(name) {
        None => Ok(SmallVec::new()),
        Some(Value::Array(keys)) => Ok(keys
            .iter()
            .filter_map(|key| match key {
                Value::LongString(text) => Some(text.as_bytes()),
                _ => None,
            })
            .collect()),
        Some(other) => Err(Refusal::InvalidCarbonCopy {
            header: name.into(),
            type_name: other.type_name().into(),
        }),
    }
}
