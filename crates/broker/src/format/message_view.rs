//! A borrowed view of a message, as it is passed to a connection.

use bytes::Bytes;

use super::routing_key::RoutingKey;

/// An outgoing message, as slices of the record that contains it.
#[derive(Clone, Copy, Debug)]
pub struct MessageView<'a> {
    /// Exchange of the original publish.
    pub exchange: &'a str,
    /// Routing key of the original publish.
    pub routing_key: RoutingKey<'a>,
    /// The encoded property flags and fields, as they were received.
    pub properties: &'a [u8],
    /// The body.
    pub body: &'a [u8],
    /// The buffer that contains `body`, so that large bodies can be referenced instead of copied.
    pub owner: &'a Bytes,
}
