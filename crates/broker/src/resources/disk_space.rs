//! Monitors the free space of the data directory's file system, and forecasts how long it will
//! last.
//!
//! The disk alarm blocks publishers when the free space falls below the limit plus a reserve. The
//! reserve is for the writes that free space again: acks, and flushing the journal.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::Timestamp;
use parking_lot::Mutex;
use storage::{Storage, StorageError};

use super::alarm::Alarms;

/// Space that is kept free above the limit. Acks must be written before they free any space.
pub const RESERVE_FOR_ACKS_BYTES: u64 = 64 << 20;

const SAMPLE_EVERY_MS: u64 = 1_000;
/// The number of samples kept, which covers five minutes.
const SAMPLES_MAX: usize = 300;

/// A linear forecast of disk usage, based on the last few minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Forecast {
    /// Average growth of the stored data in bytes per second. Negative if it shrinks.
    pub growth_bytes_per_s: i64,
    /// Seconds until the disk alarm blocks publishers, or `None` if usage is not growing.
    pub full_in_s: Option<u64>,
    /// The length of the observed period in seconds.
    pub watched_s: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    free_bytes: AtomicU64,
    samples: Mutex<VecDeque<UsageSample>>,
}

#[derive(Clone, Copy, Debug)]
struct UsageSample {
    at: Timestamp,
    used_bytes: u64,
}

impl DiskSpace {
    /// Returns the free bytes at the last check.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Measures the free space, and sets or clears the disk alarm. Returns whether the alarm
    /// changed.
    ///
    /// # Errors
    /// The data directory no longer exists, so further writes would go to unlinked files.
    pub(crate) fn check(&self, storage: &Storage, alarms: &Alarms) -> Result<bool, StorageError> {
        match storage.free_bytes() {
            Ok(free_bytes) => Ok(self.update_alarm(storage, alarms, free_bytes)),
            Err(error) if error.is_not_found() => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to determine free disk space");
                Ok(false)
            }
        }
    }

    fn update_alarm(&self, storage: &Storage, alarms: &Alarms, free_bytes: u64) -> bool {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);

        let limit_bytes = alarms.disk_free_limit();
        let low = free_bytes < limit_bytes.saturating_add(RESERVE_FOR_ACKS_BYTES)
            || storage.is_disk_full();
        if !alarms.set_low_on_disk(low) {
            return false;
        }
        if low {
            tracing::error!(
                free_bytes,
                limit_bytes,
                reserve_bytes = RESERVE_FOR_ACKS_BYTES,
                "MST-1008 : Store overfull, flow control will be enforced (disk alarm set: \
                 publishers are blocked until disk space is freed; deliveries and acks \
                 continue)"
            );
        } else {
            tracing::info!(
                free_bytes,
                limit_bytes,
                "MST-1009 : Store overfull condition cleared (disk alarm cleared: it no longer \
                 blocks publishers)"
            );
        }
        if let Err(error) = storage.set_low_disk(low) {
            tracing::warn!(%error, "failed to delete unused journal files");
        }
        true
    }

    /// Records the disk usage for the forecast, at most once a second.
    pub(crate) fn sample(&self, storage: &Storage, now: Timestamp) {
        let mut samples = self.samples.lock();
        let last = samples.back().map(|sample| sample.at);
        if last.is_some_and(|last| now.0 < last.0 + SAMPLE_EVERY_MS) {
            return;
        }
        let used_bytes = storage.disk_usage().total_bytes();
        samples.push_back(UsageSample {
            at: now,
            used_bytes,
        });
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }

    /// Returns a forecast from the recent samples, or `None` if there are too few.
    pub(crate) fn forecast(&self, limit_bytes: u64) -> Option<Forecast> {
        let samples = self.samples.lock();
        let (first, last) = (*samples.front()?, *samples.back()?);
        drop(samples);
        let room_bytes = self
            .free_bytes()
            .saturating_sub(limit_bytes.saturating_add(RESERVE_FOR_ACKS_BYTES));
        forecast(first, last, room_bytes)
    }
}

fn forecast(first: UsageSample, last: UsageSample, room_bytes: u64) -> Option<Forecast> {
    let watched_ms = i128::from(last.at.0.checked_sub(first.at.0).filter(|ms| *ms > 0)?);
    let grown_bytes = i128::from(last.used_bytes) - i128::from(first.used_bytes);
    let growth = grown_bytes * 1_000 / watched_ms;
    let full_in_s = (growth > 0).then(|| i128::from(room_bytes) / growth);
    Some(Forecast {
        growth_bytes_per_s: i64::try_from(growth).unwrap_or(i64::MAX),
        full_in_s: full_in_s.and_then(|seconds| u64::try_from(seconds).ok()),
        watched_s: (watched_ms / 1_000) as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at_s: u64, used_bytes: u64) -> UsageSample {
        UsageSample {
            at: Timestamp(at_s * 1_000),
            used_bytes,
        }
    }

    #[test]
    fn growth_says_when_publishers_will_be_held() {
        let found = forecast(sample(10, 1_000), sample(20, 6_000), 50_000);
        let expected = Forecast {
            growth_bytes_per_s: 500,
            full_in_s: Some(100),
            watched_s: 10,
        };
        assert_eq!(found, Some(expected));
    }

    #[test]
    fn what_shrinks_or_stays_never_fills_the_disk() {
        for used_bytes in [0, 1_000] {
            let found = forecast(sample(10, 1_000), sample(20, used_bytes), 50_000);
            assert_eq!(found.and_then(|found| found.full_in_s), None);
        }
        assert_eq!(forecast(sample(10, 0), sample(10, 9), 1), None);
    }
}
