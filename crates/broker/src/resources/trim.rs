//! Decides when to trim the heap, that is, to return freed memory to the operating system.
//!
//! Without trimming, a queue that was deep an hour ago could raise the memory alarm or keep it
//! raised. The caller supplies the time and the measurements, and does the trim.

use broker_core::{Millis, Timestamp};

/// The least unexplained memory that is worth a trim.
const TRIM_BYTES_MIN: u64 = 64 << 20;
/// Near an alarm, the resident memory divided by this is enough.
const NEAR_ALARM_DIVISOR: u64 = 8;
/// A trim is effective if it frees more than the resident memory divided by this.
const EFFECTIVE_DIVISOR: u64 = 16;
/// The shortest regular interval between trims. Each ineffective trim doubles the interval.
const INTERVAL_MIN: Millis = Millis(10_000);
const INTERVAL_MAX: Millis = Millis(600_000);
/// The interval that applies when unexplained memory has grown by [`TRIM_BYTES_MIN`] since the last
/// trim. Otherwise half of a backlog's memory would be freed blocks.
const INTERVAL_GROWING: Millis = Millis(200);
/// The shortest interval during an alarm, which may last only because freed memory is still resident.
const INTERVAL_ALARM_MIN: Millis = Millis(500);
/// A trim blocks the allocator. During an alarm, the interval is at least its duration times this.
const ALARM_PAUSE_FACTOR: u64 = 20;
/// For how long after a purge the logs of the replica groups are expected to grow again.
const LOG_REUSE_TIME: Millis = Millis(30_000);

/// How close the process is to its watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryLevel {
    /// Below half of it.
    Low,
    Normal,
    NearAlarm,
    Alarm,
}

#[derive(Debug)]
pub(crate) struct TrimSchedule {
    interval: Millis,
    alarm_interval: Millis,
    last_at: Option<Timestamp>,
    /// The memory that messages did not account for after the last trim.
    last_unexplained_bytes: u64,
    /// When the logs were last purged, and the most memory that they take.
    log_purge: Option<(Timestamp, u64)>,
}

impl Default for TrimSchedule {
    fn default() -> Self {
        Self {
            interval: INTERVAL_MIN,
            alarm_interval: INTERVAL_MIN,
            last_at: None,
            last_unexplained_bytes: 0,
            log_purge: None,
        }
    }
}

impl TrimSchedule {
    /// Returns whether to trim now. The process uses `used_bytes`, of which messages account for
    /// `explained_bytes`.
    pub(crate) fn is_due(
        &mut self,
        now: Timestamp,
        used_bytes: u64,
        explained_bytes: u64,
        level: MemoryLevel,
    ) -> bool {
        let log_bytes = self
            .log_purge
            .filter(|(at, _)| level == MemoryLevel::Low && now.0.abs_diff(at.0) < LOG_REUSE_TIME.0)
            .map_or(0, |(_, bytes)| bytes);
        let unexplained_bytes = used_bytes.saturating_sub(explained_bytes);
        let bytes_min = match level {
            MemoryLevel::Low | MemoryLevel::Normal => TRIM_BYTES_MIN,
            MemoryLevel::NearAlarm | MemoryLevel::Alarm => {
                TRIM_BYTES_MIN.min(used_bytes / NEAR_ALARM_DIVISOR)
            }
        };
        let timeout = match level {
            _ if unexplained_bytes >= self.last_unexplained_bytes + bytes_min => INTERVAL_GROWING,
            MemoryLevel::Alarm => self.alarm_interval,
            MemoryLevel::NearAlarm => INTERVAL_MIN,
            MemoryLevel::Low | MemoryLevel::Normal => self.interval,
        };
        let waits = self
            .last_at
            .is_some_and(|last| now.since(last).0 < timeout.0);
        if waits || unexplained_bytes < bytes_min.max(log_bytes) {
            return false;
        }
        self.last_at = Some(now);
        // The duration of this trim is not known yet.
        self.alarm_interval = INTERVAL_MIN;
        self.last_unexplained_bytes = unexplained_bytes;
        true
    }

    /// Records that the logs, which take up to `bytes_max`, have been purged. A busy cluster fills them
    /// again at once, and after a trim that would cost a fault for each page.
    pub(crate) fn record_log_purge(&mut self, now: Timestamp, bytes_max: u64) {
        self.log_purge = Some((now, bytes_max));
    }

