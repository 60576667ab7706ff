//! Limits how often one kind of pattern is reported, for each client and for all together.

use super::recent_clients::is_within;
use crate::time::{Millis, Timestamp};

/// The shortest time between two reports of one client.
const CLIENT_INTERVAL: Millis = Millis(600_000);
/// The most reports in a minute. This also bounds the limiter's memory.
const REPORTS_PER_MINUTE: usize = 10;
const MINUTE: Millis = Millis(60_000);

/// The recent reports of one kind. `K` identifies a client.
#[derive(Debug)]
pub struct ReportLimiter<K> {
    recent: Vec<(Timestamp, K)>,
}

impl<K> Default for ReportLimiter<K> {
    fn default() -> Self {
        Self { recent: Vec::new() }
    }
}

impl<K: PartialEq> ReportLimiter<K> {
    /// Returns whether the client may be reported now, and if so records the report.
    pub fn admit(&mut self, now: Timestamp, client: K) -> bool {
        let recent = &mut self.recent;
        recent.retain(|(at, _)| is_within(now, *at, CLIENT_INTERVAL));
        let last_minute = recent.iter().filter(|(at, _)| is_within(now, *at, MINUTE));
        let is_admitted = last_minute.count() < REPORTS_PER_MINUTE
            && recent.iter().all(|(_, reported)| *reported != client);
        if is_admitted {
            recent.push((now, client));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_reported_every_ten_minutes_and_at_most_ten_clients_a_minute() {
        let mut limiter = ReportLimiter::default();
        let admitted = (0..100).filter(|client| limiter.admit(Timestamp(0), *client));
        assert_eq!(admitted.count(), 10);
        assert!(limiter.admit(Timestamp(61_000), 99));
        assert!(!limiter.admit(Timestamp(61_000), 0));
        assert!(limiter.admit(Timestamp(601_000), 0));
    }
}
