//! A queue's view of a message: an id, a size, counts and times, but never its bytes.

use std::borrow::Cow;
use std::iter;

use serde::{Deserialize, Serialize};

use super::message::Message;
use crate::dead_letter::DeathReason;
use crate::time::Timestamp;

/// The id of a message within its queue. The driver assigns ids in strictly increasing order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId(pub u64);

/// The id of a consumer, unique on the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerId(pub u64);

/// The id of a channel. A channel holds the unacked deliveries of its consumers and of its
/// `basic.get` calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChannelId(pub u64);

/// When a message expires, in half the space of an `Option<Timestamp>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry(Timestamp);

impl Expiry {
    /// The expiry of a message without a TTL.
    pub const NEVER: Self = Self(Timestamp(u64::MAX));

    /// Returns the time, or `None` for [`Self::NEVER`].
    #[inline]
    pub fn time(self) -> Option<Timestamp> {
        (self != Self::NEVER).then_some(self.0)
    }

    #[inline]
    pub(super) fn has_passed(self, now: Timestamp) -> bool {
        self.0 <= now
    }
}

impl From<Option<Timestamp>> for Expiry {
    #[inline]
    fn from(time: Option<Timestamp>) -> Self {
        time.map_or(Self::NEVER, Self)
    }
}

/// A message to be enqueued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<C> {
    /// Must be greater than every id that the queue has seen.
    pub id: EntryId,
    /// The handle to the message's content. The machine only passes it on.
    pub content: C,
    /// The size that the length limits count: the body in a classic queue, the properties and the
    /// body in a quorum queue.
    pub bytes: u32,
    /// The `priority` property as published.
    pub priority: Option<u8>,
    /// Whether the publisher wants the message to survive restarts. It is counted, but no queue
    /// rule depends on it.
    pub persistent: bool,
    /// When the message expires by its own `expiration` property. The queue's TTL may make that
    /// earlier.
    pub expires_at: Option<Timestamp>,
    /// Returns so far that count towards the delivery limit. A dead letter carries them over,
    /// unless they become its [inherited count](crate::dead_letter::inherited).
    pub delivery_count: u32,
    /// How often the message was delivered and returned. Above 0, it is flagged as redelivered.
    pub acquired_count: u32,
}

impl<C> Entry<C> {
    /// Creates a persistent message with no priority, no expiry and no earlier deliveries.
    pub fn new(id: EntryId, content: C, bytes: u32) -> Self {
        Self {
            id,
            content,
            bytes,
            priority: None,
            persistent: true,
            expires_at: None,
            delivery_count: 0,
            acquired_count: 0,
        }
    }

    /// Converts the entry to a run of one message.
    pub(super) fn into_run(self) -> (EnqueueRun, iter::Once<(C, u32)>) {
        let row = EnqueueRun {
            first_id: self.id,
            priority: self.priority,
            persistent: self.persistent,
            expires_at: self.expires_at,
            delivery_count: self.delivery_count,
            acquired_count: self.acquired_count,
            sender: Sender::Publisher,
        };
        (row, iter::once((self.content, self.bytes)))
    }
}

/// The attributes shared by messages that are enqueued consecutively and differ only in content and
/// size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnqueueRun {
    /// The id of the first message. The others have consecutive ids.
    pub first_id: EntryId,
    /// See [`Entry::priority`].
    pub priority: Option<u8>,
    /// See [`Entry::persistent`].
    pub persistent: bool,
    /// See [`Entry::expires_at`].
    pub expires_at: Option<Timestamp>,
    /// See [`Entry::delivery_count`].
    pub delivery_count: u32,
    /// See [`Entry::acquired_count`].
    pub acquired_count: u32,
    /// Who has sent the messages.
    pub sender: Sender,
}

/// Who has sent a message, as far as that matters to a full queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sender {
    /// Anyone but the others.
    #[default]
    Publisher,
    /// A queue that sends its dead letter only once.
    AtMostOnce,
    /// A queue that has kept the message after a refusal, and tries again.
    Retry,
}

impl EnqueueRun {
    /// Builds one message of the run, with the level and expiry time that its queue assigned.
    #[inline(always)]
    pub(super) fn message<C>(
        &self,
        (content, bytes): (C, u32),
        level: u8,
        expires_at: Option<Timestamp>,
    ) -> Message<C> {
        let mut message = Message::new(content, bytes, level, expires_at);
        message.persistent = self.persistent;
        message.delivery_count = self.delivery_count;
        message.acquired_count = self.acquired_count;
        message
    }
}

/// The state of a live message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryState {
    /// Waiting for a consumer.
    Ready,
    /// Delivered, and neither acked nor returned.
    Unacked {
        /// The channel that holds the delivery.
        channel: ChannelId,
        /// The consumer. `None` for `basic.get` or if the consumer has been cancelled.
        consumer: Option<ConsumerId>,
        /// When it was delivered.
        since: Timestamp,
    },
    /// Returned, and waiting for its retry delay to end.
    Delayed {
        /// When it becomes ready again.
        until: Timestamp,
    },
    /// Waiting for the delivery time that its publisher gave.
    Scheduled {
        /// When it becomes ready.
        until: Timestamp,
    },
    /// Dead-lettered, and kept until the dead-letter targets have confirmed.
    DeadLettering {
        /// Why it was dead-lettered.
        reason: DeathReason,
    },
}

/// A read-only view of a live message.
#[derive(Clone, Debug)]
pub struct EntryView<'a, C: Clone> {
    /// The message's id.
    pub id: EntryId,
    /// The handle to the message's content.
    pub content: Cow<'a, C>,
    /// The size that the length limits count.
    pub bytes: u32,
    /// The priority level at which it is delivered.
    pub priority: u8,
    /// Whether the publisher marked it persistent.
    pub persistent: bool,
    /// When it expires.
    pub expires_at: Option<Timestamp>,
    /// Returns that count towards the delivery limit.
    pub delivery_count: u32,
    /// All returns.
    pub acquired_count: u32,
    /// The message's state.
    pub state: EntryState,
}
