//! A histogram of the journal's sync durations. The journal thread writes it, and any thread may
//! read it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the histogram buckets, in microseconds. One more bucket has no bound. They range
/// from a sync with nothing to do to a hanging disk.
pub const SYNC_BUCKETS_US: [u64; 12] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
];

const BUCKETS: usize = SYNC_BUCKETS_US.len() + 1;

/// The durations of all record syncs since the start. Each includes the write before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// The number of syncs in each bucket of [`SYNC_BUCKETS_US`], then the number of longer ones.
    pub syncs: [u64; BUCKETS],
    /// The total duration, in microseconds.
    pub us: u64,
    /// The duration of the last sync, in microseconds; 0 before the first.
    pub last_us: u64,
}

/// The counters behind [`SyncTimes`].
#[derive(Debug, Default)]
pub(crate) struct SyncHistogram {
    syncs: [AtomicU64; BUCKETS],
    us: AtomicU64,
    last_us: AtomicU64,
}

impl SyncHistogram {
    pub(crate) fn record(&self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let class = SYNC_BUCKETS_US.iter().position(|bound| us <= *bound);
        self.syncs[class.unwrap_or(BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
        self.us.fetch_add(us, Ordering::Relaxed);
        self.last_us.store(us, Ordering::Relaxed);
    }

    pub(crate) fn times(&self) -> SyncTimes {
        SyncTimes {
            syncs: self
                .syncs
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed)),
            us: self.us.load(Ordering::Relaxed),
            last_us: self.last_us.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_is_counted_in_the_first_histogram_bucket_that_fits() {
        let clock = SyncHistogram::default();
        for us in [100, 101, 2_000_000] {
            clock.record(Duration::from_micros(us));
        }
        let times = clock.times();
        assert_eq!(times.syncs[..3], [1, 1, 0]);
        assert_eq!(times.syncs[BUCKETS - 1], 1);
        assert_eq!((times.us, times.last_us), (2_000_201, 2_000_000));
    }
}
