//! Per-exchange message counts.
//!
//! Many channels publish to one exchange, so each accumulates its counts over a turn and adds them
//! once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::VhostName;
use broker_core::metadata::QueueId;
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::channel::{ExchangePublishCounts, ExchangePublishView, bounded_entry};

/// The counters of one exchange.
#[derive(Debug)]
pub(crate) struct ExchangeTraffic {
    name: Box<str>,
    /// Distinguishes these counters from those of an earlier exchange with the same name.
    pub(crate) id: u64,
    published_in: AtomicU64,
    published_out: AtomicU64,
    returned: AtomicU64,
    dropped: AtomicU64,
    /// The counts inherited from closed channels.
    closed_channel_totals: Mutex<ExchangeOutcomes>,
}

/// What happened to the messages published to an exchange.
#[derive(Clone, Debug, Default)]
pub struct ExchangeOutcomes {
    /// The number of confirmed messages.
    pub confirmed: u64,
    /// The number of messages routed to each queue. Some of the queues may have been deleted.
    pub to_queues: FxHashMap<QueueId, u64>,
}

impl ExchangeOutcomes {
    pub(crate) fn add(&mut self, sent: &ExchangePublishView) {
        self.confirmed += sent.traffic.confirm;
        for (queue, count) in &sent.to_queues {
            *bounded_entry(&mut self.to_queues, *queue) += count;
        }
    }
}

impl ExchangeTraffic {
    pub(super) fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            id: 0,
            published_in: AtomicU64::default(),
            published_out: AtomicU64::default(),
            returned: AtomicU64::default(),
            dropped: AtomicU64::default(),
            closed_channel_totals: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the numbers of returned and of dropped unroutable messages.
    pub(crate) fn unroutable_counts(&self) -> (u64, u64) {
        (
            self.returned.load(Ordering::Relaxed),
            self.dropped.load(Ordering::Relaxed),
        )
    }

    /// Adds the counts that a channel accumulated over a turn. Each of the messages was routed to
    /// `copies` queues.
    pub(crate) fn add(&self, counts: ExchangePublishCounts, copies: u64) {
        let add = |counter: &AtomicU64, count| counter.fetch_add(count, Ordering::Relaxed);
        add(&self.published_in, counts.published);
        add(&self.published_out, counts.published * copies);
        if counts.returned + counts.dropped > 0 {
            add(&self.returned, counts.returned);
            add(&self.dropped, counts.dropped);
        }
    }

    /// Adds the final counts of a closed channel, so that they remain in the totals.
    pub(super) fn add_closed_channel(&self, sent: &ExchangePublishView) {
        self.closed_channel_totals.lock().add(sent);
    }

    pub(crate) fn closed_channel_totals(&self) -> ExchangeOutcomes {
        self.closed_channel_totals.lock().clone()
    }

    /// Returns the number of messages published to the exchange, and of copies routed to queues.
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
    /// The messages into and out of deleted exchanges, kept so that the totals never decrease.
    deleted: Mutex<(u64, u64)>,
    next_id: AtomicU64,
}

impl ExchangeTable {
    /// Returns the counters of an exchange, creating them on first use.
    pub(crate) fn get_or_insert(&self, vhost: &VhostName, exchange: &str) -> Arc<ExchangeTraffic> {
        self.by_name
            .entry((vhost.clone(), exchange.into()))
            .or_insert_with(|| {
                Arc::new(ExchangeTraffic {
                    id: self.next_id.fetch_add(1, Ordering::Relaxed),
                    ..ExchangeTraffic::named(exchange)
                })
            })
            .clone()
    }

    /// Removes the counters of a deleted exchange, and adds them to the totals of deleted
    /// exchanges.
    pub(super) fn remove(&self, vhost: &VhostName, exchange: &str) {
        if let Some((_, traffic)) = self.by_name.remove(&(vhost.clone(), exchange.into())) {
            self.add_to_deleted(&traffic);
        }
    }

    /// Does the same for every exchange whose vhost and name match `is_gone`.
    pub(crate) fn remove_where(&self, is_gone: impl Fn(&VhostName, &str) -> bool) {
        self.by_name.retain(|(vhost, name), traffic| {
            let goes = is_gone(vhost, name);
            if goes {
                self.add_to_deleted(traffic);
            }
            !goes
        });
    }

    fn add_to_deleted(&self, traffic: &ExchangeTraffic) {
        let (came, left) = traffic.counts();
        let mut deleted = self.deleted.lock();
        deleted.0 += came;
        deleted.1 += left;
    }

    /// Returns the number of messages published to deleted exchanges, and of copies routed from
    /// them.
    pub(crate) fn deleted_totals(&self) -> (u64, u64) {
        *self.deleted.lock()
    }

    pub(crate) fn find(&self, vhost: &VhostName, exchange: &str) -> Option<Arc<ExchangeTraffic>> {
        let key = (vhost.clone(), exchange.into());
        self.by_name
            .get(&key)
            .map(|traffic| traffic.value().clone())
    }
}
