//! What has happened to queues and exchanges. Every node answers from its own copy, in which the part of
//! another node is about a second old.

use broker_core::metadata::QueueId;
use broker_core::{ExchangeName, Timestamp, VhostName};

use crate::base::clock;
use crate::broker::Broker;
use crate::queue::Queue;
use crate::stats::history::{Histories, MainPublishers, RemovalHistory, Subject};
use crate::stats::totals::QueueTotals;

impl Broker {
    /// Returns the latest removals of a queue. The caller must check the read permission.
    pub fn queue_removals(&self, queue: QueueId) -> RemovalHistory {
        let histories = &self.node().context().stats.histories;
        histories.removals(&Subject::Queue(queue), clock::now())
    }

    /// Returns the latest unroutable messages of an exchange. The caller must check the read permission.
    pub fn exchange_removals(&self, vhost: &VhostName, exchange: &str) -> RemovalHistory {
        let subject = Subject::Exchange(vhost.clone(), ExchangeName::new(exchange));
        self.histories_with_publishes()
            .removals(&subject, clock::now())
    }

    /// Returns the clients of all nodes that have published the most to a queue in the last hour.
    pub fn main_publishers(&self, queue: QueueId) -> MainPublishers {
        self.histories_with_publishes()
            .publishers(queue, clock::now())
    }

    /// Returns the memory that the removals and publishers take, and its limit.
    pub fn history_bytes(&self) -> (u64, u64) {
        self.node().context().stats.histories.bytes()
    }

    fn histories_with_publishes(&self) -> &Histories {
        let context = self.node().context();
        context.publishing.record_all(&context.stats);
        &context.stats.histories
    }

    /// Returns the counts of a replicated queue over all its leaders, and when they begin. Returns `None`
    /// for other queues.
    pub(super) fn totals_of_all_leaders(&self, queue: &Queue) -> Option<(QueueTotals, Timestamp)> {
        if self.node().replication.is_none() || !queue.driver.is_replicated() {
            return None;
        }
        let stats = &self.node().context().stats;
        let mut totals = queue.with_state_unloaded(|state| state.own_totals())?;
        let since = stats
            .totals
            .add_others(queue.id, stats.histories.run, &mut totals);
        Some((totals, since.unwrap_or(stats.histories.started_at)))
    }
}
