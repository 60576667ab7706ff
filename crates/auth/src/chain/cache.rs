//! A bounded cache of a back end's answers.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use settings::AuthCache;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The salted hash of a question. It has a fixed size, and the cache holds no password.
pub(super) type CacheKey = [u8; 32];

pub(super) struct Cache<T> {
    ttl: Duration,
    entries_max: usize,
    /// Whether refusals are cached too. Failures never are.
    keeps_refusals: bool,
    salt: [u8; 32],
    entries: Mutex<Entries<T>>,
}

struct Entries<T> {
    answers: HashMap<CacheKey, T>,
    /// The keys of `answers` with their expiry, oldest first.
    order: VecDeque<(CacheKey, Instant)>,
}

impl<T> Entries<T> {
    /// Removes the expired entries, and the oldest ones beyond `count_max`.
    fn evict(&mut self, count_max: usize) {
        let now = Instant::now();
        while let Some(&(key, expiry)) = self.order.front()
            && (expiry <= now || self.order.len() > count_max)
        {
            self.order.pop_front();
            self.answers.remove(&key);
        }
    }
}

impl<T: Clone> Cache<T> {
    /// Returns `None` if the settings turn the cache off.
    pub(super) fn new(section: &AuthCache) -> Option<Self> {
        Some(Self {
            ttl: Duration::from_millis(section.ttl.as_ms()?),
            entries_max: section.max_entries as usize,
            keeps_refusals: section.refusals,
            salt: rand::random(),
            entries: Mutex::new(Entries {
                answers: HashMap::new(),
                order: VecDeque::new(),
            }),
        })
    }

    pub(super) fn key(&self, parts: &[&[u8]]) -> CacheKey {
        let mut hash = Sha256::new();
        hash.update(self.salt);
        for part in parts {
            hash.update(part.len().to_le_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    }

    pub(super) fn get(&self, key: &CacheKey) -> Option<T> {
        let mut entries = self.entries.lock();
        entries.evict(self.entries_max);
        entries.answers.get(key).cloned()
    }

    pub(super) fn clear(&self) {
        self.entries.lock().evict(0);
    }

    pub(super) fn insert(&self, key: CacheKey, answer: T, is_refusal: bool) {
        if is_refusal && !self.keeps_refusals {
            return;
        }
        let mut entries = self.entries.lock();
        if entries.answers.insert(key, answer).is_none() {
            let expiry = Instant::now() + self.ttl;
            entries.order.push_back((key, expiry));
        }
        entries.evict(self.entries_max);
    }
}
