//! Removes the `BCC` header from messages that leave the broker.

use amqp::{Properties, PropertiesBuilder};

/// The header with the routing keys that consumers must not see.
pub(crate) const BLIND_COPIES: &str = "BCC";

/// Returns the property block without the `BCC` header, which is private to the publisher.
pub(crate) fn without_blind_copies(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.remove(BLIND_COPIES);
    });
    Some(edited.ok()?.build())
}
