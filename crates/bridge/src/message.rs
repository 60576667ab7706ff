//! A message on its way through a link.

use std::sync::Arc;

use broker::{PublishProgress, RefusedTargets};

/// The memory that a message takes besides its properties and its body.
const OVERHEAD_BYTES: usize = 160;

/// A message as the source delivered it. A link changes it into what it publishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The exchange.
    pub exchange: Arc<str>,
    /// The routing key.
    pub routing_key: Arc<[u8]>,
    /// The encoded properties, which are valid: use `amqp::Properties::trusted`.
    pub properties: Vec<u8>,
    /// The body.
    pub body: Vec<u8>,
    /// Whether the source has delivered it before.
    pub redelivered: bool,
    /// The queues of a local destination that have it already.
    pub progress: PublishProgress,
}

impl Message {
    /// Returns the memory that it takes.
    pub(crate) fn size(&self) -> usize {
        OVERHEAD_BYTES + self.properties.len() + self.body.len()
    }
}

/// What a link does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Publish it to the destination.
    Forward,
    /// Acknowledge it without publishing it.
    Drop,
}

/// A message with its delivery tag at the source.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) tag: u64,
    pub(crate) message: Message,
}

/// What the destination reports about publishes.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// An ack or a nack of the publish with this sequence number, or of all up to it.
    Confirm {
        sequence: u64,
        multiple: bool,
        is_ack: bool,
    },
    /// A nack from this broker, which names the queues that have refused the publish.
    Refused {
        sequence: u64,
        by: Box<RefusedTargets>,
    },
    /// A mandatory publish was not routed. Its confirm follows.
    Returned(Box<Message>),
}

/// The exchange and routing key of the previous message, which the next one usually shares.
#[derive(Debug, Default)]
pub(crate) struct NameCache {
    exchange: Arc<str>,
    routing_key: Arc<[u8]>,
}

impl NameCache {
    /// Returns a message with these names and without content.
    pub(crate) fn message(&mut self, exchange: &[u8], key: &[u8], redelivered: bool) -> Message {
        if self.exchange.as_bytes() != exchange {
            self.exchange = String::from_utf8_lossy(exchange).into();
        }
        if *self.routing_key != *key {
            self.routing_key = key.into();
        }
        Message {
            exchange: self.exchange.clone(),
            routing_key: self.routing_key.clone(),
            properties: Vec::new(),
            body: Vec::new(),
            redelivered,
            progress: PublishProgress::default(),
        }
    }
}
