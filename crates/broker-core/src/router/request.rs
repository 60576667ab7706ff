//! What routing wants to know of a message: its exchange, its keys, and on demand its headers.

use amqp::{Properties, Table, Value};
use smallvec::SmallVec;

use crate::ids::QueueId;
use crate::message_view::MessageView;
use crate::refusal::{Refusal, Result};

const CARBON_COPY: &str = "CC";
const BLIND_CARBON_COPY: &str = "BCC";

/// A message on its way. Built for each publish; borrows everything.
#[derive(Clone, Copy)]
pub struct RouteRequest<'a> {
    /// The exchange that it was published to; empty for the default one.
    pub exchange: &'a str,
    /// The routing key.
    pub routing_key: &'a [u8],
    /// Keys of the `CC` and `BCC` headers.
    pub extra_keys: &'a [&'a [u8]],
    /// The message's properties, for exchanges that look at them.
    pub message: &'a dyn MessageView,
    /// A random number, for exchanges that choose at random.
    pub seed: u64,
    /// Whether a client publishes: internal exchanges refuse it. Dead-lettering and the firehose
    /// may.
    pub from_publisher: bool,
    /// Whether a queue lives on this node; `None` when all do.
    pub is_local: Option<&'a dyn Fn(QueueId) -> bool>,
}

impl<'a> RouteRequest<'a> {
    /// A client's publish without extra keys.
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

/// The extra routing keys in the `CC` and `BCC` headers. Elements that are no strings are skipped.
///
/// # Errors
/// `InvalidCarbonCopy` when one of the headers is no array.
// rabbitmq docs: sender-selected distribution
pub fn carbon_copy_keys(headers: &Table) -> Result<SmallVec<[&[u8]; 4]>> {
    let mut keys = keys_in(headers, CARBON_COPY)?;
    keys.extend(keys_in(headers, BLIND_CARBON_COPY)?);
    Ok(keys)
}

/// Whether there is a `CC` or `BCC` header; the others are not decoded.
pub fn has_carbon_copies(properties: Properties<'_>) -> bool {
    let has = |name| properties.header(name).is_some();
    properties.has_headers() && (has(CARBON_COPY) || has(BLIND_CARBON_COPY))
}

/// The keys of the `BCC` header alone, which nobody but the router may see.
///
/// # Errors
/// `InvalidCarbonCopy` when the header is no array.
pub fn bcc_keys(headers: &Table) -> Result<SmallVec<[&[u8]; 4]>> {
    keys_in(headers, BLIND_CARBON_COPY)
}

fn keys_in<'a>(headers: &'a Table, name: &str) -> Result<SmallVec<[&'a [u8]; 4]>> {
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
