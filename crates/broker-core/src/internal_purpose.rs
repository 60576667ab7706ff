//! Recognises what federation links have declared.

use amqp::{Table, Value};

/// The argument that marks what links declare on their upstreams.
pub const INTERNAL_PURPOSE: &str = "x-internal-purpose";

/// Its value for the queues and exchanges of federation.
pub const FEDERATION_PURPOSE: &str = "federation";

/// Returns whether a queue with these arguments is the buffer of a federated exchange.
pub(crate) fn is_buffer(arguments: &Table) -> bool {
    let purpose = arguments.get(INTERNAL_PURPOSE);
    purpose.and_then(Value::as_str) == Some(FEDERATION_PURPOSE)
}
