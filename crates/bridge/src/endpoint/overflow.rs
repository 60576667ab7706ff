//! Bounds the deliveries from a remote queue without leaving the socket unread.
//!
//! A broker closes a connection that is not read, which counts as a failed delivery of all that the
//! link holds. AMQP limits a consumer only by a count. So when an inbox stays full, the content of
//! further deliveries is discarded. They remain unacknowledged, and the link requeues them later.

use std::time::Duration;

use amqp::Properties;
use tokio::time::Instant;

use super::inbox::SCARCE_BYTES_MAX;
use crate::delivery_limit::HeldCounts;
use crate::message::Message;
use crate::redelivery::{delivery_count, is_counted};

/// The size at which an inbox is full, unless the node is short of memory for buffers.
const INBOX_BYTES_MAX: usize = 8 << 20;
/// How long a full inbox keeps the socket from being read.
const UNREAD_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Overflow {
    pub(super) is_memory_scarce: bool,
    /// Whether the queue has been seen to count deliveries.
    pub(super) is_counting: bool,
    pub(super) held_counts: HeldCounts,
    full_since: Option<Instant>,
    is_discarding: bool,
    /// The tag of the latest discarded delivery.
    discarded: Option<u64>,
    /// The number and the size of the deliveries since discarding last began, or else of all.
    sample: (u64, u64),
}

impl Overflow {
    fn bytes_max(&self) -> usize {
        if self.is_memory_scarce {
            SCARCE_BYTES_MAX
        } else {
            INBOX_BYTES_MAX
        }
    }

    /// Records a delivery. Returns whether it is kept.
    pub(super) fn admit(&mut self, tag: u64, message: &Message) -> bool {
        self.is_counting = self.is_counting || is_counted(message);
        self.held_counts.add(tag, delivery_count(message));
        self.sample = (self.sample.0 + 1, self.sample.1 + message.size() as u64);
        if self.is_discarding {
            self.discarded = Some(tag);
        }
        !self.is_discarding
    }

    /// Returns whether the socket may be read for an inbox of this size, which ends with `latest`.
    pub(super) fn has_capacity(&mut self, bytes: usize, latest: &Message, now: Instant) -> bool {
        if self.is_discarding || bytes <= self.bytes_max() {
            return true;
        }
        self.full_since.get_or_insert(now);
        // A stream does not deliver a message again.
        if self.is_overdue(now) && (self.is_counting || !is_from_stream(latest)) {
            (self.is_discarding, self.full_since) = (true, None);
            self.sample = (1, latest.size() as u64);
        }
        self.is_discarding
    }

    /// Returns whether the socket has been unread for as long as it may be.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.full_since
            .is_some_and(|since| now >= since + UNREAD_MAX)
    }

    /// Records that the inbox has been emptied. No delivery may pass a discarded one.
    pub(super) fn on_emptied(&mut self) {
        (self.full_since, self.is_discarding) = (None, self.has_discarded());
    }

    pub(super) fn has_discarded(&self) -> bool {
        self.discarded.is_some()
    }

    /// Keeps deliveries again. Returns the tag up to which they have to be requeued.
    pub(super) fn take_discarded(&mut self) -> Option<u64> {
        self.is_discarding = false;
        self.discarded.take()
    }

    /// Returns the prefetch count with which messages like the recent ones fill half of the inbox.
    pub(super) fn fitting_prefetch(&self) -> u16 {
        let (count, bytes) = self.sample;
        let mean = (bytes / count.max(1)).max(1);
        let fitting = self.bytes_max() as u64 / 2 / mean;
        u16::try_from(fitting).unwrap_or(u16::MAX).max(1)
    }
}

fn is_from_stream(message: &Message) -> bool {
    let properties = Properties::trusted(&message.properties);
    properties.header("x-stream-offset").is_some()
}

#[cfg(test)]
mod tests {
    use amqp::{PropertiesBuilder, Table};

    use super::*;
    use crate::message::NameCache;

    const FULL: usize = INBOX_BYTES_MAX + 1;

    fn message(header: &'static str) -> Message {
        let headers: Table = [(header, 1_i64)].into_iter().collect();
        Message {
            properties: PropertiesBuilder::new().headers(&headers).build(),
            body: vec![0; 1_000_000],
            ..NameCache::default().message(b"", b"q", false)
        }
    }

    #[test]
    fn an_inbox_that_stays_full_discards_until_the_link_requeues() {
        let (mut overflow, message, now) = (Overflow::default(), message("id"), Instant::now());
        assert!(overflow.admit(1, &message));
        assert!(!overflow.has_capacity(FULL, &message, now));
        assert!(overflow.has_capacity(FULL, &message, now + UNREAD_MAX));
        assert!(!overflow.admit(2, &message));
        overflow.on_emptied();
        assert!(!overflow.admit(3, &message));
        assert_eq!(overflow.take_discarded(), Some(3));
        assert_eq!(overflow.fitting_prefetch(), 4);
        assert!(overflow.admit(4, &message));
    }

    #[test]
    fn the_messages_of_a_stream_are_never_discarded() {
        let (mut overflow, now) = (Overflow::default(), Instant::now());
        let message = message("x-stream-offset");
        assert!(!overflow.has_capacity(FULL, &message, now));
        assert!(!overflow.has_capacity(FULL, &message, now + UNREAD_MAX));
        assert!(overflow.admit(1, &message));
    }
}
