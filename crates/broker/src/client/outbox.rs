//! The way out of the broker towards one connection.
//!
//! The broker decides what leaves and in which order; whoever implements [`Outbox`] turns it into
//! bytes. Nothing here knows frames or sockets.

use std::cell::RefCell;
use std::sync::Arc;

use crate::format::message_view::MessageView;

/// Outboxes that a thread writes itself at the end of a turn. With more, their writers are woken: they work
/// side by side.
const WRITTEN_HERE_MAX: usize = 4;

/// Bytes waiting in an outbox above which no more deliveries are dispatched to its connection.
pub const OUTBOX_MARK: usize = 1 << 20;

/// One thing that leaves on a channel.
#[derive(Clone, Copy, Debug)]
pub enum Outgoing<'a> {
    /// A delivery to a consumer.
    Deliver {
        /// The consumer's tag.
        consumer_tag: &'a str,
        /// Number of the delivery on its channel.
        delivery_tag: u64,
        /// Whether it was handed out before.
        redelivered: bool,
        /// The message.
        message: MessageView<'a>,
    },
    /// Publishes up to or at `delivery_tag` are safe.
    Ack {
        /// Publish number.
        delivery_tag: u64,
        /// All outstanding ones up to this number.
        multiple: bool,
    },
    /// Publishes up to or at `delivery_tag` were refused.
    Nack {
        /// Publish number.
        delivery_tag: u64,
        /// All outstanding ones up to this number.
        multiple: bool,
    },
    /// A mandatory publish that found no queue.
    Return {
        /// The message as published.
        message: MessageView<'a>,
    },
    /// A mandatory publish that a queue refused: it is full, and the message could not wait.
    ReturnFull {
        /// The message as published.
        message: MessageView<'a>,
        /// The queue's name.
        queue: &'a str,
    },
    /// A commit that had to wait for a queue is done.
    CommitOk,
    /// The consumer is gone without having asked for it.
    CancelConsumer {
        /// The consumer's tag.
        consumer_tag: &'a str,
    },
}

/// What has left on a connection since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// Octets written.
    pub octets: u64,
    /// Writes.
    pub writes: u64,
    /// Octets that wait to be written.
    pub pending_octets: u64,
}

/// A connection's write side.
pub trait Outbox: Send + Sync {
    /// Appends in order; never waits. Answers the bytes that wait to be written afterwards.
    fn push(&self, channel: u16, out: &[Outgoing<'_>]) -> usize;

    /// Bytes that wait to be written.
    fn waiting_bytes(&self) -> usize {
        self.push(0, &[])
    }

    /// What has left; nothing where nobody counts.
    fn sent(&self) -> Sent {
        Sent::default()
    }
}

/// An outbox that a thread may write without its writer.
pub trait Fillable: Send + Sync {
    /// Writes what waits without waiting for room; what is left goes to the writer.
    fn write_now(&self);

    /// Whether so much waits that writing it takes a while.
    fn is_bulky(&self) -> bool;

    /// Leaves all of it to the writer.
    fn wake_writer(&self);
}

type Filled = Vec<Arc<dyn Fillable>>;

thread_local! {
    /// What this thread has filled in its turn; `None` between turns.
    static FILLED: RefCell<Option<Filled>> = const { RefCell::new(None) };
}

/// Ends the turn also when the work panics.
struct Turn;

impl Drop for Turn {
    fn drop(&mut self) {
        let mut filled = FILLED.take().unwrap_or_default();
        if filled.len() > WRITTEN_HERE_MAX {
            return filled.iter().for_each(|outbox| outbox.wake_writer());
        }
        // A confirm lets its publisher go on while deliveries are being written.
        let slight = filled.extract_if(.., |outbox| !outbox.is_bulky());
        slight.for_each(|outbox| outbox.write_now());
        filled.iter().for_each(|outbox| outbox.write_now());
    }
}

/// Does work that fills outboxes, and writes each of them once at the end: a small answer needs no other
/// thread to wake up. No lock may be held.
pub fn turn(work: impl FnOnce()) {
    let is_outermost = FILLED.with_borrow_mut(|filled| {
        let is_outermost = filled.is_none();
        filled.get_or_insert_default();
        is_outermost
    });
    // Made only if it is: one that is dropped ends the turn.
    let _turn = if is_outermost { Some(Turn) } else { None };
    work();
}

/// An outbox that was empty has something to write. Answers whether that waits for the end of a turn.
pub fn is_left_to_turn(outbox: impl FnOnce() -> Option<Arc<dyn Fillable>>) -> bool {
    FILLED.with_borrow_mut(|filled| match filled {
        Some(filled) => outbox().map(|outbox| filled.push(outbox)).is_some(),
        None => false,
    })
}
