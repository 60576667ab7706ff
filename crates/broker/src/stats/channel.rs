//! Per-channel message counts: deliveries and acks by queue, and publishes by exchange and target
//! queue.
//!
//! A channel accumulates its counts over a turn, and over consecutive publishes with the same
//! route, so that counting a message costs one addition.

use std::ops::AddAssign;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;

use super::exchange::ExchangeTraffic;
use super::traffic::{QueueTraffic, TrafficCounts};

/// The maximum number of queues or exchanges with separate counts in one channel or one exchange.
/// One more resets all of these counts, which is allowed for counters. The bound is needed because
/// reply queues can be created and deleted for years. The totals are kept separately and are not
/// reset.
const BREAKDOWN_KEYS_MAX: usize = 4_096;

/// A channel's delivery, get and ack counts, in total and by queue.
#[derive(Debug, Default)]
pub(crate) struct ConsumeTraffic {
    total: QueueTraffic,
    by_queue: FxHashMap<QueueId, QueueTraffic>,
}

impl ConsumeTraffic {
    pub(crate) fn add(&mut self, queue: QueueId, traffic: QueueTraffic) {
        self.total += traffic;
        *bounded_entry(&mut self.by_queue, queue) += traffic;
    }

    pub(crate) fn total(&self) -> QueueTraffic {
        self.total
    }

    pub(crate) fn by_queue(&self) -> Vec<(QueueId, TrafficCounts)> {
        let each = self.by_queue.iter();
        each.map(|(queue, traffic)| (*queue, TrafficCounts::from(*traffic)))
            .collect()
    }
}

/// Returns the counts for a queue or exchange, inserting them if needed. A full map is cleared
/// before a new key is inserted.
pub(super) fn bounded_entry<K: Eq + std::hash::Hash, V: Default>(
    partners: &mut FxHashMap<K, V>,
    key: K,
) -> &mut V {
    if partners.len() >= BREAKDOWN_KEYS_MAX && !partners.contains_key(&key) {
        partners.clear();
    }
    partners.entry(key).or_default()
}

/// Counts of the publishes to one exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExchangePublishCounts {
    pub(crate) published: u64,
    /// Publishes that were made in confirm mode.
    pub(crate) to_confirm: u64,
    /// Unroutable publishes that were returned to the publisher.
    pub(crate) returned: u64,
    /// Unroutable publishes that were dropped.
    pub(crate) dropped: u64,
}

impl AddAssign for ExchangePublishCounts {
    fn add_assign(&mut self, other: Self) {
        self.published += other.published;
        self.to_confirm += other.to_confirm;
        self.returned += other.returned;
        self.dropped += other.dropped;
    }
}

/// A channel's publish counts by exchange.
#[derive(Debug, Default)]
pub(crate) struct PublishTraffic {
    /// Keyed by the address of the exchange's counters. The entry holds an `Arc` to them, so the
    /// address is not reused.
    exchanges: FxHashMap<usize, ExchangePublishEntry>,
    flushes: u64,
}

#[derive(Debug, Default)]
struct ExchangePublishEntry {
    exchange: Option<Arc<ExchangeTraffic>>,
    counts: ExchangePublishCounts,
    /// The value of `flushes` at the last publish to this exchange.
    last_flush: u64,
    /// The messages routed to each queue, and how many of them its history has.
    to_queues: FxHashMap<QueueId, (u64, u64)>,
    /// The dropped and the returned messages that the exchange's history has.
    recorded_unroutable: [u64; 2],
}

/// A channel's publishes that the histories do not have yet.
#[derive(Default)]
pub(crate) struct UnrecordedPublishes {
    pub(crate) to_queues: Vec<(QueueId, u64)>,
    /// An exchange, whether it returned the messages, and their number.
    pub(crate) unroutable: Vec<(Arc<ExchangeTraffic>, bool, u64)>,
}

/// A channel's publish counts for one exchange.
#[derive(Clone, Debug)]
pub struct ExchangePublishView {
    pub(super) exchange: Arc<ExchangeTraffic>,
    /// The counts of published, confirmed, returned and dropped messages.
    pub traffic: TrafficCounts,
    /// The number of messages routed to each queue. Some of the queues may have been deleted.
    pub to_queues: Vec<(QueueId, u64)>,
}

impl ExchangePublishView {
    /// Returns the exchange's name.
    pub fn exchange(&self) -> &str {
        self.exchange.name()
    }
}

