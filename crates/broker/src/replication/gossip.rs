//! State that nodes send to each other without being asked.
//!
//! [`Gossip`] owns all of it: the [`Announced`] values, which each describe a whole node, and the
//! statistics of queues, streams, latencies and clocks. It reaches the rest of the node only
//! through [`Host`].
//!
//! A link can lose messages, and its two ends notice a break at different times. A node forgets a
//! peer's state in [`Gossip::peer_down`], possibly after the peer has already resent it. Therefore
//! [`Gossip::link_reset`] must run both when this node's link comes up and when the peer reports
//! that its own has.

mod announced;
mod clock_rule;
pub(super) mod clocks;
mod evidence;
pub(super) mod latency;
pub(super) mod queue_balance;
pub(crate) mod queue_depth;
pub(crate) mod queue_stats;
pub(crate) mod shared_settings;
pub(crate) mod slowness;
pub(crate) mod stream_activity;
pub(crate) mod tenant_usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{Links, NodeId};

use self::announced::{Announced, AnyAnnounced, OnPeerDown};
use self::clocks::ClockMonitor;
use self::latency::LatencyMonitor;
use self::queue_balance::RemoteBalances;
use self::queue_depth::{SentDepths, on_queue_depth, on_queue_stats};
use self::queue_stats::RemoteStats;
use self::shared_settings::SettingValues;
use self::stream_activity::{StreamReporter, forget_stream_consumers, on_stream_reports};
use self::tenant_usage::ClusterUsage;
use super::membership::group_count::GroupReport;
use super::membership::node_list::NodeList;
use super::protocol::Wire;
use super::rpc::Leader;
use crate::engine::Engine;
use crate::queue::{Queue, QueueDriver};
use crate::resources::disk_limits::DiskHolds;

/// The announced values that a node knows, as text, by the number of their node and their name.
pub type AnnouncedValues = BTreeMap<(u64, &'static str), String>;

/// Sends messages to the other nodes.
pub(super) trait Sender {
    /// Returns all other nodes of the cluster, whether they are reachable or not.
    fn peers(&self) -> Vec<NodeId>;

    /// Sends a message. It is lost if the node is unreachable, which a link reset makes up for.
    fn send(&self, to: NodeId, message: &Wire);

    fn broadcast(&self, message: &Wire) {
        for node in self.peers() {
            self.send(node, message);
        }
    }
}

/// What gossip reads from the node that it runs on.
pub(super) trait Host: Sender + Send + Sync + 'static {
    fn engine(&self) -> &Engine;

    fn links(&self) -> &Links;

    fn queue_leader(&self, queue: &Queue) -> Leader;

    /// Returns whether `node` has its own replica of the queues with this driver.
    fn has_replica(&self, node: NodeId, driver: QueueDriver) -> bool;

    fn group_report(&self) -> GroupReport;
}

/// What this node has sent to the other nodes, and what it has received from them.
pub(crate) struct Gossip {
    /// The memory alarm and the disk alarm. They block publishers on all nodes, because a message
    /// that is published anywhere may have to be stored on the node that has the alarm.
    // rabbitmq: alarms apply to the whole cluster
    alarms: Announced<(bool, bool)>,
    /// The holds of a node's disk limits. Its queues can be published to through any other node.
    disk_holds: Announced<DiskHolds>,
    /// Whether a node is in maintenance mode and must not lead.
    is_drained: Announced<bool>,
    /// Whether a node runs shovels and federation links. It is reachable long before it does, and
    /// must not be assigned any until then.
    pub(super) runs_links: Announced<bool>,
    paging_rate: Announced<Option<u64>>,
    pub(super) shared_settings: Announced<SettingValues>,
    pub(super) group_reports: Announced<GroupReport>,
    pub(super) node_lists: Announced<NodeList>,
    pub(crate) usage: ClusterUsage,

    pub(crate) stats: RemoteStats,
    pub(super) balances: RemoteBalances,
    pub(super) depths: SentDepths,
    pub(super) streams: StreamReporter,
    pub(crate) latency: LatencyMonitor,
    pub(crate) clocks: ClockMonitor,
}

