//! With whom a channel deals: what it took from each queue, and what it sent to each exchange and through it to
//! each queue.
//!
//! A channel gathers over a turn, and over publishes that go the same way, so that a message costs an addition.

use std::ops::AddAssign;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;

use super::exchange::ExchangeTraffic;
use super::traffic::{QueueTraffic, TrafficCounts};

/// Queues and exchanges that the figures of one channel, or of one exchange, are kept apart for. With one more they
/// begin anew, as counters may: reply queues come and go for years. Sums are kept beside them.
const PARTNERS_MAX: usize = 4_096;

/// What a channel took from queues.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    total: QueueTraffic,
    by_queue: FxHashMap<QueueId, QueueTraffic>,
}

impl Taken {
    pub(crate) fn add(&mut self, queue: QueueId, traffic: QueueTraffic) {
        self.total += traffic;
        *partner(&mut self.by_queue, queue) += traffic;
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

/// What is kept for a partner, which is a new one at times.
pub(super) fn partner<K: Eq + std::hash::Hash, V: Default>(
    partners: &mut FxHashMap<K, V>,
    key: K,
) -> &mut V {
    if partners.len() >= PARTNERS_MAX && !partners.contains_key(&key) {
        partners.clear();
    }
    partners.entry(key).or_default()
}

/// Publishes to one exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentCounts {
    pub(crate) published: u64,
    /// Those among them that their publisher wants confirmed.
    pub(crate) to_confirm: u64,
    /// Those that no queue took, and that came back.
    pub(crate) returned: u64,
    /// Those that no queue took, and that are gone.
    pub(crate) dropped: u64,
}

impl AddAssign for SentCounts {
    fn add_assign(&mut self, other: Self) {
        self.published += other.published;
        self.to_confirm += other.to_confirm;
        self.returned += other.returned;
        self.dropped += other.dropped;
    }
}

/// What a channel sent to exchanges.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// By the place of their counters in memory, which are kept as long.
    exchanges: FxHashMap<usize, ToExchange>,
    flushes: u64,
}

#[derive(Debug, Default)]
struct ToExchange {
    exchange: Option<Arc<ExchangeTraffic>>,
    counts: SentCounts,
    /// When it was published to last, in flushes.
    last: u64,
    to_queues: FxHashMap<QueueId, u64>,
}

/// What a channel sent to one exchange.
#[derive(Clone, Debug)]
pub struct SentView {
    pub(super) exchange: Arc<ExchangeTraffic>,
    /// Publishes, confirms, returned and dropped messages.
    pub traffic: TrafficCounts,
    /// Messages that went on to queues, some of which may be gone.
    pub to_queues: Vec<(QueueId, u64)>,
}

impl SentView {
    /// The exchange's name.
    pub fn exchange(&self) -> &str {
        self.exchange.name()
    }
}

impl Sent {
    pub(crate) fn add(
        &mut self,
        exchange: &Arc<ExchangeTraffic>,
        counts: SentCounts,
        queues: impl Iterator<Item = QueueId>,
    ) {
        self.flushes += 1;
        let to = partner(&mut self.exchanges, Arc::as_ptr(exchange) as usize);
        to.exchange.get_or_insert_with(|| Arc::clone(exchange));
        to.counts += counts;
        to.last = self.flushes;
        for queue in queues {
            *partner(&mut to.to_queues, queue) += counts.published;
        }
    }

    /// By exchange. Publishes that are not confirmed yet were the last ones, as a rule.
    pub(crate) fn views(&self, mut unconfirmed: u64) -> Vec<SentView> {
        let mut exchanges: Vec<&ToExchange> = self.exchanges.values().collect();
        exchanges.sort_unstable_by_key(|to| std::cmp::Reverse(to.last));
        let views = exchanges.into_iter().filter_map(|to| {
            let open = unconfirmed.min(to.counts.to_confirm);
            unconfirmed -= open;
            Some(SentView {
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
                    .map(|(id, count)| (*id, *count))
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
    fn what_is_not_confirmed_yet_was_sent_to_the_exchange_that_was_used_last() {
        let exchanges = ["a", "b"].map(|name| Arc::new(ExchangeTraffic::named(name)));
        let mut sent = Sent::default();
        let counts = SentCounts {
            published: 3,
            to_confirm: 3,
            ..SentCounts::default()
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
    fn figures_by_queue_begin_anew_when_there_are_too_many_and_sums_go_on() {
        let mut taken = Taken::default();
        let one = QueueTraffic {
            ack: 1,
            ..QueueTraffic::default()
        };
        for queue in 0..=PARTNERS_MAX as u64 {
            taken.add(QueueId(queue), one);
        }
        assert_eq!(taken.by_queue().len(), 1);
        assert_eq!(taken.total().ack, PARTNERS_MAX as u64 + 1);
    }
}
