//! The library's errors.

use std::fmt;
use std::time::Duration;

/// Any error of a handler or a handler factory.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why an operation failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is unknown or invalid. Nothing was changed.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// A listener or a publisher pool could not start.
    #[error("failed to start {what}: {cause}")]
    Start {
        /// The listener or the pool.
        what: String,
        /// The error of the broker, the network or the handler factory.
        cause: String,
    },
    /// No channel became available. Nothing was published.
    #[error("{0}")]
    PoolExhausted(Box<PoolExhausted>),
    /// The broker refused a message.
    #[error("the broker refused the message for {target}; check whether its queue is full")]
    Nacked {
        /// The exchange and routing key.
        target: String,
    },
    /// A mandatory message reached no queue.
    #[error("the message for {target} reached no queue; declare the queue or bind it")]
    Unroutable {
        /// The exchange and routing key.
        target: String,
    },
    /// The broker did not confirm a message. It may or may not have stored it.
    #[error("the message for {target} was not confirmed and may or may not be stored: {cause}")]
    Unconfirmed {
        /// The exchange and routing key.
        target: String,
        /// The timeout, or why the channel closed.
        cause: String,
    },
    /// An exchange name or a routing key is too long for AMQP.
    #[error("the {what} has {bytes} bytes, and the limit is 255")]
    NameTooLong {
        /// Which name.
        what: &'static str,
        /// Its length.
        bytes: usize,
    },
    /// A handler tried to reply to a message that names no destination.
    #[error("cannot reply: the message has no reply-to property")]
    NoReplyTo,
    /// The listener or the pool has stopped.
    #[error("{0} has been shut down")]
    Closed(String),
}

/// The state of a publisher pool at the moment when it could not provide a channel.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PoolExhausted {
    /// The name of the pool.
    pub pool: String,
    /// Channels in use.
    pub in_use: usize,
    /// The pool's `channels.max`.
    pub max: usize,
    /// Channels that only listeners of high priority may take.
    pub reserved: usize,
    /// Other callers that were waiting.
    pub waiters: usize,
    /// Who has held a channel for longest, and for how long.
    pub oldest_holder: Option<(String, Duration)>,
    /// How long this caller waited. Zero if it was refused because of `max_waiters`.
    pub waited: Duration,
    /// Why the last attempt to open a channel failed, if none has succeeded since.
    pub open_error: Option<String>,
}

impl fmt::Display for PoolExhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "publisher pool '{}' had no free channel after {:.1?}: {} of {} in use",
            self.pool, self.waited, self.in_use, self.max
        )?;
        if self.reserved > 0 {
            write!(f, ", {} reserved for high priority", self.reserved)?;
        }
        write!(f, ", {} waiting", self.waiters)?;
        if let Some((holder, held)) = &self.oldest_holder {
            write!(f, ", held longest by '{holder}' for {held:.1?}")?;
        }
        match &self.open_error {
            Some(error) => write!(f, "; failed to open a channel: {error}"),
            None if self.waited.is_zero() => write!(f, "; raise channels.max or max_waiters"),
            None => write!(f, "; raise channels.max or acquire_timeout"),
        }
    }
}
