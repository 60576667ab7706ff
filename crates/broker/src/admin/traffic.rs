//! The node's counters, summed over open and closed connections.

use std::collections::BTreeMap;
use std::collections::HashMap;
use std::sync::atomic::Ordering;

use broker_core::Timestamp;
use broker_core::VhostName;
use broker_core::dead_letter::DeathReason;
use broker_core::metadata::QueueId;
use broker_core::queue::RemovalReason;
use broker_core::settings::QueueKind;

use super::{
    ChurnCounts, DeathCounts, ExchangeOutcomes, QueueTraffic, SizeCounts, SocketCounts,
    TrafficCounts,
};
use crate::base::clock;
use crate::broker::Broker;
use crate::client::connection_state::ConnectionState;
use crate::stats::deaths::OVER_LIMIT_REPORTED_FOR;
use crate::stats::history::RemovalCause;

/// What this node's clients have published to one exchange.
#[derive(Clone, Debug)]
pub struct ExchangePublishes {
    /// Changes when the exchange is deleted and declared again.
    pub id: u64,
    /// The exchange's vhost.
    pub vhost: VhostName,
    /// The exchange's name.
    pub name: Box<str>,
    /// All messages.
    pub published: u64,
    /// The unroutable ones that were not returned to their publishers.
    pub dropped: u64,
}

/// What this node's clients have done in one vhost.
#[derive(Clone, Copy, Debug)]
pub struct VhostTraffic {
    /// See [`Broker::vhost_generations`].
    pub generation: Option<u64>,
    /// The message counts since the node started or the vhost was created.
    pub messages: TrafficCounts,
    /// The bytes that its open connections have received, and those that they have sent.
    pub open_bytes: [u64; 2],
}

/// Adds the message counts of a session's open channels to `sum`.
fn add_channels(sum: &mut TrafficCounts, session: &ConnectionState) {
    for channel in session.channels.lock().iter() {
        *sum += channel.traffic_counts();
    }
}

impl Broker {
    /// Returns the socket traffic since the node started, including that of closed connections.
    pub fn socket_counts(&self) -> SocketCounts {
        let mut sum = self.node().context().stats.traffic.socket_counts();
        for session in &self.node().context().connections {
            let (received, reads) = session.received();
            let sent = session.options.outbox.sent();
            sum.received += received;
            sum.reads += reads;
            sum.sent += sent.bytes;
            sum.writes += sent.writes;
        }
        sum
    }

    /// Counts a successful or failed AMQP login.
    pub fn record_login(&self, let_in: bool) {
        self.node().context().stats.traffic.record_login(let_in);
    }

    /// Returns the numbers of successful and of failed AMQP logins.
    pub fn logins(&self) -> (u64, u64) {
        self.node().context().stats.traffic.logins()
    }

    /// Returns how many connections, channels and queues were created and closed or deleted since
    /// the node started.
    pub fn churn(&self) -> ChurnCounts {
        self.node().context().stats.traffic.churn()
    }

    /// Returns the message counts since the node started: for each existing vhost, and in total.
    pub fn traffic(&self) -> (HashMap<VhostName, TrafficCounts>, TrafficCounts) {
        let (closed, mut total) = self.node().context().stats.traffic.closed_channel_totals();
        let mut by_vhost: HashMap<VhostName, TrafficCounts> = closed.into_iter().collect();
        for session in &self.node().context().connections {
            let sum = if session.is_vhost_deleted.load(Ordering::Acquire) {
                &mut total
            } else {
                by_vhost.entry(session.options.vhost.clone()).or_default()
            };
            add_channels(sum, session.value());
        }
        for counts in by_vhost.values() {
            total += *counts;
        }
        (by_vhost, total)
    }

    /// Returns the total of [`Broker::traffic`] alone, which costs less.
    pub fn total_traffic(&self) -> TrafficCounts {
        let context = self.node().context();
        let (closed, mut total) = context.stats.traffic.closed_channel_totals();
        for (_, counts) in closed {
            total += counts;
        }
        for session in &context.connections {
            add_channels(&mut total, session.value());
        }
        total
    }

    /// Returns the traffic of one vhost. Visits only its connections.
    pub fn vhost_traffic(&self, vhost: &VhostName) -> VhostTraffic {
        let context = self.node().context();
        let counters = &context.stats.traffic;
        let mut traffic = VhostTraffic {
            generation: counters.generations.get(vhost).map(|number| *number),
            messages: counters.closed_in_vhost(vhost),
            open_bytes: [0; 2],
        };
        for id in context.stats.connection_index.of_vhost(vhost) {
            let Some(session) = context.connections.get(&id) else {
                continue;
            };
            if !session.is_vhost_deleted.load(Ordering::Acquire) {
                add_channels(&mut traffic.messages, session.value());
            }
            if !session.is_internal() {
                traffic.open_bytes[0] += session.received().0;
                traffic.open_bytes[1] += session.options.outbox.sent().bytes;
            }
        }
        traffic
    }

