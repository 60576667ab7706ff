//! The speed of a disk. It serves one sync at a time, in order of arrival. Reads are free, as if
//! everything were in the page cache.

use std::time::Duration;

/// A larger write counts as several operations, as on a cloud volume.
const OPERATION_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VolumeSpeed {
    pub(crate) mb_per_s: u64,
    pub(crate) operation_time: Duration,
}

impl Default for VolumeSpeed {
    fn default() -> Self {
        Self {
            mb_per_s: 500,
            operation_time: Duration::from_micros(20),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Volume {
    pub(super) speed: VolumeSpeed,
    busy_until: Duration,
}

impl Volume {
    /// Queues a sync of so many bytes, and returns the time until it is done.
    pub(super) fn enqueue(&mut self, now: Duration, bytes: usize) -> Duration {
        let operations = bytes.div_ceil(OPERATION_BYTES).max(1) as u32;
        let transfer = Duration::from_micros(bytes as u64 / self.speed.mb_per_s);
        self.busy_until =
            self.busy_until.max(now) + transfer + self.speed.operation_time * operations;
        self.busy_until - now
    }
}
