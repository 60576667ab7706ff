//! The segments of a stream: the ranges of messages that retention removes together.
//!
//! They exist only in memory, and are unrelated to the segment files of `storage`. Replicas may
//! draw them differently, because only the leader uses them, and it logs an offset.

use std::collections::VecDeque;
use std::ops::Range;

use broker_core::Timestamp;
use broker_core::stream::{Retention, SegmentSummary};

/// A segment takes at least the stream's size divided by this, so that a small segment size cannot
/// make a long stream use much memory.
const SIZE_DIVISOR: u64 = 4_096;

#[derive(Debug)]
struct Segment {
    offsets: Range<u64>,
    bytes: u64,
    oldest: Timestamp,
    newest: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Segments {
    segments: VecDeque<Segment>,
    bytes: u64,
}

impl Segments {
    pub(super) fn count(&self) -> usize {
        self.segments.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns when the first message of the oldest segment arrived.
    pub(super) fn oldest(&self) -> Option<Timestamp> {
        self.segments.front().map(|segment| segment.oldest)
    }

    /// Returns the size at which a segment is closed.
    pub(super) fn size_limit(&self, retention: &Retention) -> u64 {
        retention.segment_bytes.max(self.bytes / SIZE_DIVISOR)
    }

    /// Adds the newest messages. A segment also ends when it spans the maximum age, so that a slow
    /// stream does not keep its messages until a segment is full.
    #[inline]
    pub(super) fn add(
        &mut self,
        retention: &Retention,
        offsets: Range<u64>,
        bytes: u64,
        arrived: Timestamp,
    ) {
        let size_limit = self.size_limit(retention);
        let is_young = |open: &Segment| {
            let age = arrived.since(open.oldest);
            retention.max_age.is_none_or(|max| age <= max)
        };
        self.bytes += bytes;
        match self.segments.back_mut() {
            Some(open) if open.bytes < size_limit && is_young(open) => {
                open.offsets.end = offsets.end;
                open.bytes += bytes;
                open.newest = arrived;
            }
            _ => self.segments.push_back(Segment {
                offsets,
                bytes,
                oldest: arrived,
                newest: arrived,
            }),
        }
    }

    /// Returns the offset after the last segment that retention removes now, if it removes any.
    pub(super) fn due_trim(&self, retention: &Retention, now: Timestamp) -> Option<u64> {
        let closed_bytes = self.bytes - self.segments.back()?.bytes;
        let summaries = self.segments.iter().map(|segment| SegmentSummary {
            bytes: segment.bytes,
            newest: segment.newest,
        });
        let count = retention.segments_to_drop(summaries, closed_bytes, now);
        Some(self.segments.get(count.checked_sub(1)?)?.offsets.end)
    }

    /// Removes the messages below an offset. If that is inside a segment, `bytes_in` is asked for
    /// the size of the messages that stay in it.
    pub(super) fn trim(&mut self, first: u64, bytes_in: impl FnOnce(Range<u64>) -> u64) {
        while let Some(gone) = self.segments.pop_front_if(|own| own.offsets.end <= first) {
            self.bytes -= gone.bytes;
        }
        if let Some(oldest) = self.segments.front_mut()
            && oldest.offsets.start < first
        {
            let left = bytes_in(first..oldest.offsets.end);
            self.bytes = self.bytes - oldest.bytes + left;
            oldest.offsets.start = first;
            oldest.bytes = left;
        }
    }
}

#[cfg(test)]
mod tests {
    use broker_core::Millis;

    use super::*;

    /// Adds messages of 100 bytes, one each millisecond.
    fn filled(retention: &Retention, messages: u64) -> Segments {
        let mut segments = Segments::default();
        for offset in 0..messages {
            segments.add(retention, offset..offset + 1, 100, Timestamp(offset));
        }
        segments
    }

    #[test]
    fn retention_removes_whole_segments_and_another_leader_may_cut_one() {
        let retention = Retention {
            max_bytes: Some(1_000),
            max_age: None,
            segment_bytes: 500,
        };
        let mut segments = filled(&retention, 22);
        assert_eq!(segments.due_trim(&retention, Timestamp(22)), Some(10));
        segments.trim(12, |left| (left.end - left.start) * 100);
        assert_eq!((segments.count(), segments.bytes()), (3, 1_000));
        assert_eq!(segments.due_trim(&retention, Timestamp(22)), None);
    }

    #[test]
    fn a_slow_stream_loses_old_messages_before_a_segment_is_full() {
        let retention = Retention {
            max_bytes: None,
            max_age: Some(Millis(9)),
            segment_bytes: u64::MAX,
        };
        let segments = filled(&retention, 25);
        assert_eq!(segments.due_trim(&retention, Timestamp(25)), Some(10));
        assert_eq!(segments.due_trim(&retention, Timestamp(34)), Some(25));
    }

    #[test]
    fn tiny_segments_grow_with_the_stream() {
        let retention = Retention {
            max_bytes: None,
            max_age: None,
            segment_bytes: 1,
        };
        assert!(filled(&retention, 200_000).count() < 25_000);
    }
}
