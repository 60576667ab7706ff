//! Remembers which channel last replied to which queue.
//!
//! Any channel can publish to any queue, so nothing is opened or declared for a reply. Using the
//! same channel again lets the broker reuse its route and its permission check.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::time::Instant;

use crate::config::ReplyCacheOptions;
use crate::snapshot::ReplyCacheCounts;

struct Entry {
    channel: u64,
    /// The key in `ReplyCache::by_use`.
    last_use: u64,
}

pub(crate) struct ReplyCache {
    options: ReplyCacheOptions,
    entries: HashMap<Arc<str>, Entry>,
    /// The least recently used queue is first.
    by_use: BTreeMap<u64, (Arc<str>, Instant)>,
    pub(super) counts: ReplyCacheCounts,
}

impl ReplyCache {
    pub(super) fn new(options: ReplyCacheOptions) -> Self {
        Self {
            options,
            entries: HashMap::new(),
            by_use: BTreeMap::new(),
            counts: ReplyCacheCounts::default(),
        }
    }

    pub(super) fn channel_for(&mut self, queue: &str) -> Option<u64> {
        self.evict();
        self.entries.get(queue).map(|entry| entry.channel)
    }

    /// Records the channel that a reply got.
    pub(super) fn record(&mut self, queue: &str, channel: u64) {
        let last_use = self.counts.hit + self.counts.miss;
        let queue: Arc<str> = queue.into();
        let previous = self
            .entries
            .insert(queue.clone(), Entry { channel, last_use });
        match &previous {
            Some(previous) if previous.channel == channel => self.counts.hit += 1,
            _ => self.counts.miss += 1,
        }
        if let Some(previous) = previous {
            self.by_use.remove(&previous.last_use);
        }
        self.by_use.insert(last_use, (queue, Instant::now()));
        self.evict();
    }

    fn evict(&mut self) {
        while let Some(oldest) = self.by_use.first_entry()
            && (self.entries.len() > self.options.size
                || oldest.get().1.elapsed() > self.options.ttl)
        {
            self.entries.remove(&oldest.remove().0);
            self.counts.evict += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_least_recently_used_and_the_expired_entries_are_evicted() {
        let ttl = Duration::from_secs(300);
        let mut cache = ReplyCache::new(ReplyCacheOptions { size: 2, ttl });
        for (queue, channel) in [("a", 1), ("b", 2), ("a", 1), ("c", 3), ("c", 4)] {
            cache.record(queue, channel);
        }
        assert_eq!(
            ["a", "b", "c"].map(|queue| cache.channel_for(queue)),
            [Some(1), None, Some(4)]
        );
        tokio::time::sleep(2 * ttl).await;
        assert_eq!(cache.channel_for("a"), None);
        assert_eq!(
            cache.counts,
            ReplyCacheCounts {
                hit: 1,
                miss: 4,
                evict: 3
            }
        );
    }
}
