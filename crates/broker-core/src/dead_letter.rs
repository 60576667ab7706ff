//! Dead-lettering: the reasons for it, and the history that a dead letter carries in its headers.
//!
//! As in RabbitMQ's `x-death` header, a *death* is one dead-lettering of a message.
//! [`record_death`] updates the headers, and [`is_cycle`] detects dead-letter cycles.
//! [`DeadLetterRules::way`] decides where a dead letter goes, and how long it is kept.

mod attempts;
mod backlog;
mod default_queue;
mod history;
pub mod inherited;
mod sources;
mod way;

use serde::{Deserialize, Serialize};

pub use attempts::{ATTEMPTS_KEPT_MAX, Attempt, AttemptOutcome, DeliveryHistory, REASON_BYTES_MAX};
pub use backlog::{DeadLetterBacklog, DeadLetterBlock};
pub use default_queue::{DEFAULT_DEAD_LETTER_QUEUE, DefaultQueueLimits, DefaultQueueSpace};
pub use history::{Death, history_bytes, is_cycle, mark_giving_way, record_death};
pub use sources::{Source, SourceIndex};
pub use way::{DeadLetterCause, DeadLetterRules, DeadLetterWay};

/// Why a message was dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeathReason {
    /// A consumer rejected it without requeue.
    Rejected,
    /// Its TTL expired.
    Expired,
    /// It was dropped or refused because of a length limit.
    MaxLength,
    /// It exceeded the delivery limit.
    DeliveryLimit,
}

impl DeathReason {
    /// Returns the name used in the `x-death`, `x-first-death-reason` and `x-last-death-reason`
    /// headers.
    pub fn name(self) -> &'static str {
        match self {
            DeathReason::Rejected => "rejected",
            DeathReason::Expired => "expired",
            DeathReason::MaxLength => "maxlen",
            DeathReason::DeliveryLimit => "delivery_limit",
        }
    }
}

/// The reason in the `x-death` header of a message that a member had stored, and that its replica group has
/// gone on without.
pub const ROLLED_BACK: &str = "rolled_back";

/// Why the broker gave up on bringing a message into its queue. Such a message has no source queue,
/// and goes directly to the default dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GiveUpReason {
    /// Its publisher was blocked until the hold timeout.
    HoldTimeout,
    /// It was still waiting when its publisher's node stopped.
    NodeStopped,
    /// The node of its queue stayed away, or its queue did not report that it has stored it.
    QueueUnreachable,
    /// Its queue was deleted.
    QueueDeleted,
}

impl GiveUpReason {
    /// Returns the name used in the `x-death` header.
    pub fn name(self) -> &'static str {
        match self {
            GiveUpReason::HoldTimeout => "hold_timeout",
            GiveUpReason::NodeStopped => "node_stopped",
            GiveUpReason::QueueUnreachable => "queue_unreachable",
            GiveUpReason::QueueDeleted => "queue_deleted",
        }
    }
}
