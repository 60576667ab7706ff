//! Removes the `BCC` header from messages that leave the broker.

use amqp::{Properties, PropertiesBuilder};

/// The header with the routing keys that consumers must not see.
pub(crate) const BCC_HEADER: &str = "BCC";

/// Returns the property block without the `BCC` header, which is private to the publisher.
pub(crate) fn without_bcc(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.remove(BCC_HEADER);
    });
    Some(edited.ok()?.build())
}
