//! A message to publish.

use std::fmt;

use lapin::BasicProperties;
use lapin::types::ShortString;

use crate::error::Error;

const PERSISTENT: u8 = 2;

/// A message to publish. It is persistent unless its properties set another delivery mode.
///
/// ```
/// use sluicemq_listener::{Publication, lapin::BasicProperties};
///
/// let json = BasicProperties::default().with_content_type("application/json".into());
/// let event = Publication::to_exchange("events", "order.paid", "{}").properties(json);
/// let must_arrive = event.mandatory(true);
/// ```
#[derive(Clone, Debug)]
pub struct Publication {
    exchange: String,
    routing_key: String,
    pub(super) body: Vec<u8>,
    pub(super) properties: BasicProperties,
    pub(super) mandatory: bool,
}

impl Publication {
    /// Returns a message for a queue. It is an error if the queue does not exist.
    pub fn to_queue(queue: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self::to_exchange("", queue, body).mandatory(true)
    }

    /// Returns a message for an exchange. It is no error if no queue is bound.
    pub fn to_exchange(
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        body: impl Into<Vec<u8>>,
    ) -> Self {
        Self {
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            body: body.into(),
            properties: BasicProperties::default().with_delivery_mode(PERSISTENT),
            mandatory: false,
        }
    }

    /// Sets the properties.
    #[must_use]
    pub fn properties(mut self, properties: BasicProperties) -> Self {
        let mode = properties.delivery_mode().unwrap_or(PERSISTENT);
        self.properties = properties.with_delivery_mode(mode);
        self
    }

    /// Sets whether a message that reaches no queue is an [`Error::Unroutable`].
    #[must_use]
    pub fn mandatory(mut self, mandatory: bool) -> Self {
        self.mandatory = mandatory;
        self
    }

    pub(super) fn target(&self) -> Result<Target, Error> {
        let short = |what, name: &str| {
            let bytes = name.len();
            ShortString::try_new(name).map_err(|_| Error::NameTooLong { what, bytes })
        };
        Ok(Target {
            exchange: short("exchange name", &self.exchange)?,
            routing_key: short("routing key", &self.routing_key)?,
        })
    }
}

/// Where a message is published.
pub(super) struct Target {
    pub(super) exchange: ShortString,
    pub(super) routing_key: ShortString,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.exchange.as_str(), self.routing_key.as_str()) {
            ("", queue) => write!(f, "queue {queue:?}"),
            (exchange, key) => write!(f, "exchange {exchange:?} with routing key {key:?}"),
        }
    }
}
