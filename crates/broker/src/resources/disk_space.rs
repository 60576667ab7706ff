//! Monitors the free space of the data directory's file system, and forecasts how long it will
//! last.
//!
//! The disk alarm blocks publishers when the free space falls below the limit, a reserve and the
//! pending copies together, or when inodes run out. The reserve is for the writes that free space
//! again: acks, and flushing the journal.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_core::Timestamp;
use parking_lot::Mutex;
use storage::{DiskUsage, FREE_INODES_MIN, Storage, StorageError};

use super::alarm::Alarms;
use super::pending_copies::PendingCopies;

/// The alarm is near when less than the volume divided by this can be used before it.
const NEAR_ALARM_DIVISOR: u64 = 50;

const SAMPLE_EVERY_MS: u64 = 1_000;
/// The number of samples kept, which covers five minutes.
const SAMPLES_MAX: usize = 300;
/// A disk that would be full later than this, in seconds, is not expected to fill.
const HORIZON_S: i128 = 365 * 86_400;

/// A linear forecast of disk usage, based on the last few minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Forecast {
    /// Average growth of the stored data in bytes per second. Negative if it shrinks. The journal
    /// counts only beyond its cap, because its growth ends there.
    pub growth_bytes_per_s: i64,
    /// Seconds until the disk alarm blocks publishers, or `None` if that is not expected.
    pub full_in_s: Option<u64>,
    /// The length of the observed period in seconds.
    pub watched_s: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    free_bytes: AtomicU64,
    /// The part of them that could be used before the alarm.
    spare_bytes: AtomicU64,
    lacks_inodes: AtomicBool,
    samples: Mutex<VecDeque<UsageSample>>,
}

#[derive(Clone, Copy, Debug)]
struct UsageSample {
    at: Timestamp,
    /// The size of the journal, up to its cap.
    journal_bytes: u64,
    /// The bytes by which the journal can still grow.
    journal_headroom_bytes: u64,
    /// All other usage, which no cap bounds.
    uncapped_bytes: u64,
}

impl UsageSample {
    fn new(at: Timestamp, usage: DiskUsage, journal_cap_bytes: u64) -> Self {
        let journal_bytes = usage.journal_bytes.min(journal_cap_bytes);
        Self {
            at,
            journal_bytes,
            journal_headroom_bytes: journal_cap_bytes - journal_bytes,
            uncapped_bytes: usage.total_bytes() - journal_bytes,
        }
    }
}

impl DiskSpace {
    /// Returns the free bytes at the last check.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Returns the size of the stored data and the free space together, or `u64::MAX` before the first
    /// check.
    pub(crate) fn volume_bytes(&self) -> u64 {
        let last = self.samples.lock().back().copied();
        let used_bytes = last.map_or(0, |last| last.journal_bytes + last.uncapped_bytes);
        match self.free_bytes().saturating_add(used_bytes) {
            0 => u64::MAX,
            bytes => bytes,
        }
    }

    /// Returns whether the free space is about to set the disk alarm, or has done so.
    pub(crate) fn is_alarm_near(&self) -> bool {
        let volume_bytes = self.volume_bytes();
        volume_bytes != u64::MAX
            && self.spare_bytes.load(Ordering::Relaxed) < volume_bytes / NEAR_ALARM_DIVISOR
    }

    /// Returns whether the file system was out of inodes at the last check.
    pub(crate) fn lacks_inodes(&self) -> bool {
        self.lacks_inodes.load(Ordering::Relaxed)
    }

