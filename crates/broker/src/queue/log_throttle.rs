//! Throttles a queue's recurring incidents. Every occurrence is counted, but at most one event per
//! kind is reported each minute.

use broker_core::{Millis, Timestamp};

use super::segments::unreadable::UnreadableRetries;

/// The shortest interval between two events of one kind in one queue.
const REPORT_INTERVAL: Millis = Millis(60_000);

/// A queue's throttles, one for each kind of incident.
#[derive(Debug, Default)]
pub(crate) struct LogThrottles {
    /// Publishes that the queue refused because it was full.
    pub(crate) refusals: LogThrottle,
    /// Messages that could not be read from disk.
    pub(crate) unreadable: LogThrottle,
    /// Messages whose delivery time is not an integer.
    pub(crate) invalid_headers: LogThrottle,
    /// Deduplication keys that were forgotten early.
    pub(crate) forgotten_keys: LogThrottle,
    /// The unreadable messages that wait for a retry.
    pub(crate) retries: UnreadableRetries,
}

/// Counts and throttles one kind of incident. Guarded by the queue's lock.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    /// The occurrences since the queue was created or recovered on this node.
    total: u64,
    last_at: Option<Timestamp>,
    reported_at: Option<Timestamp>,
    unreported: u64,
}

impl LogThrottle {
    /// Counts `more` occurrences. If an event is due, returns the number that it must report.
    pub(crate) fn add(&mut self, now: Timestamp, more: u64) -> Option<u64> {
        self.total += more;
        self.unreported += more;
        self.last_at = Some(now);
        if self
            .reported_at
            .is_some_and(|logged_at| now.since(logged_at) < REPORT_INTERVAL)
        {
            return None;
        }
        self.reported_at = Some(now);
        Some(std::mem::take(&mut self.unreported))
    }

    /// Returns the total number of occurrences, and the time of the last one.
    pub(crate) fn total_and_last(&self) -> Option<(u64, Timestamp)> {
        Some((self.total, self.last_at?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_incident_is_logged_once_a_minute_and_counted_in_full() {
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.add(Timestamp(5), 1), Some(1));
        for at in 0..1_000 {
            assert_eq!(throttle.add(Timestamp(6 + at), 1), None);
        }
        assert_eq!(throttle.add(Timestamp(60_005), 2), Some(1_002));
        assert_eq!(throttle.total, 1_003);
        assert_eq!(throttle.last_at, Some(Timestamp(60_005)));
    }
}
