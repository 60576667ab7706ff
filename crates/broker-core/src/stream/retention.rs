//! Decides which segments of a stream are dropped.
//!
//! Retention removes whole segments, oldest first. Consumers do not hold it back.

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
    /// oldest first.
    ///
    /// The size limit never drops the newest segment. The age limit does once all of its messages
    /// are too old, so that an idle stream becomes empty.
    pub fn segments_to_drop(
        &self,
        segments: impl Iterator<Item = SegmentSummary> + Clone,
        now: Timestamp,
    ) -> usize {
        let (total, newest) = segments.clone().fold((0, 0), |(total, _), segment| {
            (total + segment.bytes, segment.bytes)
        });
        let mut closed_bytes: u64 = total - newest;
        let mut count = 0;
        for segment in segments {
            let is_over_size = self.max_bytes.is_some_and(|max| closed_bytes > max);
            let is_too_old = self
                .max_age
                .is_some_and(|max| now.since(segment.newest) > max);
            if !is_over_size && !is_too_old {
                break;
            }
            closed_bytes = closed_bytes.saturating_sub(segment.bytes);
            count += 1;
        }
        count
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
        retention.segments_to_drop(segments.into_iter(), Timestamp(now))
    }

    #[test]
    fn the_size_limit_spares_the_newest_segment() {
        assert_eq!(dropped(None, None, 1000), 0);
        assert_eq!(dropped(Some(300), None, 40), 0);
        assert_eq!(dropped(Some(299), None, 40), 1);
        assert_eq!(dropped(Some(0), None, 40), 3);
    }

    #[test]
    fn the_age_limit_keeps_every_young_message_and_empties_an_idle_stream() {
        assert_eq!(dropped(None, Some(20), 40), 1);
        assert_eq!(dropped(Some(100), Some(20), 40), 2);
        assert_eq!(dropped(None, Some(20), 61), 4);
        assert_eq!(dropped(None, Some(20), 0), 0);
    }
}