    /// Measures the free space, and sets or clears the disk alarm. Returns whether the alarm
    /// changed.
    ///
    /// # Errors
    /// The data directory no longer exists, so further writes would go to unlinked files.
    pub(crate) fn check(
        &self,
        storage: &Storage,
        alarms: &Alarms,
        copies: &PendingCopies,
    ) -> Result<bool, StorageError> {
        let measure = || Ok::<_, StorageError>((storage.free_bytes()?, storage.free_inodes()?));
        match measure() {
            Ok(free) => Ok(self.update_alarm(storage, alarms, copies, free)),
            Err(error) if error.is_not_found() => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to determine free disk space");
                Ok(false)
            }
        }
    }

    fn update_alarm(
        &self,
        storage: &Storage,
        alarms: &Alarms,
        copies: &PendingCopies,
        (free_bytes, free_inodes): (u64, Option<u64>),
    ) -> bool {
        let (limit_bytes, reserve_bytes) = (alarms.disk_free_limit(), storage.reserve_bytes());
        let usable_bytes = free_bytes.checked_sub(limit_bytes.saturating_add(reserve_bytes));
        copies.set_bytes_max(usable_bytes.unwrap_or(0));
        let pending_copy_bytes = copies.bytes();
        let spare_bytes = usable_bytes.and_then(|bytes| bytes.checked_sub(pending_copy_bytes));
        let lacks_inodes = free_inodes.is_some_and(|free| free < FREE_INODES_MIN);
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.spare_bytes
            .store(spare_bytes.unwrap_or(0), Ordering::Relaxed);
        self.lacks_inodes.store(lacks_inodes, Ordering::Relaxed);

        let low = spare_bytes.is_none() || lacks_inodes || storage.is_disk_full();
        if !alarms.set_low_on_disk(low) {
            return false;
        }
        if low {
            tracing::error!(
                free_bytes,
                limit_bytes,
                reserve_bytes,
                pending_copy_bytes,
                free_inodes,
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
        let journal_cap_bytes = storage.journal_cap_bytes();
        samples.push_back(UsageSample::new(
            now,
            storage.disk_usage(),
            journal_cap_bytes,
        ));
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }

    /// Returns a forecast from the recent samples, or `None` if there are too few.
    pub(crate) fn forecast(&self) -> Option<Forecast> {
        let samples = self.samples.lock();
        let (first, last) = (*samples.front()?, *samples.back()?);
        drop(samples);
        forecast(first, last, self.spare_bytes.load(Ordering::Relaxed))
    }
}

fn forecast(first: UsageSample, last: UsageSample, available_bytes: u64) -> Option<Forecast> {
    let watched_ms = i128::from(last.at.0.checked_sub(first.at.0).filter(|ms| *ms > 0)?);
    let rate = |from: u64, to: u64| (i128::from(to) - i128::from(from)) * 1_000 / watched_ms;
    let growth = rate(first.uncapped_bytes, last.uncapped_bytes);
    let journal_growth = rate(first.journal_bytes, last.journal_bytes).max(0);
    let total_growth = growth + journal_growth;
    let (available, headroom) = (
        i128::from(available_bytes),
        i128::from(last.journal_headroom_bytes),
    );
    // The disk fills either while the journal still grows, or after it has reached its cap.
    let full_in_s = if journal_growth * available <= headroom * total_growth {
        (total_growth > 0).then(|| available / total_growth)
    } else {
        (growth > 0).then(|| (available - headroom) / growth)
    };
    let full_in_s = full_in_s.filter(|seconds| *seconds <= HORIZON_S);
    Some(Forecast {
        growth_bytes_per_s: i64::try_from(growth).unwrap_or(i64::MAX),
        full_in_s: full_in_s.and_then(|seconds| u64::try_from(seconds).ok()),
        watched_s: (watched_ms / 1_000) as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOURNAL_CAP_BYTES: u64 = 10_000;

    fn with_journal(at_s: u64, segment_bytes: u64, journal_bytes: u64) -> UsageSample {
        let usage = DiskUsage {
            journal_bytes,
            segment_bytes,
            ..DiskUsage::default()
        };
        UsageSample::new(Timestamp(at_s * 1_000), usage, JOURNAL_CAP_BYTES)
    }

    fn sample(at_s: u64, segment_bytes: u64) -> UsageSample {
        with_journal(at_s, segment_bytes, JOURNAL_CAP_BYTES)
    }

    #[test]
    fn the_journal_is_expected_to_grow_only_up_to_its_cap() {
        let after_ten_seconds = |segment_bytes, journal_bytes, available_bytes| {
            let last = with_journal(10, segment_bytes, journal_bytes);
            let found = forecast(with_journal(0, 0, 0), last, available_bytes).unwrap();
            (found.growth_bytes_per_s, found.full_in_s)
        };
        assert_eq!(after_ten_seconds(0, 4_000, 50_000), (0, None));
        // The disk has no space for the rest of the journal.
        assert_eq!(after_ten_seconds(0, 4_000, 2_000), (0, Some(5)));
        // The journal takes 6,000 of the free bytes, and segments the rest.
        assert_eq!(after_ten_seconds(1_000, 4_000, 50_000), (100, Some(440)));
        // A cluster's journal can exceed its cap.
        assert_eq!(after_ten_seconds(0, 15_000, 50_000), (500, Some(100)));
    }

    #[test]
    fn growth_that_would_take_years_predicts_no_full_disk() {
        let found = forecast(sample(0, 0), sample(10, 100), 1 << 40).unwrap();
        assert_eq!((found.growth_bytes_per_s, found.full_in_s), (10, None));
    }

    #[test]
    fn growth_predicts_when_publishers_will_be_blocked() {
        let found = forecast(sample(10, 1_000), sample(20, 6_000), 50_000);
        let expected = Forecast {
            growth_bytes_per_s: 500,
            full_in_s: Some(100),
            watched_s: 10,
        };
        assert_eq!(found, Some(expected));
    }

    #[test]
    fn shrinking_or_constant_usage_never_fills_the_disk() {
        for used_bytes in [0, 1_000] {
            let found = forecast(sample(10, 1_000), sample(20, used_bytes), 50_000);
            assert_eq!(found.and_then(|found| found.full_in_s), None);
        }
        assert_eq!(forecast(sample(10, 0), sample(10, 9), 1), None);
    }
}