    /// Shortens the interval again, because much memory is being freed that belongs to no message.
    pub(crate) fn expect_freed_memory(&mut self) {
        self.interval = INTERVAL_MIN;
    }

    /// Records the resident memory before and after a trim, and its duration.
    pub(crate) fn record_trim(&mut self, before_bytes: u64, after_bytes: u64, duration: Millis) {
        let pause_ms = duration.0 * ALARM_PAUSE_FACTOR;
        self.alarm_interval = Millis(pause_ms.clamp(INTERVAL_ALARM_MIN.0, INTERVAL_MIN.0));
        let freed_bytes = before_bytes.saturating_sub(after_bytes);
        self.last_unexplained_bytes = self.last_unexplained_bytes.saturating_sub(freed_bytes);
        let helped = freed_bytes > before_bytes / EFFECTIVE_DIVISOR;
        self.interval = if helped {
            INTERVAL_MIN
        } else {
            Millis((self.interval.0 * 2).min(INTERVAL_MAX.0))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::MemoryLevel::{Alarm, Low, NearAlarm, Normal};
    use super::*;

    const MIB: u64 = 1 << 20;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000)
    }

    #[test]
    fn memory_that_messages_account_for_causes_no_trim() {
        let mut freed = TrimSchedule::default();
        assert!(!freed.is_due(at(0), 1_000 * MIB, 950 * MIB, Normal));
        assert!(!freed.is_due(at(1), 60 * MIB, 0, Normal));
        assert!(freed.is_due(at(2), 1_000 * MIB, 100 * MIB, Normal));
    }

    #[test]
    fn the_memory_of_purged_logs_is_kept_for_a_while_and_only_far_from_the_watermark() {
        let is_due = |second, used_mib: u64, level| {
            let mut freed = TrimSchedule::default();
            freed.record_log_purge(at(0), 256 * MIB);
            freed.is_due(at(second), used_mib * MIB, 0, level)
        };
        assert!(!is_due(29, 255, Low));
        assert!(is_due(30, 255, Low));
        assert!(is_due(29, 256, Low));
        assert!(is_due(29, 255, Normal));
    }

    #[test]
    fn attempts_that_do_not_help_become_rare_but_not_near_an_alarm() {
        let mut freed = TrimSchedule::default();
        let mut attempts = |level: MemoryLevel, from: u64| {
            let mut count = 0;
            for second in from..from + 3_600 {
                if freed.is_due(at(second), 500 * MIB, 0, level) {
                    count += 1;
                    freed.record_trim(500 * MIB, 490 * MIB, Millis(1));
                }
            }
            count
        };
        assert!((5..15).contains(&attempts(Normal, 0)));
        assert_eq!(attempts(NearAlarm, 10_000), 360);
        assert!(freed.is_due(at(20_000), 500 * MIB, 0, Normal));
        freed.record_trim(500 * MIB, 100 * MIB, Millis(1));
        assert!(freed.is_due(at(20_010), 500 * MIB, 0, Normal));
    }

    #[test]
    fn fast_growth_is_checked_soon_and_once_for_each_increase() {
        let mut freed = TrimSchedule::default();
        assert!(freed.is_due(at(0), 100 * MIB, 0, Normal));
        freed.record_trim(100 * MIB, 90 * MIB, Millis(1));
        assert!(!freed.is_due(at(2), 150 * MIB, 0, Normal), "60 MiB more");
        assert!(freed.is_due(at(3), 160 * MIB, 0, Normal), "70 MiB more");
        freed.record_trim(160 * MIB, 155 * MIB, Millis(1));
        assert!(!freed.is_due(at(5), 160 * MIB, 0, Normal));
    }

    #[test]
    fn during_an_alarm_trims_are_as_frequent_as_their_duration_allows() {
        for (duration_ms, interval_ms) in [(1, 500), (100, 2_000), (900, 10_000)] {
            let mut freed = TrimSchedule::default();
            assert!(freed.is_due(at(0), 140 * MIB, 0, Alarm));
            freed.record_trim(140 * MIB, 135 * MIB, Millis(duration_ms));
            assert!(!freed.is_due(Timestamp(interval_ms - 1), 135 * MIB, 0, Alarm));
            assert!(freed.is_due(Timestamp(interval_ms), 135 * MIB, 0, Alarm));
        }
    }
}