impl PublishTraffic {
    pub(crate) fn add(
        &mut self,
        exchange: &Arc<ExchangeTraffic>,
        counts: ExchangePublishCounts,
        queues: impl Iterator<Item = QueueId>,
    ) {
        self.flushes += 1;
        let to = bounded_entry(&mut self.exchanges, Arc::as_ptr(exchange) as usize);
        to.exchange.get_or_insert_with(|| Arc::clone(exchange));
        to.counts += counts;
        to.last_flush = self.flushes;
        for queue in queues {
            bounded_entry(&mut to.to_queues, queue).0 += counts.published;
        }
    }

    pub(crate) fn mark_unroutable_recorded(
        &mut self,
        exchange: &Arc<ExchangeTraffic>,
        is_returned: bool,
    ) {
        let to = bounded_entry(&mut self.exchanges, Arc::as_ptr(exchange) as usize);
        to.exchange.get_or_insert_with(|| Arc::clone(exchange));
        to.recorded_unroutable[usize::from(is_returned)] += 1;
    }

    pub(crate) fn take_unrecorded(&mut self) -> UnrecordedPublishes {
        let mut new = UnrecordedPublishes::default();
        for to in self.exchanges.values_mut() {
            for (queue, (count, recorded)) in &mut to.to_queues {
                if *count > *recorded {
                    new.to_queues.push((*queue, *count - *recorded));
                    *recorded = *count;
                }
            }
            for (is_returned, count) in [(false, to.counts.dropped), (true, to.counts.returned)] {
                let recorded = &mut to.recorded_unroutable[usize::from(is_returned)];
                if let Some(exchange) = &to.exchange
                    && count > *recorded
                {
                    new.unroutable
                        .push((Arc::clone(exchange), is_returned, count - *recorded));
                    *recorded = count;
                }
            }
        }
        // The order of the exchanges depends on their addresses, and a simulation must be repeatable.
        new.to_queues.sort_unstable();
        new.unroutable.sort_by_key(|(exchange, ..)| exchange.id);
        new
    }

    /// Returns the counts by exchange. The channel's `unconfirmed` publishes are attributed to the
    /// most recently used exchanges, since they are usually the latest ones.
    pub(crate) fn views(&self, mut unconfirmed: u64) -> Vec<ExchangePublishView> {
        let mut exchanges: Vec<&ExchangePublishEntry> = self.exchanges.values().collect();
        exchanges.sort_unstable_by_key(|to| std::cmp::Reverse(to.last_flush));
        let views = exchanges.into_iter().filter_map(|to| {
            let open = unconfirmed.min(to.counts.to_confirm);
            unconfirmed -= open;
            Some(ExchangePublishView {
                exchange: to.exchange.clone()?,
                traffic: TrafficCounts {
                    publish: to.counts.published,
                    confirm: to.counts.to_confirm - open,
                    return_unroutable: to.counts.returned,
                    drop_unroutable: to.counts.dropped,
                    ..TrafficCounts::default()
                },
                to_queues: to
                    .to_queues
                    .iter()
                    .map(|(id, (count, _))| (*id, *count))
                    .collect(),
            })
        });
        views.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_publishes_count_for_the_last_used_exchange() {
        let exchanges = ["a", "b"].map(|name| Arc::new(ExchangeTraffic::named(name)));
        let mut sent = PublishTraffic::default();
        let counts = ExchangePublishCounts {
            published: 3,
            to_confirm: 3,
            ..ExchangePublishCounts::default()
        };
        for exchange in &exchanges {
            sent.add(exchange, counts, [QueueId(7)].into_iter());
        }
        let confirmed = |unconfirmed| {
            let mut views = sent.views(unconfirmed);
            views.sort_by_key(|view| view.exchange().to_owned());
            let each = views.iter();
            each.map(|view| view.traffic.confirm).collect::<Vec<_>>()
        };
        assert_eq!(confirmed(0), [3, 3]);
        assert_eq!(confirmed(2), [3, 1]);
        assert_eq!(confirmed(4), [2, 0]);
        assert_eq!(sent.views(0)[0].to_queues, [(QueueId(7), 3)]);
    }

    #[test]
    fn per_queue_stats_restart_at_their_limit_and_totals_continue() {
        let mut taken = ConsumeTraffic::default();
        let one = QueueTraffic {
            ack: 1,
            ..QueueTraffic::default()
        };
        for queue in 0..=BREAKDOWN_KEYS_MAX as u64 {
            taken.add(QueueId(queue), one);
        }
        assert_eq!(taken.by_queue().len(), 1);
        assert_eq!(taken.total().ack, BREAKDOWN_KEYS_MAX as u64 + 1);
    }
}
