//! A borrowed view of a message, as it is handed to a connection.

use bytes::Bytes;

use super::routing_key::RoutingKey;

/// A message as it leaves: slices of the record it lives in.
#[derive(Clone, Copy, Debug)]
pub struct MessageView<'a> {
    /// Exchange of the original publish.
    pub exchange: &'a str,
    /// Routing key of the original publish.
    pub routing_key: RoutingKey<'a>,
    /// Raw property block: flag words and fields, as they came in.
    pub properties: &'a [u8],
    /// The body.
    pub body: &'a [u8],
    /// What `body` lies in, so that large bodies can be referenced instead of copied.
    pub owner: &'a Bytes,
}
