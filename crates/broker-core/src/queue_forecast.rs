//! Forecasts the disk space that the messages of one queue take.
//!
//! [`RecentArrivals`] records what the queue has received in the last few minutes, and turns that
//! into a [`QueueForecast`]. The worst case is a *stall*: one message occupies the consumers until
//! its acknowledgement timeout, on every delivery that the delivery limit allows, while publishers
//! continue. All figures count live messages, so they do not depend on the traffic that merely
//! passes through the journal. A stream has no stall, and grows until its retention applies.

use crate::queue::QueueCounts;
use crate::settings::{DeliveryLimitCounts, Overflow, QueueKind, QueueSettings};
use crate::stream::Retention;
use crate::time::Timestamp;

/// The approximate bytes that a stored message takes beside those that length limits count.
const MESSAGE_OVERHEAD_BYTES: u64 = 100;

/// The longest period over which rates are averaged.
const PERIOD_MAX_MS: u64 = 300_000;
/// The shortest period, so that a single burst does not count as a very high rate.
const PERIOD_MIN_MS: u64 = 10_000;

/// A number of messages and their bytes, as length limits count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageVolume {
    /// The number of messages.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

impl MessageVolume {
    /// Returns the messages that a durable queue of this type keeps on disk.
    pub fn stored(kind: QueueKind, counts: &QueueCounts) -> Self {
        let (messages, bytes) = match kind {
            QueueKind::Quorum | QueueKind::Stream => (counts.messages(), counts.bytes()),
            QueueKind::Classic => (counts.persistent, counts.persistent_bytes),
        };
        Self { messages, bytes }
    }

    fn disk_bytes(self) -> u64 {
        self.bytes + self.messages * MESSAGE_OVERHEAD_BYTES
    }
}

/// A forecast for one queue, at its recent publish rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueForecast {
    /// The bytes per second that arrive and are stored.
    pub incoming_bytes_per_s: u64,
    /// The change of the stored bytes per second. Negative if they shrink.
    pub growth_bytes_per_s: i64,
    /// The period over which both rates are averaged, in seconds.
    pub watched_s: u64,
    /// The longest stall in seconds, or `None` if no setting ends it.
    pub worst_case_s: Option<u64>,
    /// The stored bytes at the end of that stall, or `None` if no setting bounds them.
    pub worst_case_bytes: Option<u64>,
}

/// The messages that a queue has recently received for storage. It needs no timer: arrivals
/// themselves take the two samples that rates are measured from.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentArrivals {
    total: MessageVolume,
    older: ArrivalSample,
    newer: ArrivalSample,
}

#[derive(Clone, Copy, Debug, Default)]
struct ArrivalSample {
    at: Timestamp,
    total: MessageVolume,
    stored_bytes: u64,
}

impl RecentArrivals {
    /// Counts messages before they are enqueued. `stored` returns what the queue has without them,
    /// and is called only every few minutes.
    #[inline]
    pub fn record(
        &mut self,
        now: Timestamp,
        arrived: MessageVolume,
        stored: impl FnOnce() -> MessageVolume,
    ) {
        if now.0.abs_diff(self.newer.at.0) >= PERIOD_MAX_MS / 2 {
            self.take_sample(now, stored());
        }
        self.total.messages += arrived.messages;
        self.total.bytes += arrived.bytes;
    }

    #[cold]
    fn take_sample(&mut self, now: Timestamp, stored: MessageVolume) {
        let sample = ArrivalSample {
            at: now,
            total: self.total,
            stored_bytes: stored.disk_bytes(),
        };
        // If the clock was set back, no period can be measured from the earlier sample.
        self.older = if self.newer.at < now {
            self.newer
        } else {
            sample
        };
        self.newer = sample;
    }

