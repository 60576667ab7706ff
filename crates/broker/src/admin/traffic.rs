//! The counters of the node, summed over open and closed connections.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use broker_core::VhostName;
use broker_core::settings::QueueKind;

use super::{ChurnCounts, DeathCounts, Octets, QueueTraffic, Reach, SizeCounts, TrafficCounts};
use crate::broker::Broker;

impl Broker {
    /// What went over connections since the node started, those that are closed included.
    pub fn octets(&self) -> Octets {
        let mut sum = self.node().stats.traffic.octets();
        for session in &self.node().sessions {
            let (received, reads) = session.received();
            let sent = session.options.outbox.sent();
            sum.received += received;
            sum.reads += reads;
            sum.sent += sent.octets;
            sum.writes += sent.writes;
        }
        sum
    }

    /// A client has tried to log in over AMQP.
    pub fn note_login(&self, let_in: bool) {
        self.node().stats.traffic.login(let_in);
    }

    /// Logins over AMQP that were let in, and those that were refused.
    pub fn logins(&self) -> (u64, u64) {
        self.node().stats.traffic.logins()
    }

    /// What came and went since the node started.
    pub fn churn(&self) -> ChurnCounts {
        self.node().stats.traffic.churn()
    }

    /// What passed through the node since it started, by vhost that exists, and all in all.
    pub fn traffic(&self) -> (HashMap<VhostName, TrafficCounts>, TrafficCounts) {
        let (closed, mut total) = self.node().stats.traffic.closed();
        let mut by_vhost: HashMap<VhostName, TrafficCounts> = closed.into_iter().collect();
        for session in &self.node().sessions {
            let channels = session.channels.lock().clone();
            for channel in channels {
                if session.is_vhost_deleted.load(Ordering::Acquire) {
                    total += channel.traffic_counts();
                    continue;
                }
                let vhost = by_vhost.entry(session.options.vhost.clone()).or_default();
                *vhost += channel.traffic_counts();
            }
        }
        for counts in by_vhost.values() {
            total += *counts;
        }
        (by_vhost, total)
    }

    /// A number for each vhost that was created since the node started. A new vhost under an old name has another one.
    pub fn vhost_generations(&self) -> HashMap<VhostName, u64> {
        let generations = self.node().stats.traffic.generations.iter();
        generations
            .map(|entry| (entry.key().clone(), *entry.value()))
            .collect()
    }

    /// What deleted queues of a type did while they were there.
    pub fn traffic_of_deleted_queues(&self, kind: QueueKind) -> QueueTraffic {
        self.node().stats.traffic.of_deleted_queues(kind)
    }

    /// Messages that died in queues of a type.
    pub fn deaths(&self, kind: QueueKind) -> DeathCounts {
        self.node().stats.traffic.deaths(kind)
    }

    /// Sizes of the messages that were published.
    pub fn message_sizes(&self) -> SizeCounts {
        let mut sizes = self.node().stats.traffic.sizes();
        for session in &self.node().sessions {
            for channel in session.channels.lock().iter() {
                sizes += channel.traffic.sizes.counts();
            }
        }
        sizes
    }

    /// Messages that came into an exchange, and copies that left it for queues.
    pub fn exchange_traffic(&self, vhost: &VhostName, exchange: &str) -> Option<(u64, u64)> {
        Some(
            self.node()
                .stats
                .traffic
                .exchanges
                .find(vhost, exchange)?
                .counts(),
        )
    }

    /// Messages that came into exchanges that are deleted, and copies that left them for queues.
    pub fn traffic_of_deleted_exchanges(&self) -> (u64, u64) {
        self.node().stats.traffic.exchanges.of_deleted()
    }

    /// Messages published to an exchange that no queue took: returned ones, and dropped ones.
    pub fn exchange_unroutable(&self, vhost: &VhostName, exchange: &str) -> Option<(u64, u64)> {
        let exchanges = &self.node().stats.traffic.exchanges;
        Some(exchanges.find(vhost, exchange)?.unroutable_counts())
    }

    /// What became of the messages of each exchange that was published to, by vhost and name.
    pub fn exchange_reach(&self) -> HashMap<(VhostName, Box<str>), Reach> {
        let exchanges = &self.node().stats.traffic.exchanges.by_name;
        let each = exchanges
            .iter()
            .map(|entry| (entry.key().clone(), entry.value().of_closed()));
        let mut reach: HashMap<_, _> = each.collect();
        for session in &self.node().sessions {
            let channels = session.channels.lock().clone();
            for sent in channels.iter().flat_map(|channel| channel.sent()) {
                let key = (session.options.vhost.clone(), sent.exchange().into());
                // One that was deleted since is not shown.
                if let Some(reach) = reach.get_mut(&key) {
                    reach.add(&sent);
                }
            }
        }
        reach
    }
}
