//! The queues of a vhost, by name.
//!
//! Each entry keeps its hash. A map that had to read every name again in order to grow would hold
//! the metadata's lock for a second at a million queues. For the same reason, many queues are
//! spread over shards, which grow at different times.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;

use super::record::QueueRecord;

type Entry = (u64, Arc<QueueRecord>);

/// The number of queues at which the only shard is split.
const SPLIT_AT_QUEUES: usize = 10_000;
/// The number of shards from then on. A power of two.
const SHARDS: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct QueuesByName(Vec<HashTable<Entry>>);

impl Default for QueuesByName {
    fn default() -> Self {
        Self(vec![HashTable::new()])
    }
}

/// Returns the hash of a name, and a test for its entry.
fn search_for(name: &str) -> (u64, impl Fn(&Entry) -> bool) {
    let hash = FxBuildHasher.hash_one(name);
    let is_match = move |(own, record): &Entry| *own == hash && record.name.as_str() == name;
    (hash, is_match)
}

impl QueuesByName {
    #[inline]
    pub(super) fn get(&self, name: &str) -> Option<&Arc<QueueRecord>> {
        let (hash, is_match) = search_for(name);
        let shard = &self.0[self.shard_of(hash)];
        shard.find(hash, is_match).map(|(_, record)| record)
    }

    /// Adds a queue, or replaces the one with its name.
    pub(super) fn put(&mut self, record: Arc<QueueRecord>) {
        if self.0.len() == 1 && self.len() >= SPLIT_AT_QUEUES {
            self.split();
        }
        let (hash, is_match) = search_for(record.name.as_str());
        let shard = self.shard_of(hash);
        let entry = self.0[shard].entry(hash, is_match, |(hash, _)| *hash);
        entry.insert((hash, record));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Arc<QueueRecord>> {
        let (hash, is_match) = search_for(name);
        let shard = self.shard_of(hash);
        let ((_, record), _) = self.0[shard].find_entry(hash, is_match).ok()?.remove();
        Some(record)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<QueueRecord>> {
        self.0.iter().flatten().map(|(_, record)| record)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(HashTable::len).sum()
    }

    /// Uses bits from the middle of the hash, because a table uses those at both ends.
    #[inline]
    fn shard_of(&self, hash: u64) -> usize {
        usize::from(hash.to_le_bytes()[5]) & (self.0.len() - 1)
    }

    fn split(&mut self) {
        let before = std::mem::replace(&mut self.0, vec![HashTable::new(); SHARDS]);
        for (hash, record) in before.into_iter().flatten() {
            let shard = self.shard_of(hash);
            self.0[shard].insert_unique(hash, (hash, record), |(hash, _)| *hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, QueueId};
    use crate::names::{QueueName, VhostName};
    use crate::settings::QueueKind;

    fn record(name: &str) -> Arc<QueueRecord> {
        Arc::new(QueueRecord {
            id: QueueId(1),
            vhost: VhostName::new("/"),
            name: QueueName::new(name),
            kind: QueueKind::Classic,
            durable: false,
            exclusive_owner: None,
            declared_by: None,
            auto_delete: false,
            arguments: Default::default(),
            group: 0,
            home: NodeId(0),
            policy: None,
            operator_policy: None,
            additive_policies: Box::default(),
            earlier_arguments: Box::default(),
            paused: false,
            paused_until_ms: None,
            initial_offset: 0,
            is_default_dead_letter_queue: false,
            settings: Arc::default(),
        })
    }

    #[test]
    fn queues_are_found_replaced_and_removed_after_the_split() {
        let names = Vec::from_iter((0..=SPLIT_AT_QUEUES).map(|number| format!("q.{number}")));
        let mut queues = QueuesByName::default();
        for name in names.iter().chain(&names) {
            queues.put(record(name));
        }
        assert!(queues.0.iter().all(|shard| shard.len() < names.len() / 8));
        assert_eq!(queues.len(), names.len());
        assert_eq!(queues.values().count(), names.len());
        for name in &names {
            assert!(queues.get(name).is_some());
            assert!(queues.remove(name).is_some());
            assert!(queues.get(name).is_none());
        }
    }
}