    /// Returns the forecast for a durable queue with these settings and counts. Both rates are 0 if
    /// nothing has arrived for some minutes.
    pub fn forecast(
        &self,
        now: Timestamp,
        kind: QueueKind,
        settings: &QueueSettings,
        counts: &QueueCounts,
    ) -> QueueForecast {
        let stored_bytes = MessageVolume::stored(kind, counts).disk_bytes();
        let is_recent = |sample: &ArrivalSample| now.0.abs_diff(sample.at.0) <= PERIOD_MAX_MS;
        let start = [self.older, self.newer].into_iter().find(is_recent);
        let start = start.unwrap_or(ArrivalSample {
            at: Timestamp(now.0.saturating_sub(PERIOD_MAX_MS)),
            total: self.total,
            stored_bytes,
        });
        let period_ms = now.since(start.at).0.max(PERIOD_MIN_MS);
        let arrived = MessageVolume {
            messages: self.total.messages - start.total.messages,
            bytes: self.total.bytes - start.total.bytes,
        };
        let grown_bytes = i128::from(stored_bytes) - i128::from(start.stored_bytes);
        let growth = grown_bytes * 1_000 / i128::from(period_ms);
        let growth_ms = match kind {
            _ if arrived.messages == 0 => Some(0),
            QueueKind::Stream => stream_growth_ms_max(settings, counts, arrived, period_ms),
            QueueKind::Classic | QueueKind::Quorum => {
                growth_ms_max(settings, counts, arrived, period_ms)
            }
        };
        let added_bytes = growth_ms.and_then(|ms| scale(arrived.disk_bytes(), ms, period_ms));
        QueueForecast {
            incoming_bytes_per_s: scale(arrived.disk_bytes(), 1_000, period_ms).unwrap_or(0),
            growth_bytes_per_s: i64::try_from(growth).unwrap_or(i64::MAX),
            watched_s: period_ms / 1_000,
            worst_case_s: stall_ms_max(settings).map(|ms| ms.div_ceil(1_000)),
            worst_case_bytes: added_bytes.map(|added| stored_bytes.saturating_add(added)),
        }
    }
}

/// Returns the longest stall. A message is delivered once more than its delivery limit.
fn stall_ms_max(settings: &QueueSettings) -> Option<u64> {
    // A timeout is not a failure, so with `Failures` it never brings a message to its limit.
    if settings.delivery_limit_counts == DeliveryLimitCounts::Failures {
        return None;
    }
    let deliveries = u64::from(settings.delivery_limit?) + 1;
    Some(settings.consumer_timeout_ms?.saturating_mul(deliveries))
}

/// Returns how long a stalled queue can grow if it receives `arrived` every `period_ms`: until the
/// stall ends, its messages expire as fast as they arrive, or it reaches a limit.
fn growth_ms_max(
    settings: &QueueSettings,
    counts: &QueueCounts,
    arrived: MessageVolume,
    period_ms: u64,
) -> Option<u64> {
    let messages = counts.ready + counts.delayed;
    let bytes = counts.ready_bytes + counts.delayed_bytes;
    let limits = [
        (settings.max_length, messages, arrived.messages),
        (settings.capacity_messages, messages, arrived.messages),
        (settings.max_length_bytes, bytes, arrived.bytes),
        (settings.capacity_bytes, bytes, arrived.bytes),
    ];
    limits
        .into_iter()
        .filter(|_| settings.overflow != Overflow::FlowToDisk)
        .filter_map(|(limit, used, added)| scale(limit?.saturating_sub(used), period_ms, added))
        .chain(settings.message_ttl_ms)
        .chain(stall_ms_max(settings))
        .min()
}

/// Returns how long a stream can grow if it receives `arrived` every `period_ms`. Retention removes
/// whole segments, so the size limit is exceeded by one, and a message can reach twice the age limit.
fn stream_growth_ms_max(
    settings: &QueueSettings,
    counts: &QueueCounts,
    arrived: MessageVolume,
    period_ms: u64,
) -> Option<u64> {
    let retention = Retention::of(settings);
    let by_size = retention.max_bytes.and_then(|limit| {
        let largest = limit.saturating_add(retention.segment_bytes);
        let room = largest.saturating_sub(counts.bytes());
        scale(room, period_ms, arrived.bytes)
    });
    let by_age = retention.max_age.map(|age| age.0.saturating_mul(2));
    by_size.into_iter().chain(by_age).min()
}