impl Default for Gossip {
    fn default() -> Self {
        let alarms = |(memory, disk): (bool, bool)| Wire::Alarms { memory, disk };
        let maintenance = |is_drained: bool| Wire::Maintenance { is_drained };
        Self {
            alarms: Announced::new(alarms, OnPeerDown::Forget),
            disk_holds: Announced::new(Wire::DiskHolds, OnPeerDown::Forget),
            // A drained node must get no group between a reconnect and its next announcement.
            is_drained: Announced::new(maintenance, OnPeerDown::Keep),
            paging_rate: Announced::new(Wire::PagingRate, OnPeerDown::Forget),
            runs_links: Announced::new(Wire::RunsLinks, OnPeerDown::Forget),
            shared_settings: Announced::new(Wire::SharedSettings, OnPeerDown::Forget),
            group_reports: Announced::new(Wire::Groups, OnPeerDown::Forget),
            node_lists: Announced::new(Wire::NodeList, OnPeerDown::Forget),
            usage: ClusterUsage::default(),
            stats: RemoteStats::default(),
            balances: RemoteBalances::default(),
            depths: SentDepths::default(),
            streams: StreamReporter::default(),
            latency: LatencyMonitor::default(),
            clocks: ClockMonitor::default(),
        }
    }
}

impl Gossip {
    /// Returns whether a node, which may be this one, was slow at its last report.
    pub(super) fn is_slow(&self, node: NodeId, me: NodeId) -> bool {
        if node == me {
            return self.latency.slowness().is_some();
        }
        self.latency.is_peer_slow(node)
    }

