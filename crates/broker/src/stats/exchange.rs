//! What passed through exchanges. Channels gather over a turn and add once, since many publish to
//! one exchange.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::VhostName;
use broker_core::metadata::QueueId;
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::channel::{SentCounts, SentView, partner};

/// What an exchange did.
#[derive(Debug)]
pub(crate) struct ExchangeTraffic {
    name: Box<str>,
    published_in: AtomicU64,
    published_out: AtomicU64,
    returned: AtomicU64,
    dropped: AtomicU64,
    /// What channels that are closed sent here.
    of_closed: Mutex<Reach>,
}

/// What became of an exchange's messages.
#[derive(Clone, Debug, Default)]
pub struct Reach {
    /// Messages that were confirmed.
    pub confirmed: u64,
    /// Messages that went on to queues, some of which may be gone.
    pub to_queues: FxHashMap<QueueId, u64>,
}

impl Reach {
    pub(crate) fn add(&mut self, sent: &SentView) {
        self.confirmed += sent.traffic.confirm;
        for (queue, count) in &sent.to_queues {
            *partner(&mut self.to_queues, *queue) += count;
        }
    }
}

impl ExchangeTraffic {
    pub(super) fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            published_in: AtomicU64::default(),
            published_out: AtomicU64::default(),
            returned: AtomicU64::default(),
            dropped: AtomicU64::default(),
            of_closed: Mutex::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Messages that no queue took: those returned to their publishers, and those dropped.
    pub(crate) fn unroutable_counts(&self) -> (u64, u64) {
        (
            self.returned.load(Ordering::Relaxed),
            self.dropped.load(Ordering::Relaxed),
        )
    }

    /// Many channels publish to one exchange: each adds what it gathered over a turn. Every message has left in so
    /// many copies.
    pub(crate) fn add(&self, counts: SentCounts, copies: u64) {
        let add = |counter: &AtomicU64, count| counter.fetch_add(count, Ordering::Relaxed);
        add(&self.published_in, counts.published);
        add(&self.published_out, counts.published * copies);
        if counts.returned + counts.dropped > 0 {
            add(&self.returned, counts.returned);
            add(&self.dropped, counts.dropped);
        }
    }

    /// A channel that published here is closed: what it did stays in the sums.
    pub(super) fn keep(&self, sent: &SentView) {
        self.of_closed.lock().add(sent);
    }

    pub(crate) fn of_closed(&self) -> Reach {
        self.of_closed.lock().clone()
    }

    /// Messages that came in, and copies that left for queues.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (
            self.published_in.load(Ordering::Relaxed),
            self.published_out.load(Ordering::Relaxed),
        )
    }
}

/// Exchange counters by vhost and name. Bounded by the exchanges that exist.
#[derive(Debug, Default)]
pub(crate) struct ExchangeTable {
    pub(crate) by_name: DashMap<(VhostName, Box<str>), Arc<ExchangeTraffic>>,
    /// What came into deleted exchanges and left them: sums do not fall.
    deleted: Mutex<(u64, u64)>,
}

impl ExchangeTable {
    /// The counters of an exchange, made when they are first asked for.
    pub(crate) fn of(&self, vhost: &VhostName, exchange: &str) -> Arc<ExchangeTraffic> {
        self.by_name
            .entry((vhost.clone(), exchange.into()))
            .or_insert_with(|| Arc::new(ExchangeTraffic::named(exchange)))
            .clone()
    }

    /// Forgets an exchange that is deleted, but not what passed through it.
    pub(super) fn forget(&self, vhost: &VhostName, exchange: &str) {
        if let Some((_, traffic)) = self.by_name.remove(&(vhost.clone(), exchange.into())) {
            self.keep(&traffic);
        }
    }

    /// The same for all exchanges that are gone, by vhost and name.
    pub(crate) fn forget_where(&self, is_gone: impl Fn(&VhostName, &str) -> bool) {
        self.by_name.retain(|(vhost, name), traffic| {
            let goes = is_gone(vhost, name);
            if goes {
                self.keep(traffic);
            }
            !goes
        });
    }

    fn keep(&self, traffic: &ExchangeTraffic) {
        let (came, left) = traffic.counts();
        let mut deleted = self.deleted.lock();
        deleted.0 += came;
        deleted.1 += left;
    }

    /// What came into exchanges that are deleted, and copies that left them.
    pub(crate) fn of_deleted(&self) -> (u64, u64) {
        *self.deleted.lock()
    }

    pub(crate) fn find(&self, vhost: &VhostName, exchange: &str) -> Option<Arc<ExchangeTraffic>> {
        let key = (vhost.clone(), exchange.into());
        self.by_name
            .get(&key)
            .map(|traffic| traffic.value().clone())
    }
}
