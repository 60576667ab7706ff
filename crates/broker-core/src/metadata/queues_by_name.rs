//! The queues of a vhost, by name.
//!
//! Each entry keeps its hash. A map that had to read every name again in order to grow would hold
//! the metadata's lock for a second at a million queues.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;

use super::record::QueueRecord;

type Entry = (u64, Arc<QueueRecord>);

#[derive(Clone, Debug, Default)]
pub(super) struct QueuesByName(HashTable<Entry>);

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
        self.0.find(hash, is_match).map(|(_, record)| record)
    }

    /// Adds a queue, or replaces the one with its name.
    pub(super) fn put(&mut self, record: Arc<QueueRecord>) {
        let (hash, is_match) = search_for(record.name.as_str());
        let entry = self.0.entry(hash, is_match, |(hash, _)| *hash);
        entry.insert((hash, record));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Arc<QueueRecord>> {
        let (hash, is_match) = search_for(name);
        let ((_, record), _) = self.0.find_entry(hash, is_match).ok()?.remove();
        Some(record)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<QueueRecord>> {
        self.0.iter().map(|(_, record)| record)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
