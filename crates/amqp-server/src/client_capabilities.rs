//! The capabilities of a client, read once from the client properties in `connection.start-ok`.
//!
//! This covers the capabilities that change what the server sends, and the quirks of the few client
//! libraries that need special handling.

use amqp::Table;

/// The capabilities, quirks and names of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientCapabilities {
    /// Whether the client understands a `connection.close` that refuses its login.
    pub(crate) authentication_failure_close: bool,
    /// Whether the client accepts `connection.blocked` and `connection.unblocked`. Other clients
    /// fail on them.
    pub(crate) connection_blocked: bool,
    /// Whether the client replies to `channel.flow` with `channel.flow` instead of `flow-ok`.
    pub(crate) echoes_flow: bool,
    /// Whether the client acts for somebody who is not on its machine, as a policymaker's link does.
    pub(crate) is_never_local: bool,
    /// The client's `product` property, for the log.
    pub(crate) product: Option<Box<str>>,
    /// The client's `connection_name` property, for the log.
    pub(crate) name: Option<Box<str>>,
}

impl ClientCapabilities {
    /// Reads the client properties. A capability counts only if its value is the boolean `true`.
    pub(crate) fn of(client_properties: &Table) -> Self {
        let capabilities = client_properties
            .get("capabilities")
            .and_then(|v| v.as_table());
        let can = |name: &str| {
            capabilities
                .and_then(|table| table.get(name))
                .and_then(|v| v.as_bool())
                == Some(true)
        };
        let text = |key: &str| -> Option<Box<str>> {
            client_properties
                .get(key)
                .and_then(|v| v.as_str())
                .map(Into::into)
        };
        let product = text("product");
        // php-amqplib replies with the wrong method. Its echo is not a flow request of its own.
        let echoes_flow = product.as_deref() == Some("AMQPLib")
            && text("platform").is_some_and(|platform| platform.starts_with("PHP"));
        Self {
            authentication_failure_close: can("authentication_failure_close"),
            connection_blocked: can("connection.blocked"),
            echoes_flow,
            is_never_local: can("sluicemq_never_local"),
            product,
            name: text("connection_name"),
        }
    }
}

#[cfg(test)]
mod tests {
    use amqp::Value;

    use super::*;

    fn properties(capability: Value) -> Table {
        let mut capabilities = Table::new();
        capabilities.push("connection.blocked", capability);
        let mut table = Table::new();
        table.push("product", Value::from("AMQPLib"));
        table.push("platform", Value::from("PHP"));
        table.push("capabilities", Value::Table(capabilities));
        table
    }

    #[test]
    fn a_capability_must_be_boolean_true() {
        assert!(ClientCapabilities::of(&properties(Value::Bool(true))).connection_blocked);
        assert!(!ClientCapabilities::of(&properties(Value::Bool(false))).connection_blocked);
        assert!(!ClientCapabilities::of(&properties(Value::I32(1))).connection_blocked);
        assert!(!ClientCapabilities::of(&Table::new()).connection_blocked);
    }

    #[test]
    fn php_amqplib_is_recognized_as_echoing_channel_flow() {
        assert!(ClientCapabilities::of(&properties(Value::Bool(true))).echoes_flow);
        assert!(!ClientCapabilities::of(&Table::new()).echoes_flow);
    }
}
