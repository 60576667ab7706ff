//! A histogram of the sizes of published messages, with the buckets that dashboards expect.

use std::ops::AddAssign;

use super::traffic::SingleWriterCounter;

/// The inclusive upper bounds of the histogram's buckets, in bytes. One more bucket holds all
/// larger messages.
// rabbitmq: message_size_bytes
pub const SIZE_CLASSES: [u64; 8] = [
    100,
    1_000,
    10_000,
    100_000,
    1_000_000,
    10_000_000,
    50_000_000,
    100_000_000,
];

/// A snapshot of the message size histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SizeCounts {
    /// The number of messages in each bucket of [`SIZE_CLASSES`], followed by the number of larger
    /// ones.
    pub messages: [u64; SIZE_CLASSES.len() + 1],
    /// The total size of the messages.
    pub bytes: u64,
}

impl AddAssign for SizeCounts {
    fn add_assign(&mut self, other: Self) {
        for (sum, count) in self.messages.iter_mut().zip(other.messages) {
            *sum += count;
        }
        self.bytes += other.bytes;
    }
}

/// The size histogram of the messages that one channel has published.
#[derive(Debug, Default)]
pub(crate) struct SizeHistogram {
    messages: [SingleWriterCounter; SIZE_CLASSES.len() + 1],
    bytes: SingleWriterCounter,
}

impl SizeHistogram {
    #[inline]
    pub(crate) fn record(&self, bytes: usize) {
        let bytes = bytes as u64;
        let class = SIZE_CLASSES.iter().position(|bound| bytes <= *bound);
        self.messages[class.unwrap_or(SIZE_CLASSES.len())].add(1);
        self.bytes.add(bytes);
    }

    pub(crate) fn counts(&self) -> SizeCounts {
        let mut counts = SizeCounts {
            bytes: self.bytes.get(),
            ..SizeCounts::default()
        };
        for (count, tally) in counts.messages.iter_mut().zip(&self.messages) {
            *count = tally.get();
        }
        counts
    }
}
