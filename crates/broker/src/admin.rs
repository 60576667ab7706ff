//! What a running node shows of itself: queues with their counts, connections, channels and
//! consumers, for listings.
//!
//! Reads only, apart from the two doors that an operator has to what is live (purge, close).
//! Figures are counted by their owners; a look takes one short lock at a time and copies what it
//! needs. Must not know HTTP or JSON.

pub(crate) mod backup;
mod client;
mod cluster;
pub(crate) mod consumer;
pub(crate) mod convert;
mod disk;
pub(crate) mod flow;
mod import;
mod journal;
mod messages;
mod queue;
mod readiness;
mod route;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::metadata::{ConnectionId, ExchangeRecord, QueueId, QueueRecord};
use broker_core::policy::SettingSource;
use broker_core::queue::QueueCounts;
use broker_core::settings::QueueKind;
use broker_core::{Refusal, VhostName};

use crate::broker::Broker;
use crate::client::signals::Signal;
use crate::session::SessionShared;

pub use self::client::{ChannelView, ConnectionView};
pub use self::cluster::{ClusterNodeView, GroupView};
pub use self::consumer::{ConsumerInfo, ConsumerSight, ConsumerStanding};
pub use self::disk::{DiskReport, Pin, QueueDisk};
pub use self::flow::{
    AlarmView, FlowCounts, HeldBy, HeldChannel, HoldView, MemoryView, MeterView, QueueFlow,
};
pub use self::journal::{JournalView, LogView, SYNC_CLASSES_US, StoredView, SyncTimes};
pub use self::messages::{MessageState, QueuedMessage, Which};
pub use self::queue::{QueueEnds, QueueView, UnackedAge, persistent};
pub use self::readiness::NotReady;
pub use self::route::Reached;
pub use crate::queue::resident::ResidentCounts;
pub use crate::replication::membership::nodes::RosterFault;
pub use crate::replication::membership::replicas::{CopyView, MemberView, MembersFault};
pub use crate::replication::peer_query::Informant;
pub use crate::resources::disk_space::{Forecast, RESERVE_FOR_ACKS_BYTES};
pub use crate::stats::channel::SentView;
pub use crate::stats::deaths::{DeathCounts, DeathStrategy, QueueDeaths};
pub use crate::stats::events::{Event, EventListener, FilesEvent, Heard};
pub use crate::stats::exchange::Reach;
pub use crate::stats::incidents::{HeldBecause, INCIDENTS_KEPT_MAX, Incident, IncidentKind};
pub use crate::stats::sizes::{SIZE_CLASSES, SizeCounts};
pub use crate::stats::traffic::{ChurnCounts, Octets, QueueTraffic, TrafficCounts};

/// SASL mechanism of sessions that are opened within the process: they are not shown among the
/// connections.
pub const INTERNAL_MECHANISM: &str = "";

/// As [`INTERNAL_MECHANISM`], for a session of the node's operator, to which permissions do not
/// apply. Clients cannot choose it: it is not the name of a SASL mechanism that the broker offers.
pub const OPERATOR_MECHANISM: &str = "(operator key)";

/// Longest wait until clients whose connections are closed have been told.
const END_TOLD_MAX: Duration = Duration::from_secs(1);

/// Time between two looks whether they have.
const END_LOOK: Duration = Duration::from_millis(1);

impl Broker {
    /// What a queue holds; nothing when it is gone.
    pub fn queue_counts(&self, queue: QueueId) -> Option<QueueCounts> {
        let queue = self.node().queue(queue)?;
        let elsewhere = self.node().figures_elsewhere(&queue);
        Some(elsewhere.map_or_else(|| queue.counts(), |(counts, ..)| counts))
    }

    /// A queue at this moment; `None` when it is gone.
    pub fn queue_view(&self, record: &Arc<QueueRecord>) -> Option<QueueView> {
        let queue = self.node().queue(record.id)?;
        let mut view = QueueView::of(&queue, record.clone());
        if let Some(figures) = self.node().figures_elsewhere(&queue) {
            (view.counts, view.traffic, view.resident) = figures;
        }
        Some(view)
    }

    /// The open connections, oldest first.
    pub fn connections(&self) -> Vec<ConnectionView> {
        let sessions = &self.node().sessions;
        let mut connections: Vec<_> = sessions
            .iter()
            .filter(|session| !session.is_internal())
            .map(|session| ConnectionView::new(session.value().clone()))
            .collect();
        connections.sort_unstable_by_key(ConnectionView::id);
        connections
    }

    /// A connection, if it is open.
    pub fn connection(&self, id: ConnectionId) -> Option<ConnectionView> {
        let session = self.node().sessions.get(&id)?.value().clone();
        Some(ConnectionView::new(session))
    }

