//! The clients that have published the most to one queue in the last hour.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use broker_core::Timestamp;
use broker_core::names::INTERNAL_BACKEND;
use serde::{Deserialize, Serialize};

use super::{RunId, text_bytes};

/// The most publishers that are counted for a queue. A new one replaces the smallest.
const COUNTED_MAX: usize = 32;
/// The most that are shown.
const SHOWN_MAX: usize = 10;

/// Messages are counted by period: the current one, and those of the hour before it.
const PERIOD_MS: u64 = 300_000;
const PAST_PERIODS: u64 = 12;

/// A login with `PLAIN` cannot have this in its name, and neither can an external user.
const BACKEND_SEPARATOR: char = '\0';

/// The connections with one user and one name that have published to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publisher {
    /// The user.
    pub user: String,
    /// The back end that the user's name belongs to.
    pub user_backend: String,
    /// The client-provided connection name, or else the client's IP address.
    pub client: String,
    /// The messages that were routed to the queue, whether or not it accepted them.
    pub messages: u64,
    /// When the last one was counted.
    pub last_at: Timestamp,
}

/// What one run of a node has counted for a publisher.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PublisherCount {
    pub(super) run: RunId,
    /// The number of that run's latest change to this count.
    pub(super) change: u64,
    /// The result of [`qualified_user`].
    user: String,
    client: String,
    last_at: Timestamp,
    /// The start of each period that has messages, and their number.
    periods: Vec<(Timestamp, u64)>,
}

impl PublisherCount {
    fn messages(&self) -> u64 {
        self.periods
            .iter()
            .map(|period| period.1)
            .fold(0, u64::saturating_add)
    }

    pub(super) fn bytes(&self) -> usize {
        let periods = self.periods.capacity() * size_of::<(Timestamp, u64)>();
        size_of::<Self>() + text_bytes(&self.user) + text_bytes(&self.client) + periods
    }
}

/// Returns the text under which a user is counted. An external user's ends with its back end, because
/// the format between nodes has only one field for both.
pub(crate) fn qualified_user(backend: &str, user: &str) -> String {
    if backend == INTERNAL_BACKEND {
        return user.to_owned();
    }
    format!("{user}{BACKEND_SEPARATOR}{backend}")
}

/// Returns the start of the oldest period that still counts.
pub(super) fn window_start(now: Timestamp) -> Timestamp {
    Timestamp((now.0 / PERIOD_MS).saturating_sub(PAST_PERIODS) * PERIOD_MS)
}

#[derive(Default)]
pub(super) struct PublisherList {
    counts: Vec<PublisherCount>,
    bytes: usize,
}

impl PublisherList {
    /// Counts messages of a client of this node, as the change with this number.
    pub(super) fn add(
        &mut self,
        (run, change): (RunId, u64),
        now: Timestamp,
        (user, client): (&str, &str),
        messages: u64,
    ) {
        let mut count = self
            .take(run, user, client)
            .unwrap_or_else(|| PublisherCount {
                run,
                change,
                user: user.to_owned(),
                client: client.to_owned(),
                last_at: now,
                periods: Vec::with_capacity(1),
            });
        (count.change, count.last_at) = (change, now);
        let start = Timestamp(now.0 / PERIOD_MS * PERIOD_MS);
        match count.periods.last_mut() {
            Some(period) if period.0 == start => period.1 += messages,
            _ => count.periods.push((start, messages)),
        }
        self.insert(count);
    }

    /// Adds a count of another node, which may be repeated or late.
    pub(super) fn merge(&mut self, new: PublisherCount) {
        let known = self.take(new.run, &new.user, &new.client);
        let newer = known.filter(|known| known.change > new.change);
        self.insert(newer.unwrap_or(new));
    }

    fn take(&mut self, run: RunId, user: &str, client: &str) -> Option<PublisherCount> {
        let is_same =
            |own: &PublisherCount| own.run == run && own.user == user && own.client == client;
        let position = self.counts.iter().position(is_same)?;
        Some(self.remove(position))
    }

    fn remove(&mut self, position: usize) -> PublisherCount {
        let count = self.counts.remove(position);
        self.bytes -= count.bytes();
        count
    }

    fn insert(&mut self, count: PublisherCount) {
        if self.counts.len() == COUNTED_MAX
            && let Some(smallest) = (0..COUNTED_MAX).min_by_key(|at| self.counts[*at].messages())
        {
            self.remove(smallest);
        }
        self.bytes += count.bytes();
        self.counts.reserve_exact(1);
        self.counts.push(count);
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        self.counts.retain_mut(|count| {
            count.periods.retain(|period| period.0 >= window_start(now));
            !count.periods.is_empty()
        });
        self.counts.shrink_to_fit();
        self.bytes = self.counts.iter().map(PublisherCount::bytes).sum();
    }

    pub(super) fn counts(&self) -> &[PublisherCount] {
        &self.counts
    }

    /// Returns the largest publishers over all nodes, largest first.
    pub(super) fn largest(&self) -> Vec<Publisher> {
        let mut sums = BTreeMap::new();
        for count in &self.counts {
            let parts = count.user.rsplit_once(BACKEND_SEPARATOR);
            let (user, backend) = parts.unwrap_or((count.user.as_str(), INTERNAL_BACKEND));
            let sum = sums
                .entry((&count.user, &count.client))
                .or_insert_with(|| Publisher {
                    user: user.to_owned(),
                    user_backend: backend.to_owned(),
                    client: count.client.clone(),
                    messages: 0,
                    last_at: count.last_at,
                });
            sum.messages = sum.messages.saturating_add(count.messages());
            sum.last_at = sum.last_at.max(count.last_at);
        }
        let mut largest: Vec<Publisher> = sums.into_values().collect();
        largest.sort_by_key(|publisher| Reverse(publisher.messages));
        largest.truncate(SHOWN_MAX);
        largest
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