    /// Returns every announced value with its name.
    fn announced(&self) -> [(&'static str, &dyn AnyAnnounced); 9] {
        [
            ("alarms", &self.alarms),
            ("disk holds", &self.disk_holds),
            ("maintenance mode", &self.is_drained),
            ("paging rate", &self.paging_rate),
            ("runs links", &self.runs_links),
            ("shared settings", &self.shared_settings),
            ("replica groups", &self.group_reports),
            ("node list", &self.node_lists),
            ("tenant usage", &self.usage.announced),
        ]
    }

    /// Sends what has changed and is due.
    pub(super) fn tick<H: Host>(self: &Arc<Self>, shared_host: &Arc<H>) {
        let host: &H = shared_host;
        self.depths.tick(host);
        self.tick_queue_stats(shared_host);
        self.announce_alarms(host);
        let disk = host.engine().context.flow.disk.status();
        self.disk_holds.set(host, &disk.holds);
        self.share_paging_rates(host);
        self.latency.tick(host);
        self.clocks.tick(host);
        self.usage.tick(host);
    }

    /// Slows the publishers of all nodes while one pages out, because its alarm would stop them all.
    fn share_paging_rates(&self, host: &impl Host) {
        let backlog = &host.engine().context.write_backlog;
        self.paging_rate.refresh(host, || {
            backlog
                .paging_rate()
                .map(|rate| (rate as u64).next_power_of_two())
        });
        backlog.set_remote_paging_rate(self.paging_rate.peers().values().flatten().copied().min());
    }

    /// Judges the clocks that are known, and asks the other nodes for theirs.
    pub(super) fn ask_for_clocks(&self, host: &impl Host) {
        self.clocks.tick(host);
        self.latency.probe(host);
    }

    /// Handles a gossip message from another node.
    pub(super) fn receive(&self, host: &impl Host, from: NodeId, message: Wire) {
        let engine = host.engine();
        match message {
            Wire::Alarms { memory, disk } => {
                self.alarms.receive(from, (memory, disk));
                on_peer_alarms(engine, from, memory, disk);
            }
            Wire::DiskHolds(holds) => {
                self.disk_holds.receive(from, holds.clone());
                engine.context.flow.disk.set_remote(from.0, holds);
            }
            Wire::Maintenance { is_drained } => self.is_drained.receive(from, is_drained),
            Wire::PagingRate(rate) => {
                self.paging_rate.receive(from, rate);
                self.share_paging_rates(host);
            }
            Wire::RunsLinks(runs_links) => self.runs_links.receive(from, runs_links),
            Wire::SharedSettings(values) => self.shared_settings.receive(from, values),
            Wire::Groups(report) => {
                self.group_reports.receive(from, report);
                engine.require_groups(report.required);
            }
            Wire::NodeList(list) => self.node_lists.receive(from, list),
            Wire::TenantUsage(open) => self.usage.announced.receive(from, open),
            Wire::ExtendedQueueStats(rows) => {
                self.stats.receive(from, &rows);
                let queues = rows.iter().map(|(queue, ..)| *queue);
                engine.context.changes.record(queues);
                for (queue, ..) in &rows {
                    on_queue_stats(host, &self.stats, *queue);
                }
            }
            Wire::TimeAtPrefetch(rows) => self.stats.receive_time_at_prefetch(from, rows),
            Wire::Evidence { counts, histories } => evidence::receive(engine, &counts, histories),
            Wire::QueueBalances(rows) => self.balances.receive(from, rows),
            Wire::QueueDepth {
                queue,
                messages,
                bytes,
            } => on_queue_depth(host, queue, messages, bytes),
            Wire::StreamReports(reports) => on_stream_reports(&engine.context, from, reports),
            Wire::LatencyProbe { sent_ms } => {
                self.latency.on_probe(host.links(), from, sent_ms);
                self.clocks.on_probe(host, from, sent_ms);
            }
            Wire::Clocks { sent_ms, readings } => {
                if let Some(round_trip_ms) = self.latency.ms_since_probe(sent_ms) {
                    self.clocks.on_readings(host, from, readings, round_trip_ms);
                }
            }
            Wire::LatencyReport { sent_ms, report } => {
                self.latency.on_report(host.links(), from, sent_ms, report);
            }
            other => debug_assert!(false, "not a gossip message: {other:?}"),
        }
    }

    /// Sends everything again to a node that may have missed or forgotten it: the announced values
    /// at once, and the statistics with their next round.
    pub(super) fn link_reset(&self, host: &impl Host, node: NodeId) {
        // A link can come up before these are first announced, and their defaults would be wrong.
        self.announce_alarms(host);
        self.announce_groups(host);
        for (_, value) in self.announced() {
            value.resend(host, node);
        }
        self.stats.record_link_up(node);
        self.stats.resend_all();
        self.depths.forget(node);
        self.streams.resend_all();
    }

    /// Forgets the state of a node that cannot be reached.
    pub(super) fn peer_down(&self, engine: &Engine, node: NodeId) {
        for (_, value) in self.announced() {
            value.peer_down(node);
        }
        // Flow control has its own copies, because it cannot depend on this module.
        let flow = &engine.context.flow;
        flow.alarms.set_remote(node.0, false, false);
        flow.disk.set_remote(node.0, DiskHolds::default());
        self.stats.forget(node);
        engine.context.changes.invalidate();
        self.balances.forget(node);
        self.depths.forget(node);
        forget_stream_consumers(engine, node);
    }

    fn announce_alarms(&self, host: &impl Host) {
        let alarms = &host.engine().context.flow.alarms;
        self.alarms.refresh(host, || alarms.local());
    }

    pub(super) fn announce_maintenance(&self, host: &impl Host) {
        let maintenance = &host.engine().maintenance;
        self.is_drained.refresh(host, || maintenance.is_drained());
    }

    pub(super) fn announce_groups(&self, host: &impl Host) {
        self.group_reports.refresh(host, || host.group_report());
    }

    /// Returns whether another node was in maintenance mode at its last announcement.
    pub(super) fn is_peer_drained(&self, node: NodeId) -> bool {
        self.is_drained.peers().get(&node) == Some(&true)
    }

    /// Returns whether another node is reachable and runs shovels and federation links.
    pub(crate) fn peer_runs_links(&self, node: NodeId) -> bool {
        self.runs_links.peers().get(&node) == Some(&true)
    }

    /// Returns the announced values of this node, which is `me`, and of its peers.
    pub(crate) fn announced_values(&self, me: NodeId) -> AnnouncedValues {
        let mut values = AnnouncedValues::new();
        for (name, value) in self.announced() {
            for (node, text) in value.describe(me) {
                values.insert((node.0, name), text);
            }
        }
        values
    }
}

fn on_peer_alarms(engine: &Engine, from: NodeId, memory: bool, disk: bool) {
    if engine.context.flow.alarms.set_remote(from.0, memory, disk) {
        tracing::warn!(
            node = from.0,
            memory,
            disk,
            "resource alarms changed on another node"
        );
        engine.notify_alarms_cleared();
    }
}
