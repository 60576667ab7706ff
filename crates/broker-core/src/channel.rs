//! The state of a channel: its unacked deliveries ([`Unacked`]), unconfirmed publishes
//! ([`Confirms`]), open transaction ([`Transaction`]) and mode ([`ChannelMode`]).
//!
//! These types are pure state with rules. They refer to a queue only by an opaque key, and must not
//! know exchanges, frames or the client's identity.

mod confirms;
mod delivery_times;
mod mode;
mod transaction;
mod unacked;

#[cfg(test)]
mod confirms_tests;
#[cfg(test)]
mod unacked_tests;

pub use confirms::{Confirm, ConfirmRun, Confirms, PublishOutcome};
pub use delivery_times::DeliveryTimes;
pub use mode::{ChannelMode, Prefetch};
pub use transaction::{Transaction, TransactionParts};
pub use unacked::{DeliveryTag, SettledTags, Unacked, Unsettled};

/// Maximum number of publishes and settled deliveries in one transaction.
pub const TRANSACTION_ITEMS_MAX: usize = 1 << 20;