/// Returns `value × factor / divisor`, rounded up and saturated, or `None` if the divisor is 0.
fn scale(value: u64, factor: u64, divisor: u64) -> Option<u64> {
    let product = u128::from(value) * u128::from(factor);
    let scaled = (divisor > 0).then(|| product.div_ceil(u128::from(divisor)))?;
    Some(u64::try_from(scaled).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::QuorumDefaults;

    /// One message that takes 1,000 bytes on disk.
    const MESSAGE: MessageVolume = MessageVolume {
        messages: 1,
        bytes: 1_000 - MESSAGE_OVERHEAD_BYTES,
    };

    fn second(number: u64) -> Timestamp {
        Timestamp(1_000_000_000 + number * 1_000)
    }

    /// Returns the arrivals of one message a second, each of which was consumed at once.
    fn steady(seconds: std::ops::Range<u64>) -> RecentArrivals {
        let mut arrivals = RecentArrivals::default();
        for number in seconds {
            arrivals.record(second(number), MESSAGE, MessageVolume::default);
        }
        arrivals
    }

    fn forecast(
        arrivals: &RecentArrivals,
        at_s: u64,
        ready: u64,
        change: impl FnOnce(&mut QueueSettings),
    ) -> QueueForecast {
        let mut settings = QueueSettings::of_kind(QueueKind::Quorum, &QuorumDefaults::default());
        change(&mut settings);
        let counts = QueueCounts {
            ready,
            ready_bytes: ready * MESSAGE.bytes,
            ..QueueCounts::default()
        };
        arrivals.forecast(second(at_s), QueueKind::Quorum, &settings, &counts)
    }

    #[test]
    fn a_queue_that_keeps_up_does_not_grow_but_has_a_worst_case() {
        let expected = QueueForecast {
            incoming_bytes_per_s: 1_000,
            growth_bytes_per_s: 0,
            watched_s: 250,
            worst_case_s: Some(21 * 1_800),
            worst_case_bytes: Some(21 * 1_800 * 1_000),
        };
        assert_eq!(forecast(&steady(0..1_000), 1_000, 0, |_| {}), expected);
    }

    #[test]
    fn a_backlog_counts_as_growth_and_is_part_of_the_worst_case() {
        let found = forecast(&steady(0..100), 100, 50, |settings| {
            settings.consumer_timeout_ms = Some(60_000);
            settings.delivery_limit = Some(0);
        });
        assert_eq!(found.growth_bytes_per_s, 500);
        assert_eq!(found.worst_case_s, Some(60));
        assert_eq!(found.worst_case_bytes, Some(110_000));
    }

    #[test]
    fn limits_and_expiry_bound_the_worst_case() {
        let arrivals = steady(0..100);
        let bytes =
            |change: fn(&mut QueueSettings)| forecast(&arrivals, 100, 5, change).worst_case_bytes;
        assert_eq!(bytes(|s| s.max_length = Some(20)), Some(20_000));
        assert_eq!(bytes(|s| s.capacity_bytes = Some(9_000)), Some(10_000));
        assert_eq!(bytes(|s| s.message_ttl_ms = Some(7_000)), Some(12_000));
        let ignored = bytes(|s| {
            s.max_length = Some(20);
            s.overflow = Overflow::FlowToDisk;
        });
        assert_eq!(ignored, bytes(|_| {}));
    }

    #[test]
    fn scheduled_messages_use_up_a_limit() {
        let settings = QueueSettings {
            max_length: Some(20),
            ..QueueSettings::default()
        };
        let counts = QueueCounts {
            delayed: 15,
            delayed_bytes: 15 * MESSAGE.bytes,
            ..QueueCounts::default()
        };
        let found = steady(0..100).forecast(second(100), QueueKind::Quorum, &settings, &counts);
        assert_eq!(found.worst_case_bytes, Some(20_000));
    }

    #[test]
    fn retention_bounds_the_worst_case_of_a_stream() {
        let arrivals = steady(0..100);
        let bytes = |max_length_bytes, max_age_ms| {
            let settings = QueueSettings {
                max_length_bytes,
                max_age_ms,
                segment_bytes: Some(2 * MESSAGE.bytes),
                ..QueueSettings::default()
            };
            let counts = QueueCounts::default();
            let found = arrivals.forecast(second(100), QueueKind::Stream, &settings, &counts);
            found.worst_case_bytes
        };
        assert_eq!(bytes(None, None), None);
        assert_eq!(bytes(Some(10 * MESSAGE.bytes), None), Some(12_000));
        assert_eq!(bytes(None, Some(7_000)), Some(14_000));
        assert_eq!(bytes(Some(10 * MESSAGE.bytes), Some(3_000)), Some(6_000));
    }

    #[test]
    fn a_stall_that_nothing_ends_has_no_bound() {
        let changes: [fn(&mut QueueSettings); 3] = [
            |s| s.delivery_limit = None,
            |s| s.consumer_timeout_ms = None,
            |s| s.delivery_limit_counts = DeliveryLimitCounts::Failures,
        ];
        for change in changes {
            let found = forecast(&steady(0..100), 100, 0, change);
            assert_eq!((found.worst_case_s, found.worst_case_bytes), (None, None));
        }
    }

    #[test]
    fn old_arrivals_do_not_count_even_if_the_clock_was_set_back() {
        let idle = forecast(&steady(0..100), 1_000, 3, |_| {});
        assert_eq!((idle.incoming_bytes_per_s, idle.growth_bytes_per_s), (0, 0));
        assert_eq!(idle.worst_case_bytes, Some(3_000));
        for at_s in [0, 9_000] {
            let mut arrivals = steady(5_000..5_100);
            arrivals.record(second(at_s), MESSAGE, MessageVolume::default);
            let found = forecast(&arrivals, at_s, 0, |_| {});
            assert_eq!((found.incoming_bytes_per_s, found.watched_s), (100, 10));
        }
    }
}
