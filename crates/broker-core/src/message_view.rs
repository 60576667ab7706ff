//! Read access to the message properties that exchanges and dead-lettering inspect.

use std::cell::OnceCell;

use amqp::{Properties, Table};

/// The message properties, other than the routing key, that routing can depend on.
pub trait MessageView {
    /// Returns the headers, decoded on first use, or `None` if the message has none.
    fn headers(&self) -> Option<&Table>;
    /// Returns the `message_id` property.
    fn message_id(&self) -> Option<&[u8]>;
    /// Returns the `correlation_id` property.
    fn correlation_id(&self) -> Option<&[u8]>;
    /// Returns the `timestamp` property, in seconds.
    fn timestamp(&self) -> Option<u64>;
}

/// A view of encoded properties that decodes the headers once, on first use.
pub struct LazyMessage<'a> {
    properties: Properties<'a>,
    headers: OnceCell<Option<Table>>,
}

impl<'a> LazyMessage<'a> {
    /// Wraps properties that have already been validated.
    pub fn new(properties: Properties<'a>) -> Self {
        Self {
            properties,
            headers: OnceCell::new(),
        }
    }
}

impl MessageView for LazyMessage<'_> {
    fn headers(&self) -> Option<&Table> {
        self.headers
            .get_or_init(|| self.properties.headers().ok().flatten())
            .as_ref()
    }

    fn message_id(&self) -> Option<&[u8]> {
        self.properties.message_id()
    }

    fn correlation_id(&self) -> Option<&[u8]> {
        self.properties.correlation_id()
    }

    fn timestamp(&self) -> Option<u64> {
        self.properties.timestamp()
    }
}

/// A message without properties.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoMessage;

impl MessageView for NoMessage {
    fn headers(&self) -> Option<&Table> {
        None
    }

    fn message_id(&self) -> Option<&[u8]> {
        None
    }

    fn correlation_id(&self) -> Option<&[u8]> {
        None
    }

    fn timestamp(&self) -> Option<u64> {
        None
    }
}

/// Treats a table as a message with these headers and no other properties.
impl MessageView for Table {
    fn headers(&self) -> Option<&Table> {
        Some(self)
    }

    fn message_id(&self) -> Option<&[u8]> {
        None
    }

    fn correlation_id(&self) -> Option<&[u8]> {
        None
    }

    fn timestamp(&self) -> Option<u64> {
        None
    }
}

#[cfg(test)]
mod tests {
    use amqp::{PropertiesBuilder, Value};

    use super::*;

    #[test]
    fn a_lazy_message_shows_its_properties() {
        let raw = PropertiesBuilder::new()
            .headers(&[("h", Value::I32(1))].into_iter().collect())
            .message_id("m")
            .correlation_id("c")
            .timestamp(7)
            .build();
        let message = LazyMessage::new(amqp::Properties::parse(&raw).unwrap());
        assert_eq!(message.headers().unwrap().get("h"), Some(&Value::I32(1)));
        assert_eq!(message.message_id(), Some(&b"m"[..]));
        assert_eq!(message.correlation_id(), Some(&b"c"[..]));
        assert_eq!(message.timestamp(), Some(7));
        assert_eq!(LazyMessage::new(amqp::Properties::empty()).headers(), None);
    }
}