    /// Returns a generation number for each vhost created since the node started. A vhost that is
    /// recreated under the same name gets a new number.
    pub fn vhost_generations(&self) -> HashMap<VhostName, u64> {
        let generations = self.node().context().stats.traffic.generations.iter();
        generations
            .map(|entry| (entry.key().clone(), *entry.value()))
            .collect()
    }

    /// Returns the summed message counts of the deleted queues of a type.
    pub fn traffic_of_deleted_queues(&self, kind: QueueKind) -> QueueTraffic {
        self.node()
            .context()
            .stats
            .traffic
            .deleted_queue_totals(kind)
    }

    /// Returns how many messages were dead-lettered or dropped in queues of a type.
    pub fn deaths(&self, kind: QueueKind) -> DeathCounts {
        self.node().context().stats.traffic.deaths(kind)
    }

    /// Returns the queues whose delivery limit has recently sent messages to their dead-letter
    /// exchange, each with the number of those messages. A queue's leader adds what the removal history
    /// has of the earlier leaders, which may have stopped.
    pub fn queues_over_delivery_limit(&self) -> Vec<(QueueId, u64)> {
        let stats = &self.node().context().stats;
        let mut counts = BTreeMap::from_iter(stats.death_log.over_limit());
        let cause = RemovalCause::Died(DeathReason::DeliveryLimit, RemovalReason::DeadLettered);
        let since = Timestamp(clock::now().0.saturating_sub(OVER_LIMIT_REPORTED_FOR.0));
        for (queue, messages) in stats.histories.removed_by_others(cause, since) {
            if self.leads_queue(queue) {
                *counts.entry(queue).or_default() += messages;
            }
        }
        counts.into_iter().collect()
    }

    /// Returns the counts of each exchange that this node's clients have published to.
    pub fn exchange_publishes(&self) -> Vec<ExchangePublishes> {
        let exchanges = &self.node().context().stats.traffic.exchanges.by_name;
        let each = exchanges.iter().map(|entry| {
            let ((vhost, name), traffic) = entry.pair();
            ExchangePublishes {
                id: traffic.id,
                vhost: vhost.clone(),
                name: name.clone(),
                published: traffic.counts().0,
                dropped: traffic.unroutable_counts().1,
            }
        });
        each.collect()
    }

    /// Returns the histogram of the sizes of published messages.
    pub fn message_sizes(&self) -> SizeCounts {
        let mut sizes = self.node().context().stats.traffic.sizes();
        for session in &self.node().context().connections {
            for channel in session.channels.lock().iter() {
                sizes += channel.traffic.sizes.counts();
            }
        }
        sizes
    }

    /// Returns the number of messages published to an exchange, and of copies that it routed to
    /// queues.
    pub fn exchange_traffic(&self, vhost: &VhostName, exchange: &str) -> Option<(u64, u64)> {
        Some(
            self.node()
                .context()
                .stats
                .traffic
                .exchanges
                .find(vhost, exchange)?
                .counts(),
        )
    }

    /// Like [`Broker::exchange_traffic`], with an id that changes when the exchange is deleted and
    /// declared again.
    pub fn exchange_traffic_with_id(
        &self,
        vhost: &VhostName,
        exchange: &str,
    ) -> Option<(u64, (u64, u64))> {
        let traffic = self
            .node()
            .context()
            .stats
            .traffic
            .exchanges
            .find(vhost, exchange)?;
        Some((traffic.id, traffic.counts()))
    }

    /// Returns the number of messages published to exchanges that have since been deleted, and of
    /// copies that they routed to queues.
    pub fn traffic_of_deleted_exchanges(&self) -> (u64, u64) {
        self.node()
            .context()
            .stats
            .traffic
            .exchanges
            .deleted_totals()
    }

    /// Returns the numbers of returned and of dropped unroutable messages of an exchange.
    pub fn exchange_unroutable(&self, vhost: &VhostName, exchange: &str) -> Option<(u64, u64)> {
        let exchanges = &self.node().context().stats.traffic.exchanges;
        Some(exchanges.find(vhost, exchange)?.unroutable_counts())
    }

    /// Returns the confirms and the per-queue routing counts of each exchange that was published
    /// to, by vhost and name.
    pub fn exchange_outcomes(&self) -> HashMap<(VhostName, Box<str>), ExchangeOutcomes> {
        let exchanges = &self.node().context().stats.traffic.exchanges.by_name;
        let each = exchanges
            .iter()
            .map(|entry| (entry.key().clone(), entry.value().closed_channel_totals()));
        let mut reach: HashMap<_, _> = each.collect();
        for session in &self.node().context().connections {
            let channels = session.channels.lock().clone();
            for sent in channels.iter().flat_map(|channel| channel.publish_stats()) {
                let key = (session.options.vhost.clone(), sent.exchange().into());
                // Skip exchanges that have been deleted since.
                if let Some(reach) = reach.get_mut(&key) {
                    reach.add(&sent);
                }
            }
        }
        reach
    }
}
