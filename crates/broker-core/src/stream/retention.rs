//! Decides which segments of a stream are dropped.
//!
//! Retention removes whole segments, oldest first. Consumers do not hold it back. Only a stream
//! whose publishers a disk limit holds is cut inside a segment ([`Retention::cut_to_size`]).

use std::ops::Range;

use crate::settings::{QueueSettings, SEGMENT_BYTES_DEFAULT};
use crate::time::{Millis, Timestamp};

/// What retention needs to know of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The size of the segment.
    pub bytes: u64,
    /// When its newest message arrived.
    pub newest: Timestamp,
}

/// Consecutive messages of a stream, which are assumed to be of equal size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    /// The offsets of the messages.
    pub offsets: Range<u64>,
    /// Their total size.
    pub bytes: u64,
}

impl BlockSummary {
    /// Returns the size of the messages with these offsets.
    pub fn bytes_in(&self, offsets: Range<u64>) -> u64 {
        let start = offsets.start.max(self.offsets.start);
        let count = offsets.end.min(self.offsets.end).saturating_sub(start);
        self.bytes * count / self.count().max(1)
    }

    fn count(&self) -> u64 {
        self.offsets.end - self.offsets.start
    }
}

/// The limits of a stream. `None` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The limit on the total size of the segments other than the newest.
    pub max_bytes: Option<u64>,
    /// How long a message is kept at least, unless the size limit drops it.
    pub max_age: Option<Millis>,
    /// The size at which a segment is closed, at least 1.
    pub segment_bytes: u64,
}

impl Retention {
    /// Returns the limits in a stream's effective settings.
    pub fn of(settings: &QueueSettings) -> Self {
        let segment_bytes = settings.segment_bytes.unwrap_or(SEGMENT_BYTES_DEFAULT);
        Self {
            max_bytes: settings.max_length_bytes,
            max_age: settings.max_age_ms.map(Millis),
            segment_bytes: segment_bytes.max(1),
        }
    }

    /// Returns how many segments to drop from the start. `segments` are all that hold messages,
    /// oldest first, and `closed_bytes` is the size of all but the newest.
    ///
    /// The size limit never drops the newest segment. The age limit does once all of its messages
    /// are too old, so that an idle stream becomes empty.
    pub fn segments_to_drop(
        &self,
        segments: impl Iterator<Item = SegmentSummary>,
        mut closed_bytes: u64,
        now: Timestamp,
    ) -> usize {
        let mut count = 0;
        for segment in segments {
            let is_over_size = self.max_bytes.is_some_and(|max| closed_bytes > max);
            let is_too_old = self
                .max_age
                .is_some_and(|max| now.since(segment.newest) > max);
            if !is_over_size && !is_too_old {
                break;
            }
            // The newest segment can be too old as well, and is not in `closed_bytes`.
            closed_bytes = closed_bytes.saturating_sub(segment.bytes);
            count += 1;
        }
        count
    }

    /// Returns the offset from which a stream of `bytes` fits into its size limit, newest segment
    /// included, or `None` if it fits as it is. `blocks` are its messages, oldest first.
    ///
    /// A stream without publishers never closes its newest segment, so this is the only way to end
    /// a hold by a disk limit that is smaller than a segment.
    pub fn cut_to_size(
        &self,
        blocks: impl Iterator<Item = BlockSummary>,
        bytes: u64,
    ) -> Option<u64> {
        let mut excess = bytes.saturating_sub(self.max_bytes?);
        if excess == 0 {
            return None;
        }
        let mut first = None;
        for block in blocks {
            if block.bytes >= excess {
                let count = (excess * block.count()).div_ceil(block.bytes);
                return Some(block.offsets.start + count);
            }
            excess -= block.bytes;
            first = Some(block.offsets.end);
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the limits to four segments of 100 bytes that ended at 10, 20, 30 and 40 ms.
    fn dropped(max_length_bytes: Option<u64>, max_age_ms: Option<u64>, now: u64) -> usize {
        let retention = Retention::of(&QueueSettings {
            max_length_bytes,
            max_age_ms,
            ..QueueSettings::default()
        });
        let segments = [10, 20, 30, 40].map(|ms| SegmentSummary {
            bytes: 100,
            newest: Timestamp(ms),
        });
        retention.segments_to_drop(segments.into_iter(), 300, Timestamp(now))
    }

    #[test]
    fn the_size_limit_spares_the_newest_segment() {
        assert_eq!(dropped(None, None, 1000), 0);
        assert_eq!(dropped(Some(300), None, 40), 0);
        assert_eq!(dropped(Some(299), None, 40), 1);
        assert_eq!(dropped(Some(0), None, 40), 3);
    }

    #[test]
    fn a_cut_keeps_the_newest_messages_that_fit() {
        let cut = |max_length_bytes| {
            let retention = Retention::of(&QueueSettings {
                max_length_bytes,
                ..QueueSettings::default()
            });
            let blocks = [(0..10, 100), (10..12, 900)];
            let blocks = blocks.map(|(offsets, bytes)| BlockSummary { offsets, bytes });
            retention.cut_to_size(blocks.into_iter(), 1_000)
        };
        assert_eq!([None, Some(1_000)].map(cut), [None, None]);
        let firsts = [999, 900, 899, 1].map(|max| cut(Some(max)));
        assert_eq!(firsts, [1, 10, 11, 12].map(Some));
    }

    #[test]
    fn the_age_limit_keeps_every_young_message_and_empties_an_idle_stream() {
        assert_eq!(dropped(None, Some(20), 40), 1);
        assert_eq!(dropped(Some(100), Some(20), 40), 2);
        assert_eq!(dropped(None, Some(20), 61), 4);
        assert_eq!(dropped(None, Some(20), 0), 0);
    }
}
