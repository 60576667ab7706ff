//! The inputs of the work queue features: scheduled messages, deduplication, groups, and limits on
//! deliveries.
//!
//! [`WorkSettings`] says which of them a queue uses. [`WorkAttributes`] is what they need to know
//! about one message. The driver reads that from the message's properties, so the state machine in
//! `queue` sees times and hashes, but never bytes.

mod attributes;
mod key_share;
mod settings;

pub use attributes::{DELIVERY_TIME_HEADER, KeyHash, WorkAttributes, delivery_time};
pub use key_share::remembered_keys_max;
pub use settings::{
    DEDUPLICATION_HEADER_DEFAULT, DEDUPLICATION_MAX_KEYS_DEFAULT, DEDUPLICATION_WINDOW_MAX_MS,
    DeduplicationKeep, DeduplicationSettings, DeliveryRate, GroupSettings, KeySource,
    RATE_PERIOD_DEFAULT_MS, RATE_PERIOD_MAX_MS, WorkSettings,
};
