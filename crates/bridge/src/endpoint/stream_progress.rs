//! Derives how far a consumer of a stream has come from the offsets of its deliveries and its acks.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::Properties;

use super::Endpoint;
use super::inbox::Inbox;
use crate::message::Message;

/// The header with the offset of a delivery, and the consumer argument that says where to start.
pub(crate) const STREAM_OFFSET: &str = "x-stream-offset";

#[derive(Default)]
pub(super) struct StreamProgress {
    /// False unless it was asked for, and from the first delivery without an offset on.
    is_tracking: bool,
    /// The offsets of the unacknowledged deliveries, by tag. The prefetch count bounds them.
    unacked: BTreeMap<u64, i64>,
    /// The offset after that of the latest delivery.
    next: Option<i64>,
}

impl StreamProgress {
    pub(super) fn on_delivery(&mut self, tag: u64, message: &Message) {
        if self.is_tracking {
            let header = Properties::trusted(&message.properties).header(STREAM_OFFSET);
            self.record(tag, header.and_then(|offset| offset.as_i64()));
        }
    }

    fn record(&mut self, tag: u64, offset: Option<i64>) {
        let Some(offset) = offset else {
            *self = Self::default();
            return;
        };
        self.unacked.insert(tag, offset);
        self.next = Some(offset.saturating_add(1));
    }

    pub(super) fn on_ack(&mut self, tag: u64, multiple: bool) {
        if multiple {
            self.unacked = self.unacked.split_off(&tag);
        }
        self.unacked.remove(&tag);
    }

    fn resume_offset(&self) -> Option<i64> {
        self.unacked.values().next().copied().or(self.next)
    }
}

/// Reads the progress of an endpoint's consumer, also after the endpoint has been closed.
pub(crate) struct StreamTracker(Arc<Inbox>);

impl StreamTracker {
    /// Returns the offset at which a successor misses nothing. Returns `None` before the first
    /// delivery, and if the deliveries have no offsets.
    pub(crate) fn resume_offset(&self) -> Option<i64> {
        self.0.with_stream(|progress| progress.resume_offset())
    }
}

impl Endpoint {
    /// Follows the offsets of the deliveries from now on. The consumer must acknowledge.
    pub(crate) fn track_stream(&self) -> StreamTracker {
        self.inbox
            .with_stream(|progress| progress.is_tracking = true);
        StreamTracker(self.inbox.clone())
    }

    /// Returns the product that another broker has announced.
    pub(crate) fn product(&self) -> Option<&str> {
        self.server_properties.get("product")?.as_str()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_starts_at_the_oldest_unacknowledged_delivery() {
        let mut progress = StreamProgress::default();
        assert_eq!(progress.resume_offset(), None);
        for (tag, offset) in [(1, 10), (2, 11), (3, 15), (4, 16)] {
            progress.record(tag, Some(offset));
        }
        for (tag, multiple, offset) in [(2, false, 10), (3, true, 16), (4, true, 17)] {
            progress.on_ack(tag, multiple);
            assert_eq!(progress.resume_offset(), Some(offset));
        }
        progress.record(5, None);
        assert_eq!(progress.resume_offset(), None);
    }
}
