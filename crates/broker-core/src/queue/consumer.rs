//! A queue's view of a consumer: its options, its state and the reasons for which it is paused.
//! The submodules add and remove consumers, and choose the one for the next message.

pub(super) mod ack_latency;
mod lifecycle;
pub(super) mod round_robin;
pub(super) mod single_active;
pub(super) mod slots;
mod unsent;

use std::ops::{BitOr, BitOrAssign};

use super::entry::{ChannelId, ConsumerId};
use crate::names::ConsumerTag;
use crate::time::{Millis, Timestamp};

/// A set of reasons for which a consumer gets no deliveries. Deliveries resume when the set is
/// empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Pause(u16);

impl Pause {
    /// The empty set: the consumer is not paused.
    pub const NONE: Pause = Pause(0);
    /// Too much data is waiting to be written to the consumer's connection.
    pub const WINDOW: Pause = Pause(1);
    /// The client stopped its channel with `channel.flow`.
    pub const CHANNEL_FLOW: Pause = Pause(2);
    /// The in-flight budget has no memory for the consumer's next message.
    pub const MEMORY: Pause = Pause(4);
    /// The consumer's user or vhost has reached its limit of unacked deliveries.
    pub const TENANT: Pause = Pause(8);
    /// The consumer's connection is on another node, and too much data is waiting for the link to
    /// that node.
    pub const LINK: Pause = Pause(16);
    /// Only as the answer to an offer: no consumer can be sent this message now. It ends the
    /// dispatch, and pauses nobody.
    pub const UNREADABLE: Pause = Pause(1 << 9);

    /// A delivery timed out, or the channel is about to be detached. The consumer gets nothing
    /// more.
    pub(super) const TIMED_OUT: Pause = Pause(1 << 5);
    /// The consumer is not the single active consumer, or is about to step down.
    pub(super) const INACTIVE: Pause = Pause(1 << 6);
    /// The slot has no consumer: it was cancelled, or the slot is for `basic.get`.
    pub(super) const NO_CONSUMER: Pause = Pause(1 << 7);
    /// An operator has paused the queue.
    pub(super) const QUEUE: Pause = Pause(1 << 8);
    /// Only during one dispatch step: the consumer's connection may not get the next message. See
    /// `failures::suspects`.
    pub(super) const IN_TRIAL: Pause = Pause(1 << 10);

    /// Returns only the reasons that callers may set, without those that the machine sets itself.
    pub(super) fn external(self) -> Pause {
        self.without(Pause::TIMED_OUT | Pause::INACTIVE | Pause::NO_CONSUMER | Pause::QUEUE)
    }

    /// Returns whether the set contains `reason`.
    pub fn contains(self, reason: Pause) -> bool {
        self.0 & reason.0 == reason.0
    }

    /// Encodes the reasons that callers may set as a number.
    pub fn bits(self) -> u8 {
        // These reasons are all in the low byte.
        self.external().0 as u8
    }

    /// Decodes the result of [`Pause::bits`]. Reasons that only the machine sets are dropped.
    pub fn from_bits(bits: u8) -> Pause {
        Pause(u16::from(bits)).external()
    }

    /// Returns whether the set is empty.
    #[inline]
    pub fn is_none(self) -> bool {
        self.0 == 0
    }

    /// Returns this set without the reasons in `other`.
    #[must_use]
    pub const fn without(self, other: Pause) -> Pause {
        Pause(self.0 & !other.0)
    }
}

impl BitOr for Pause {
    type Output = Pause;

    #[inline]
    fn bitor(self, other: Pause) -> Pause {
        Pause(self.0 | other.0)
    }
}

impl BitOrAssign for Pause {
    fn bitor_assign(&mut self, other: Pause) {
        self.0 |= other.0;
    }
}

/// A consumer and the options of its `basic.consume`.
#[derive(Clone, Debug)]
pub struct Consumer {
    /// The consumer's id, unique on the node.
    pub id: ConsumerId,
    /// The consumer's channel.
    pub channel: ChannelId,
    /// The consumer tag, unique within the channel.
    pub tag: ConsumerTag,
    /// Maximum number of unacked deliveries. 0 means no limit, or `QUORUM_UNLIMITED_PREFETCH` in a
    /// quorum queue. The queue's `max-prefetch` can lower it.
    pub prefetch: u16,
    /// `x-priority`. Consumers with a higher priority are served first.
    pub priority: i64,
    /// Whether it must be the queue's only consumer. Quorum queues ignore this.
    pub exclusive: bool,
    /// Whether its deliveries need no ack and use no credit.
    pub no_ack: bool,
    /// The consumer's own `x-consumer-timeout`, in milliseconds. With `None`, the queue's timeout
    /// applies.
    pub timeout_ms: Option<u64>,
    /// Whether the client understands a `basic.cancel` from the server.
    pub cancel_notify: bool,
    /// The reasons for which the consumer starts paused.
    pub paused: Pause,
}

impl Consumer {
    /// Creates a consumer with manual acks, no prefetch limit and priority 0.
    pub fn new(id: ConsumerId, channel: ChannelId, tag: ConsumerTag) -> Self {
        Self {
            id,
            channel,
            tag,
            prefetch: 0,
            priority: 0,
            exclusive: false,
            no_ack: false,
            timeout_ms: None,
            cancel_notify: true,
            paused: Pause::NONE,
        }
    }
}

/// The activity status of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConsumerState {
    /// An ordinary consumer, which shares the messages with the others.
    Up,
    /// The single active consumer.
    SingleActive,
    /// Waiting to become the single active consumer.
    Waiting,
    /// A delivery timed out, and the consumer's channel is about to be closed.
    TimedOut,
}

/// A consumer and its current state, for listings.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerView<'a> {
    /// The consumer and its options.
    pub consumer: &'a Consumer,
    /// Its prefetch after the queue's limits. 0 means no limit.
    pub effective_prefetch: u16,
    /// Whether the size of its unacked deliveries stops further ones. See `set_byte_credit`.
    pub is_at_byte_limit: bool,
    /// Its activity status.
    pub state: ConsumerState,
    /// The reasons for which it is currently paused.
    pub paused: Pause,
    /// The number of its unacked deliveries.
    pub unacked: u32,
    /// When its oldest unacked delivery began, or had its timeout last restarted.
    pub oldest_unacked: Option<Timestamp>,
    /// The recent mean time from delivery to ack. `None` before its first ack.
    pub ack_latency: Option<Millis>,
    /// A time at most 30 seconds before its latest ack. `None` before its first ack.
    pub acked_since: Option<Timestamp>,
}
