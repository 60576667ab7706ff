//! Keeps the headers `CC` and `BCC` from routing a message that a link publishes to one queue.

use amqp::{Properties, Table};

const CARBON_COPY: &str = "CC";
const BLIND_CARBON_COPY: &str = "BCC";

/// Returns whether a message names further routing keys.
pub(crate) fn has_copy_keys(properties: &Properties<'_>) -> bool {
    [CARBON_COPY, BLIND_CARBON_COPY]
        .into_iter()
        .any(|name| properties.header(name).is_some())
}

/// Renames `CC` and removes `BCC`. The default exchange would route a copy to each queue that they
/// name.
// rabbitmq: its federated queues use this name
pub(crate) fn disable_copy_keys(headers: &mut Table) {
    if let Some(copies) = headers.remove(CARBON_COPY) {
        headers.insert("x-original-cc", copies);
    }
    headers.remove(BLIND_CARBON_COPY);
}
