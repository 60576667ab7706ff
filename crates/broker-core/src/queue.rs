//! The queue state machine. It decides which consumer gets which message next, and when a message
//! is refused, dropped, requeued, dead-lettered or timed out.
//!
//! One [`QueueMachine`] serves classic and quorum queues, whether they are transient, durable or
//! replicated. They differ in their settings and in the *driver*, the code that calls the machine.
//! The machine does no I/O: each call appends [`Effect`]s, and the driver executes them in order.
//! It must not know message bytes, delivery tags, exchanges, clocks, journals or threads.
//!
//! # Terms
//!
//! - An *entry* is a message in a queue. It has an [`EntryId`] and a [`ContentHandle`], which tells
//!   the driver where the bytes are.
//! - A *live* message is one that is still in the queue. It is *ready* (waiting for a consumer),
//!   *unacked* (delivered and not yet settled), *delayed* (requeued, but not deliverable until a
//!   retry time), *scheduled* (not deliverable until the time that its publisher gave) or a *pending
//!   dead letter* (kept until its dead-letter targets have confirmed).
//! - To *settle* a delivery is to ack, discard or requeue it. A *return* is a requeue for any
//!   [`ReturnCause`]; it has nothing to do with `basic.return`.
//! - The *acquired count* of a message counts all its returns. The *delivery count* counts those
//!   that go towards the delivery limit.
//! - A *level* is a message's priority after the queue has applied its default and maximum.
//!
//! # Entry points
//!
//! [`QueueMachine::enqueue`] adds a message, [`QueueMachine::dispatch`] and [`QueueMachine::get`]
//! deliver, and [`QueueMachine::settle`] ends deliveries. [`QueueMachine::add_consumer`],
//! [`QueueMachine::remove_consumer`] and [`QueueMachine::detach`] manage consumers. The driver
//! calls [`QueueMachine::on_deadline`] at the time that [`QueueMachine::next_deadline`] returns.
//! Recovery and followers use [`QueueMachine::restore`] and related methods, which apply no rules.
//! The module `work` describes scheduled messages, deduplication, groups and delivery rates, and
//! `failures` what a quorum queue does when deliveries fail.

mod absent;
mod arrival_rules;
mod batch_delivery;
mod consumer;
mod controls;
mod counts;
mod dead_letters;
mod deadline;
mod delayed;
mod delivery_history;
mod dispatch;
mod due;
mod effect;
mod enqueue;
mod entry;
mod expiry_heap;
mod failures;
mod handle;
mod hold_back;
mod limits;
mod lost_deliveries;
mod machine;
mod message;
mod ready;
mod recovery;
mod removal;
mod requeue;
mod requeued;
mod rules;
mod settle;
mod source_limit;
mod table;
mod unacked;
mod unread_dead_letters;
mod work;

#[cfg(test)]
mod tests;

pub use absent::ABSENT;
pub use arrival_rules::ArrivalRules;
pub use consumer::{Consumer, ConsumerState, ConsumerView, Pause};
pub use counts::QueueCounts;
pub use delivery_history::HISTORIES_KEPT_MAX;
pub use dispatch::{DispatchBudget, DispatchEnd, Offer};
pub use due::OldestDue;
pub use effect::{
    CancelCause, Delivery, Effect, Effects, EnqueueRefusal, FetchedMessage, QueueError, TimedOut,
    TimeoutAction,
};
pub use entry::{
    ChannelId, ConsumerId, EnqueueRun, Entry, EntryId, EntryState, EntryView, Expiry, Sender,
};
pub use failures::{FailureReport, MessageFailure};
pub use handle::{ContentHandle, PackedHandle};
pub use machine::QueueMachine;
pub use removal::{MessageBalance, RemovalCounts, RemovalReason};
pub use source_limit::SourceLimit;
pub use work::notes::WorkNote;
pub use work::records::{KeyDecisions, UndecidedKey, WorkRecord};
pub use work::view::{GroupCounts, WorkCounts};

pub use crate::dead_letter::{
    ATTEMPTS_KEPT_MAX, Attempt, AttemptOutcome, DeliveryHistory, REASON_BYTES_MAX,
};
pub use crate::settlement::{DiscardCause, Requeue, ReturnCause, Settlement};

/// The highest priority level of a quorum queue. Levels are 0 to 31, and higher priorities count as
/// 31.
// rabbitmq: queues, priorities
pub const QUORUM_PRIORITY_MAX: u8 = 31;

/// The priority level of a message without a `priority` property in a quorum queue.
// rabbitmq: queues, priorities
pub const QUORUM_PRIORITY_DEFAULT: u8 = 4;

/// The prefetch that a quorum queue applies to a consumer that sets none.
// rabbitmq: basic.qos, quorum queues
pub const QUORUM_UNLIMITED_PREFETCH: u32 = 2000;

/// Maximum number of consumers of one queue. Cancelled consumers and `basic.get` channels count too
/// while they have unacked deliveries.
pub const CONSUMERS_PER_QUEUE_MAX: usize = 1 << 20;

/// Maximum number of a queue's dead letters that are published and awaiting confirms at one time.
// rabbitmq: dead_letter_worker_consumer_prefetch
pub const DEAD_LETTERS_IN_FLIGHT_MAX: usize = 32;

/// Like [`DEAD_LETTERS_IN_FLIGHT_MAX`], for a queue that keeps its at-most-once dead letters only
/// until it knows whether they need the default dead-letter queue.
pub const AT_MOST_ONCE_IN_FLIGHT_MAX: usize = 1024;

/// Delay before retrying a dead letter that its targets did not accept, in milliseconds.
// rabbitmq: dead_letter_worker_publisher_confirm_timeout
pub const DEAD_LETTER_RETRY_MS: u64 = 180_000;

/// Maximum number of messages that one call expires, times out or drops, so that the queue's lock
/// is held only briefly. While work remains, [`QueueMachine::next_deadline`] returns a time in the
/// past.
pub const WORK_PER_CALL_MAX: u32 = 4096;
