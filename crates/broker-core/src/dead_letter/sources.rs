//! Where the messages of a default dead-letter queue come from, and which of them are dropped at its
//! size limit. A source that is within its fair share of the limit loses nothing.

use std::collections::BTreeMap;
use std::hash::Hasher;

use amqp::{Properties, Value};
use siphasher::sip::SipHasher24;

use super::default_queue::fair_share;

/// The origin of a message: the hash of its last queue's name, or one of the constants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source(u64);

impl Source {
    /// All messages that clients have published to the queue.
    pub const PUBLISHERS: Self = Self(0);
    /// All messages that could not be read.
    pub const UNREADABLE: Self = Self(1);

    /// Returns the source of a message. Its headers are trusted only if the broker wrote them.
    pub fn of(properties: Properties<'_>, history_is_ours: bool) -> Self {
        if !history_is_ours {
            return Self::PUBLISHERS;
        }
        let queue = properties.header("x-last-death-queue");
        let mut hasher = SipHasher24::new();
        hasher.write(queue.as_ref().and_then(Value::as_bytes).unwrap_or_default());
        Self(hasher.finish())
    }
}

/// The result of one pass over a queue's messages. It has at most one entry for each of them.
#[derive(Debug, Default)]
pub struct SourceIndex {
    /// The last id of each run of messages with the same source, in ascending order.
    runs: Vec<(u64, Source)>,
    bytes: BTreeMap<Source, u64>,
    total_bytes: u64,
}

impl SourceIndex {
    /// Adds the message with the next higher id, and the bytes that the size limit counts for it.
    pub fn push(&mut self, id: u64, source: Source, bytes: u64) {
        match self.runs.last_mut() {
            Some(run) if run.1 == source => run.0 = id,
            _ => self.runs.push((id, source)),
        }
        *self.bytes.entry(source).or_default() += bytes;
        self.total_bytes += bytes;
    }

    /// Returns the source of a message, unless it arrived after the pass.
    pub fn source_of(&self, id: u64) -> Option<Source> {
        let run = self.runs.partition_point(|(last, _)| *last < id);
        self.runs.get(run).map(|(_, source)| *source)
    }

    /// Returns the ids to drop so that at most `bytes_max` remain: the oldest of the sources that
    /// exceed their share. `messages` has ids and sizes, oldest first.
    pub fn excess(
        &self,
        bytes_max: u64,
        mut messages: impl Iterator<Item = (u64, u64)>,
    ) -> impl Iterator<Item = u64> {
        let (mut sizes, mut total) = (self.bytes.clone(), self.total_bytes);
        let share = fair_share(bytes_max, sizes.values().copied().collect()).unwrap_or(u64::MAX);
        std::iter::from_fn(move || {
            while total > bytes_max {
                let (id, bytes) = messages.next()?;
                let size = sizes.get_mut(&self.source_of(id)?)?;
                if *size > share {
                    *size = size.saturating_sub(bytes);
                    total = total.saturating_sub(bytes);
                    return Some(id);
                }
            }
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each message is a source and a size, and its id is its position.
    fn dropped(bytes_max: u64, messages: &[(u64, u64)]) -> Vec<u64> {
        let mut index = SourceIndex::default();
        for (id, &(source, bytes)) in (0_u64..).zip(messages) {
            index.push(id, Source(source), bytes);
        }
        let sizes = (0_u64..).zip(messages.iter().map(|(_, bytes)| *bytes));
        index.excess(bytes_max, sizes).collect()
    }

    #[test]
    fn only_the_largest_sources_lose_messages_and_no_more_than_needed() {
        let mixed = [(7, 1), (8, 10), (8, 10), (7, 1), (8, 10)];
        assert!(dropped(32, &mixed).is_empty());
        assert_eq!(dropped(31, &mixed), [1]);
        assert_eq!(dropped(12, &mixed), [1, 2]);
        assert_eq!(dropped(4, &mixed), [1, 2, 4]);
        assert_eq!(dropped(29, &[(7, 10), (8, 10), (9, 10)]), [0]);
    }
}
