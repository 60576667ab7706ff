//! Removes the `BCC` header from messages that leave the broker.

use amqp::{Properties, PropertiesBuilder};

/// The header with the keys that no consumer may see.
pub(crate) const BLIND_COPIES: &str = "BCC";

/// The property block without blind copies, which are nobody's business but the publisher's.
pub(crate) fn without_blind_copies(properties: Properties<'_>) -> Option<Vec<u8>> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.remove(BLIND_COPIES);
    });
    Some(edited.ok()?.build())
}
