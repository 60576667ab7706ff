//! A borrowed view of a message, as it is passed to a connection.

use bytes::Bytes;

use super::routing_key::RoutingKey;
use crate::base::cpu_cache;

/// Beyond this, the processor's own prefetcher follows a copy.
const PREFETCHED_BODY_BYTES: usize = 2 << 10;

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

impl MessageView<'_> {
    /// Starts to load the body into the processor's cache, because it will soon be copied.
    #[inline(always)]
    pub fn prefetch_body(&self) {
        cpu_cache::prefetch(self.body, PREFETCHED_BODY_BYTES);
    }
}
