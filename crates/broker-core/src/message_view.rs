//! Read access to the message properties that exchanges and dead-lettering inspect.

use std::cell::OnceCell;

use amqp::{Properties, Table};

/// What bindings can look at beside the key.
pub trait MessageView {
    /// The headers, decoded on first use; `None` when the message has none.
    fn headers(&self) -> Option<&Table>;
    /// The `message_id` property.
    fn message_id(&self) -> Option<&[u8]>;
    /// The `correlation_id` property.
    fn correlation_id(&self) -> Option<&[u8]>;
    /// The `timestamp` property, in seconds.
    fn timestamp(&self) -> Option<u64>;
}

/// A property block whose headers are decoded when somebody asks, once.
pub struct LazyMessage<'a> {
    properties: Properties<'a>,
    headers: OnceCell<Option<Table>>,
}

impl<'a> LazyMessage<'a> {
    /// Looks at a block that has been validated.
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

/// A message that is nothing but headers.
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
