//! Delays the next snapshot for a member after one has failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster::NodeId;
use parking_lot::Mutex;

const PAUSE_MIN: Duration = Duration::from_millis(200);
/// Well below the 30 s after which the log stops keeping entries for a snapshot without progress.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// When each receiver's last snapshot failed, and the pause after it.
#[derive(Default)]
pub(in crate::replication) struct SnapshotBackoff(Mutex<BTreeMap<NodeId, (Instant, Duration)>>);

impl SnapshotBackoff {
    pub(super) fn is_due(&self, receiver: NodeId, now: Instant) -> bool {
        let failures = self.0.lock();
        failures
            .get(&receiver)
            .is_none_or(|(at, pause)| now >= *at + *pause)
    }

    pub(super) fn record(&self, receiver: NodeId, has_failed: bool, now: Instant) {
        let mut failures = self.0.lock();
        let last = failures.remove(&receiver);
        if has_failed {
            let pause = last.map_or(PAUSE_MIN, |(_, pause)| (pause * 2).min(PAUSE_MAX));
            failures.insert(receiver, (now, pause));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit_and_ends_with_a_success() {
        let (backoff, node, now) = (SnapshotBackoff::default(), NodeId(2), Instant::now());
        let is_due = |ms| backoff.is_due(node, now + Duration::from_millis(ms));
        for ms in [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000] {
            backoff.record(node, true, now);
            assert!(!is_due(ms - 1) && is_due(ms));
        }
        assert!(backoff.is_due(NodeId(3), now));
        backoff.record(node, false, now);
        assert!(is_due(0));
    }
}
