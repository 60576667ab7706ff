//! Where the messages of a default dead-letter queue come from.

use std::hash::Hasher;

use amqp::{Properties, Value};
use siphasher::sip::SipHasher24;

use super::history::GIVES_WAY;

/// The origin of a message: one of the constants, or for a dead letter that gives way, the hash of its
/// last queue's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source(pub(crate) u64);

impl Source {
    /// All messages that clients have published to the queue.
    pub const PUBLISHERS: Self = Self(0);
    /// All messages that could not be read.
    pub const UNREADABLE: Self = Self(1);
    /// All messages that are only on disk and have not been read yet.
    pub const UNREAD: Self = Self(2);
    /// All dead letters that never give way.
    pub const KEPT: Self = Self(u64::MAX);

    /// Returns whether the messages of this source may be dropped for want of room.
    pub fn gives_way(self) -> bool {
        ![Self::PUBLISHERS, Self::UNREADABLE, Self::UNREAD, Self::KEPT].contains(&self)
    }

    /// Returns the source of a message. Its headers are trusted only if the broker wrote them.
    pub fn of(properties: Properties<'_>, history_is_ours: bool) -> Self {
        if !history_is_ours {
            return Self::PUBLISHERS;
        }
        if properties.header(GIVES_WAY).is_none() {
            return Self::KEPT;
        }
        let queue = properties.header("x-last-death-queue");
        let mut hasher = SipHasher24::new();
        hasher.write(queue.as_ref().and_then(Value::as_bytes).unwrap_or_default());
        Self(hasher.finish())
    }
}

/// The sources of a queue's messages.
#[derive(Clone, Debug, Default)]
pub struct SourceIndex {
    /// The last id of each run of messages with the same source, in ascending order.
    runs: Vec<(u64, Source)>,
}

impl SourceIndex {
    /// Adds the message with the next higher id.
    pub fn push(&mut self, id: u64, source: Source) {
        match self.runs.last_mut() {
            Some(run) if run.1 == source => run.0 = id,
            _ => self.runs.push((id, source)),
        }
    }

    /// Returns the source of a message, unless it is newer than all that were added.
    pub fn source_of(&self, id: u64) -> Option<Source> {
        let run = self.runs.partition_point(|(last, _)| *last < id);
        self.runs.get(run).map(|(_, source)| *source)
    }

    /// Returns the lowest id that can be added.
    pub(crate) fn next_id(&self) -> u64 {
        self.runs.last().map_or(0, |(last, _)| last + 1)
    }
}
