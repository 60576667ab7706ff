//! A bounded table of state about clients, which outlives their connections for a while.

use std::collections::BTreeMap;

use crate::time::{Millis, Timestamp};

/// The most entries in one table. While it is full, further clients are not tracked.
const ENTRIES_MAX: usize = 4_096;
/// The shortest time between two passes that drop expired entries.
const SWEEP_INTERVAL_MS: u64 = 1_000;

/// Maps clients to a state that expires `LIFETIME_MS` after it was last updated.
#[derive(Debug)]
pub(super) struct RecentClients<K, S, const LIFETIME_MS: u64> {
    entries: BTreeMap<K, (Timestamp, S)>,
    swept_at: Timestamp,
}

impl<K, S, const LIFETIME_MS: u64> Default for RecentClients<K, S, LIFETIME_MS> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            swept_at: Timestamp::default(),
        }
    }
}

impl<K: Ord, S: Default, const LIFETIME_MS: u64> RecentClients<K, S, LIFETIME_MS> {
    /// Returns the state of a client that is tracked. It may have expired.
    pub(super) fn get_mut(&mut self, client: &K) -> Option<&mut S> {
        self.entries.get_mut(client).map(|(_, state)| state)
    }

    /// Returns a client's state for an update, or `None` if the table has no room for it.
    pub(super) fn update(&mut self, now: Timestamp, client: K) -> Option<&mut S> {
        if now.0.abs_diff(self.swept_at.0) >= SWEEP_INTERVAL_MS {
            self.swept_at = now;
            let lifetime = Millis(LIFETIME_MS);
            self.entries
                .retain(|_, (at, _)| is_within(now, *at, lifetime));
        }
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&client) {
            return None;
        }
        let (updated_at, state) = self.entries.entry(client).or_default();
        *updated_at = now;
        Some(state)
    }
}

/// Returns whether `at` is at most `span` away from `now`. Both directions count, so that nothing
/// is kept for longer because the clock was set back.
pub(super) fn is_within(now: Timestamp, at: Timestamp, span: Millis) -> bool {
    now.0.abs_diff(at.0) <= span.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_takes_new_clients_only_after_others_have_expired() {
        let mut table = RecentClients::<usize, u8, 2_000>::default();
        let tracked = (0..2 * ENTRIES_MAX).filter(|id| table.update(Timestamp(0), *id).is_some());
        assert_eq!(tracked.count(), ENTRIES_MAX);
        assert!(table.update(Timestamp(1_500), 0).is_some());
        assert!(table.update(Timestamp(1_500), ENTRIES_MAX).is_none());
        assert!(table.update(Timestamp(3_000), ENTRIES_MAX).is_some());
        assert_eq!(table.entries.len(), 2);
    }
}
