//! A *source*: a queue whose dead letters have no place until the faults are over.

use amqp::{Table, Value};

use super::{DELAY, EXCHANGE, LENGTH_LIMIT};

pub(crate) const SOURCES_MAX: u8 = 3;

/// Why the messages of a source die.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Cause {
    DeliveryLimit,
    Rejection,
    Ttl,
    /// With `drop-head`.
    LengthLimit,
}

/// Why the dead-letter exchange of a source does not take them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Obstacle {
    MissingExchange,
    NoBinding,
    /// It routes them to [`super::Queue::FullTarget`].
    FullTarget,
}

impl Obstacle {
    /// Returns the dead-letter exchange and the routing key.
    pub(crate) fn route(self) -> (&'static str, &'static str) {
        match self {
            Self::MissingExchange => ("missing", "any"),
            Self::NoBinding => (EXCHANGE, "not-yet-bound"),
            Self::FullTarget => (EXCHANGE, "full"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Source {
    /// Less than [`SOURCES_MAX`].
    pub(crate) number: u8,
    /// A classic queue has neither a delivery limit nor a strategy.
    pub(crate) is_classic: bool,
    pub(crate) cause: Cause,
    /// `None` if it has no dead-letter exchange, which needs [`Cause::DeliveryLimit`].
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) is_at_least_once: bool,
    /// Whether a client deletes it, and declares it again.
    pub(crate) is_deleted: bool,
}

impl Source {
    pub(super) fn name(self) -> &'static str {
        const NAMES: [&str; SOURCES_MAX as usize] = ["source-0", "source-1", "source-2"];
        NAMES[usize::from(self.number)]
    }

    /// Returns whether its dead letters must be kept, so that its publishers may have to wait for a place.
    pub(crate) fn may_block(self) -> bool {
        self.is_at_least_once || self.cause == Cause::DeliveryLimit
    }

    /// Adds the arguments besides its type and its delivery limit.
    pub(super) fn push_arguments(self, table: &mut Table) {
        if let Some((exchange, key)) = self.obstacle.map(Obstacle::route) {
            table.push("x-dead-letter-exchange", exchange);
            table.push("x-dead-letter-routing-key", key);
        }
        if self.is_at_least_once {
            table.push("x-dead-letter-strategy", "at-least-once");
        }
        match self.cause {
            Cause::Ttl => table.push("x-message-ttl", Value::I64(DELAY.as_millis() as i64)),
            Cause::LengthLimit => {
                table.push("x-max-length", Value::I64(LENGTH_LIMIT as i64));
                table.push("x-overflow", "drop-head");
            }
            Cause::DeliveryLimit | Cause::Rejection => {}
        }
    }
}
