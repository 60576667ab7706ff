//! Caches the footer entries of an open segment, so that closing it need not read the items back.
//! All open segments share one memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::format::FooterEntry;

/// The most entries that all open segments of a tier cache together: 24 MiB.
pub(super) const ENTRIES_MAX: u64 = 1 << 20;
/// Entries that are reserved at once.
const RESERVED_AT_ONCE: u64 = 256;

/// Entries of one open segment.
#[derive(Debug)]
pub(super) struct FooterCache {
    entries: Vec<FooterEntry>,
    reserved: u64,
    /// The remainder of the shared budget, in entries.
    budget: Arc<AtomicU64>,
}

impl FooterCache {
    pub(super) fn new(budget: &Arc<AtomicU64>) -> Self {
        Self {
            entries: Vec::new(),
            reserved: 0,
            budget: Arc::clone(budget),
        }
    }

    /// Caches one more entry. Returns false if the budget is exhausted; the cache is then
    /// incomplete and useless.
    pub(super) fn push(&mut self, entry: FooterEntry) -> bool {
        if self.entries.len() as u64 == self.reserved && !self.reserve() {
            return false;
        }
        self.entries.push(entry);
        true
    }

    fn reserve(&mut self) -> bool {
        let take = |left: u64| left.checked_sub(RESERVED_AT_ONCE);
        let taken = self
            .budget
            .try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if taken.is_ok() {
            self.reserved += RESERVED_AT_ONCE;
            self.entries.reserve(RESERVED_AT_ONCE as usize);
        }
        taken.is_ok()
    }

    pub(super) fn entries(&self) -> &[FooterEntry] {
        &self.entries
    }
}

impl Drop for FooterCache {
    fn drop(&mut self) {
        self.budget.fetch_add(self.reserved, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: FooterEntry = FooterEntry {
        id: 1,
        offset: 2,
        len: 3,
        attributes: 4,
    };

    #[test]
    fn footer_cache_budget_is_shared_between_segments_until_released() {
        let budget = Arc::new(AtomicU64::new(2 * RESERVED_AT_ONCE));
        let mut first = FooterCache::new(&budget);
        for _ in 0..=RESERVED_AT_ONCE {
            assert!(first.push(ENTRY));
        }
        let mut second = FooterCache::new(&budget);
        assert!(!second.push(ENTRY));
        assert_eq!(first.entries().len() as u64, RESERVED_AT_ONCE + 1);
        drop(first);
        assert!(second.push(ENTRY));
        drop(second);
        assert_eq!(budget.load(Ordering::Relaxed), 2 * RESERVED_AT_ONCE);
    }
}
