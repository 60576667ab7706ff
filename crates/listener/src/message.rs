//! What a handler receives and returns.

use std::str::Utf8Error;
use std::time::Duration;

use lapin::BasicProperties;
use lapin::types::AMQPValue;

use crate::error::BoxError;

/// A delivered message.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// The body.
    pub body: Vec<u8>,
    /// The properties, including the headers.
    pub properties: BasicProperties,
    /// The exchange to which it was published.
    pub exchange: String,
    /// The routing key with which it was published.
    pub routing_key: String,
    /// Whether it may have been handled before.
    pub redelivered: bool,
}

impl Message {
    /// Returns the body as text.
    ///
    /// # Errors
    /// The body is not UTF-8.
    pub fn text(&self) -> Result<&str, Utf8Error> {
        std::str::from_utf8(&self.body)
    }

    /// Returns a header.
    pub fn header(&self, name: &str) -> Option<&AMQPValue> {
        self.properties.headers().as_ref()?.inner().get(name)
    }

    /// See [`Context::attempt`](crate::Context::attempt).
    pub(crate) fn attempt(&self) -> u64 {
        // A first delivery can carry the counts of an earlier queue.
        if !self.redelivered {
            return 1;
        }
        let count = |name| match *self.header(name)? {
            AMQPValue::LongLongInt(count) => u64::try_from(count).ok(),
            AMQPValue::LongInt(count) => u64::try_from(count).ok(),
            _ => None,
        };
        let earlier = count("x-acquired-count").max(count("x-delivery-count"));
        earlier.unwrap_or(1).max(1) + 1
    }
}

/// What a handler returns. An error is turned into an outcome by the listener's `on_error`.
pub type HandlerResult = Result<Outcome, BoxError>;

/// What becomes of a message.
///
/// A reason is logged. SluiceMQ also puts it into the header `x-death-application-reason` if the
/// message is dead-lettered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has been handled.
    Ack,
    /// The attempt failed, and the message is to be delivered again (`basic.reject`). The queue's
    /// delivery limit and delayed retry apply.
    Retry {
        /// How long the listener holds the message first. It occupies prefetch in that time, but no
        /// handler. Default: the listener's `retry_delay`.
        after: Option<Duration>,
        /// Why the attempt failed.
        reason: String,
    },
    /// It can never be handled. It is dead-lettered, or lost if the queue has no dead-letter
    /// exchange.
    Dead {
        /// Why it cannot be handled.
        reason: String,
    },
    /// It goes back to the queue at once, for any consumer (`basic.nack`).
    Requeue,
    /// It is discarded without being dead-lettered.
    Drop,
}

impl Outcome {
    /// Returns a retry after the listener's `retry_delay`.
    pub fn retry(reason: impl Into<String>) -> Self {
        Self::Retry {
            after: None,
            reason: reason.into(),
        }
    }

    /// Returns a retry after this delay.
    pub fn retry_after(delay: Duration, reason: impl Into<String>) -> Self {
        Self::Retry {
            after: Some(delay),
            reason: reason.into(),
        }
    }

    /// Returns [`Outcome::Dead`].
    pub fn dead(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::Dead { reason }
    }
}

#[cfg(test)]
mod tests {
    use lapin::types::FieldTable;

    use super::*;

    fn attempt(redelivered: bool, counts: &[(&str, i64)]) -> u64 {
        let mut headers = FieldTable::default();
        for &(name, count) in counts {
            headers.insert(name.into(), AMQPValue::LongLongInt(count));
        }
        let properties = BasicProperties::default().with_headers(headers);
        Message {
            properties,
            redelivered,
            ..Message::default()
        }
        .attempt()
    }

    #[test]
    fn the_attempt_comes_from_the_counts_of_the_queue_or_from_the_flag() {
        assert_eq!(attempt(false, &[("x-delivery-count", 7)]), 1);
        assert_eq!(attempt(true, &[]), 2);
        assert_eq!(attempt(true, &[("x-delivery-count", -1)]), 2);
        assert_eq!(
            attempt(true, &[("x-delivery-count", 2), ("x-acquired-count", 3)]),
            4
        );
    }
}
