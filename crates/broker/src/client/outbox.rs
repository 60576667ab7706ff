//! The interface through which the broker sends to a connection.
//!
//! The broker decides what is sent and in which order. The implementation of [`Outbox`] encodes it,
//! so this crate knows neither frames nor sockets.
//!
//! A *turn* is one unit of a thread's work, such as processing one socket read. Within [`turn`],
//! outboxes are not flushed after each push, but once at the end.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::format::message_view::MessageView;

/// The most outboxes that a thread flushes itself at the end of a turn. With more, it wakes their
/// writer tasks, which run in parallel.
const INLINE_FLUSH_MAX: usize = 4;

/// The same for small outboxes with few workers, where writer tasks have no idle core to run on, and
/// waking them only adds work.
const SMALL_INLINE_FLUSH_MAX: usize = 64;

/// Whether the process has more than a few workers.
static HAS_MANY_WORKERS: AtomicBool = AtomicBool::new(false);

/// Tells all brokers of the process how many workers run the writer tasks. With more than four, a
/// thread that has filled several outboxes leaves them to those tasks.
pub fn set_worker_count(workers: usize) {
    HAS_MANY_WORKERS.store(workers > 4, Ordering::Relaxed);
}

/// The pending bytes in an outbox above which no more deliveries are dispatched to its connection.
pub const OUTBOX_HIGH_WATER: usize = 1 << 20;

/// One method that the broker sends on a channel.
#[derive(Clone, Copy, Debug)]
pub enum Outgoing<'a> {
    /// A delivery to a consumer.
    Deliver {
        /// The consumer's tag.
        consumer_tag: &'a str,
        /// The delivery's number on its channel.
        delivery_tag: u64,
        /// Whether the message may have been delivered before.
        redelivered: bool,
        /// The message.
        message: MessageView<'a>,
    },
    /// Confirms the publish `delivery_tag`, or all up to it.
    Ack {
        /// The publish's sequence number.
        delivery_tag: u64,
        /// Whether this covers all outstanding publishes up to that number.
        multiple: bool,
    },
    /// Rejects the publish `delivery_tag`, or all up to it.
    Nack {
        /// The publish's sequence number.
        delivery_tag: u64,
        /// Whether this covers all outstanding publishes up to that number.
        multiple: bool,
    },
    /// Returns a mandatory publish that was routed to no queue.
    Return {
        /// The message as published.
        message: MessageView<'a>,
    },
    /// Returns a mandatory publish whose queue is full and that could not be parked.
    ReturnFull {
        /// The message as published.
        message: MessageView<'a>,
        /// The queue's name.
        queue: &'a str,
    },
    /// Completes a `tx.commit` that had to wait for a queue.
    CommitOk,
    /// Notifies the client that the broker has cancelled a consumer.
    CancelConsumer {
        /// The consumer's tag.
        consumer_tag: &'a str,
    },
}

/// The write counters of a connection since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutboxStats {
    /// The bytes written.
    pub bytes: u64,
    /// The number of writes.
    pub writes: u64,
    /// The bytes that wait to be written.
    pub pending_bytes: u64,
}

/// A connection's write side.
pub trait Outbox: Send + Sync {
    /// Appends `out` in order, without blocking. Returns the bytes that then wait to be written, or
    /// more than [`OUTBOX_HIGH_WATER`] while the socket is full.
    fn push(&self, channel: u16, out: &[Outgoing<'_>]) -> usize;

    /// Returns the same as an empty push.
    fn waiting_bytes(&self) -> usize {
        self.push(0, &[])
    }

    /// Returns the bytes that are in memory for this outbox. Unless that is 0, the owner must call
    /// [`Session::on_outbox_drained`](crate::Session::on_outbox_drained) once it has freed some. An
    /// outbox that returns 0 is not charged to the in-flight budget.
    fn held_bytes(&self) -> usize {
        0
    }

    /// Discards the waiting bytes and ends the connection without a close frame, for this reason.
    fn disconnect(&self, _why: &str) {}

    /// Returns the write counters. They are zero if the implementation keeps none.
    fn sent(&self) -> OutboxStats {
        OutboxStats::default()
    }
}

/// An outbox that the calling thread can flush without waking its writer task.
pub trait InlineFlush: Send + Sync {
    /// Writes as much as possible without blocking, and leaves the rest to the writer task.
    fn flush_now(&self);

    /// Returns whether so much is pending that writing it takes a while.
    fn is_large(&self) -> bool;

    /// Leaves all pending bytes to the writer task.
    fn wake_writer(&self);
}

type PendingFlushes = Vec<Arc<dyn InlineFlush>>;

thread_local! {
    /// The outboxes that this thread has filled in its current turn. `None` between turns.
    static PENDING_FLUSHES: RefCell<Option<PendingFlushes>> = const { RefCell::new(None) };
}

/// Ends the turn when dropped, even if the work panics.
struct TurnGuard;

impl Drop for TurnGuard {
    fn drop(&mut self) {
        let mut filled = PENDING_FLUSHES.take().unwrap_or_default();
        let small_max = if HAS_MANY_WORKERS.load(Ordering::Relaxed) {
            INLINE_FLUSH_MAX
        } else {
            SMALL_INLINE_FLUSH_MAX
        };
        if filled.len() > small_max {
            return filled.iter().for_each(|outbox| outbox.wake_writer());
        }
        // Flush the small outboxes first, so that a confirm unblocks its publisher while deliveries
        // are still being written.
        let slight = filled.extract_if(.., |outbox| !outbox.is_large());
        slight.for_each(|outbox| outbox.flush_now());
        match filled.len() {
            ..=INLINE_FLUSH_MAX => filled.iter().for_each(|outbox| outbox.flush_now()),
            _ => filled.iter().for_each(|outbox| outbox.wake_writer()),
        }
    }
}

/// Runs `work` as a turn, and then flushes each outbox that it filled once. A small reply thus
/// needs no other thread to wake up. The caller must not hold a lock.
pub fn turn(work: impl FnOnce()) {
    let is_outermost = PENDING_FLUSHES.with_borrow_mut(|filled| {
        let is_outermost = filled.is_none();
        filled.get_or_insert_default();
        is_outermost
    });
    // Create the guard only in the outermost call, because dropping one ends the turn.
    let _turn = if is_outermost { Some(TurnGuard) } else { None };
    work();
}

/// Called when an empty outbox receives data. Returns true if its flush is deferred to the end of
/// the current turn.
pub fn defer_flush(outbox: impl FnOnce() -> Option<Arc<dyn InlineFlush>>) -> bool {
    PENDING_FLUSHES.with_borrow_mut(|filled| match filled {
        Some(filled) => outbox().map(|outbox| filled.push(outbox)).is_some(),
        None => false,
    })
}