    /// Closes connections. Done when their clients have been told, or do not read for a second.
    // rabbitmq: who closes a connection is answered when the close is on its way.
    pub async fn close_connections_of(&self, ids: &[ConnectionId], refusal: &Refusal) {
        let ended: Vec<_> = ids
            .iter()
            .filter_map(|id| self.end_connection(*id, refusal))
            .collect();
        let all_told = async {
            for session in ended {
                while !session.was_told_the_end() {
                    tokio::time::sleep(END_LOOK).await;
                }
            }
        };
        let _ = tokio::time::timeout(END_TOLD_MAX, all_told).await;
    }

    fn end_connection(&self, id: ConnectionId, refusal: &Refusal) -> Option<Arc<SessionShared>> {
        // Gone from the listings at once: tools close connections and then wait for new ones.
        let (_, session) = self.node().sessions.remove(&id)?;
        if !session.is_internal() {
            self.node().traffic.connection_closed(&session);
            self.node().events.connection(&session, false);
        }
        let refusal = refusal.clone();
        session.signals.send(Signal::CloseConnection { refusal });
        Some(session)
    }

    /// What went over connections since the node started, those that are closed included.
    pub fn octets(&self) -> Octets {
        let mut sum = self.node().traffic.octets();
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
        self.node().traffic.login(let_in);
    }

    /// Logins over AMQP that were let in, and those that were refused.
    pub fn logins(&self) -> (u64, u64) {
        self.node().traffic.logins()
    }

    /// What came and went since the node started.
    pub fn churn(&self) -> ChurnCounts {
        self.node().traffic.churn()
    }

    /// What passed through the node since it started, by vhost that exists, and all in all.
    pub fn traffic(&self) -> (HashMap<VhostName, TrafficCounts>, TrafficCounts) {
        let (closed, mut total) = self.node().traffic.closed();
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
        let generations = self.node().traffic.generations.iter();
        generations
            .map(|entry| (entry.key().clone(), *entry.value()))
            .collect()
    }

    /// What deleted queues of a type did while they were there.
    pub fn traffic_of_deleted_queues(&self, kind: QueueKind) -> QueueTraffic {
        self.node().traffic.of_deleted_queues(kind)
    }

    /// Messages that died in queues of a type.
    pub fn deaths(&self, kind: QueueKind) -> DeathCounts {
        self.node().traffic.deaths(kind)
    }

    /// Sizes of the messages that were published.
    pub fn message_sizes(&self) -> SizeCounts {
        let mut sizes = self.node().traffic.sizes();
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
                .traffic
                .exchanges
                .find(vhost, exchange)?
                .counts(),
        )
    }

    /// Messages that came into exchanges that are deleted, and copies that left them for queues.
    pub fn traffic_of_deleted_exchanges(&self) -> (u64, u64) {
        self.node().traffic.exchanges.of_deleted()
    }

    /// Messages published to an exchange that no queue took: returned ones, and dropped ones.
    pub fn exchange_unroutable(&self, vhost: &VhostName, exchange: &str) -> Option<(u64, u64)> {
        let exchanges = &self.node().traffic.exchanges;
        Some(exchanges.find(vhost, exchange)?.unroutable_counts())
    }

    /// What became of the messages of each exchange that was published to, by vhost and name.
    pub fn exchange_reach(&self) -> HashMap<(VhostName, Box<str>), Reach> {
        let exchanges = &self.node().traffic.exchanges.by_name;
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

    /// Looks at every queue, one short lock each.
    pub fn each_queue(&self, mut look: impl FnMut(QueueId, &QueueCounts, &QueueTraffic)) {
        let queues = self.node().all_queues().into_iter();
        for queue in queues.filter(|queue| queue.holds_for.is_none()) {
            let (counts, traffic) =
                queue.with_state(|state| (state.machine.counts(), state.clients.traffic));
            look(queue.id, &counts, &traffic);
        }
    }

    /// Messages that a delayed exchange holds back; `None` for other exchanges. A transient exchange
    /// holds messages on each node that they were published to, and this counts only this node's.
    pub fn delayed_messages(&self, exchange: &ExchangeRecord) -> Option<u64> {
        Some(self.queue_counts(exchange.delay_store?)?.messages())
    }

    /// Every setting of a queue with its origin (argument, policy, operator policy, default of the
    /// vhost, default), in a fixed order; nothing when the queue is gone.
    pub fn explain_queue(&self, record: &QueueRecord) -> Vec<SettingSource> {
        let explained = self.metadata().explain_settings(record);
        explained.map_or_else(Vec::new, |effective| effective.every_setting())
    }

    /// The last incidents in all queues, oldest first; at most [`INCIDENTS_KEPT_MAX`].
    pub fn recent_incidents(&self) -> Vec<Incident> {
        self.node().incidents.recent()
    }

    /// How often each kind of incident happened since the node started, by [`IncidentKind::name`].
    pub fn incident_counts(&self) -> Vec<(&'static str, u64)> {
        self.node().incidents.counts()
    }

    /// How many consumers a channel has.
    pub fn consumer_count(&self, channel: &ChannelView) -> usize {
        self.node().consumers_of(channel.holder())
    }
}
