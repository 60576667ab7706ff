//! Message and connection counters of queues, channels and the node. Each component updates its
//! own.
//!
//! Counters that are protected by their owner's lock are plain integers. A channel's other counters
//! are `SingleWriterCounter`s, so that counting on the message path needs no locked instruction.
//! Readers may see slightly stale values.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use broker_core::VhostName;
use broker_core::dead_letter::DeathReason;
use broker_core::metadata::{MetadataEvent, NodeId};
use broker_core::settings::QueueKind;
use dashmap::DashMap;
use parking_lot::Mutex;

use super::channel::{ExchangePublishView, PublishTraffic};
use super::deaths::{DeathCounters, DeathCounts, DeathStrategy};
use super::exchange::ExchangeTable;
use super::sizes::{SizeCounts, SizeHistogram};

/// Declares a struct of counters that can be added.
macro_rules! counters {
    ($(#[$note:meta])* $name:ident { $($(#[$field_note:meta])* $field:ident,)* }) => {
        $(#[$note])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_note])* pub $field: u64,)*
        }

        impl AddAssign for $name {
            fn add_assign(&mut self, other: Self) {
                $(self.$field += other.$field;)*
            }
        }
    };
}

/// A counter that has one writer at a time: its owner's task, or the holder of its owner's lock.
#[derive(Debug, Default)]
pub(crate) struct SingleWriterCounter(AtomicU64);

impl SingleWriterCounter {
    pub(crate) fn add(&self, count: u64) {
        // There is no concurrent writer, so a `fetch_add` is not needed.
        self.0.store(
            self.0.load(Ordering::Relaxed).wrapping_add(count),
            Ordering::Relaxed,
        );
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

counters! {
    /// The message counts of a channel, or of all channels of a vhost or the node.
    TrafficCounts {
        /// Messages published.
        publish,
        /// Messages published in confirm mode.
        to_confirm,
        /// Messages confirmed.
        confirm,
        /// Unroutable messages returned to their publishers.
        return_unroutable,
        /// Unroutable messages dropped.
        drop_unroutable,
        /// Messages delivered to consumers with manual acknowledgement.
        deliver,
        /// Messages delivered to consumers with automatic acknowledgement.
        deliver_no_ack,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        get,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        get_no_ack,
        /// `basic.get` requests that found no message.
        get_empty,
        /// Acknowledgements.
        ack,
        /// Delivered or fetched messages that were redeliveries.
        redeliver,
    }
}

counters! {
    /// The message counts of a queue. Protected by the queue's lock.
    QueueTraffic {
        /// Messages enqueued.
        publish,
        /// Messages delivered to consumers with manual acknowledgement.
        deliver,
        /// Messages delivered to consumers with automatic acknowledgement.
        deliver_no_ack,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        get,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        get_no_ack,
        /// `basic.get` requests that found no message.
        get_empty,
        /// Messages acknowledged.
        ack,
        /// Delivered or fetched messages that were redeliveries.
        redeliver,
    }
}

impl From<QueueTraffic> for TrafficCounts {
    fn from(queue: QueueTraffic) -> Self {
        Self {
            publish: queue.publish,
            deliver: queue.deliver,
            deliver_no_ack: queue.deliver_no_ack,
            get: queue.get,
            get_no_ack: queue.get_no_ack,
            get_empty: queue.get_empty,
            ack: queue.ack,
            redeliver: queue.redeliver,
            ..Self::default()
        }
    }
}

impl QueueTraffic {
    pub(crate) fn delivered(&mut self, no_ack: bool, redelivered: bool) {
        if no_ack {
            self.deliver_no_ack += 1
        } else {
            self.deliver += 1
        }
        self.redeliver += u64::from(redelivered);
    }

    pub(crate) fn fetched(&mut self, no_ack: bool, redelivered: bool) {
        if no_ack {
            self.get_no_ack += 1
        } else {
            self.get += 1
        }
        self.redeliver += u64::from(redelivered);
    }
}

/// The counters that a channel's own task updates.
#[derive(Debug, Default)]
pub(crate) struct ChannelTraffic {
    pub(crate) publish: SingleWriterCounter,
    pub(crate) return_unroutable: SingleWriterCounter,
    pub(crate) drop_unroutable: SingleWriterCounter,
    pub(crate) sizes: SizeHistogram,
    pub(crate) sent: Mutex<PublishTraffic>,
    /// Whether the channel is among the `PublishingChannels`.
    pub(crate) is_listed: AtomicBool,
    /// The unroutable messages that got their own entry in a history during this second.
    pub(crate) unroutable_recorded: AtomicU64,
}

/// A channel's modes, prefetch count and open transaction size. Its task stores them here so that
/// listings can read them.
#[derive(Debug, Default)]
pub(crate) struct ChannelInfo {
    pub(crate) confirm: AtomicBool,
    pub(crate) transactional: AtomicBool,
    pub(crate) prefetch: AtomicU16,
    pub(crate) uncommitted: AtomicU64,
    pub(crate) uncommitted_acks: AtomicU64,
    /// Whether the broker is closing the channel because a delivery timed out.
    pub(crate) has_timed_out: AtomicBool,
    /// The shortest timeout that a consumer of the channel has set for itself, or 0.
    pub(crate) own_timeout_ms: AtomicU64,
    /// When the broker last restarted the timeouts of its deliveries, in milliseconds since the epoch.
    pub(crate) timeouts_restarted_at: AtomicU64,
}

impl ChannelInfo {
    /// Records the timeout that a consumer has set for itself. Only the channel's task calls this.
    pub(crate) fn record_own_timeout(&self, timeout_ms: u64) {
        let shortest = self.own_timeout_ms.load(Ordering::Relaxed);
        if shortest == 0 || timeout_ms < shortest {
            self.own_timeout_ms.store(timeout_ms, Ordering::Relaxed);
        }
    }
}

/// The final counts of a channel.
pub(crate) struct ClosedChannel<'a> {
    pub(crate) vhost: &'a VhostName,
    /// Must be read under the lock that is held while a deleted vhost's totals are moved.
    pub(crate) is_vhost_deleted: &'a AtomicBool,
    /// Whether the channel was opened within the process, and so is not counted as churn.
    pub(crate) is_internal: bool,
    pub(crate) counts: TrafficCounts,
    pub(crate) sizes: SizeCounts,
    pub(crate) sent: Vec<ExchangePublishView>,
}

/// Counts of connections, channels and queues created and closed or deleted since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChurnCounts {
    /// Connections opened.
    pub connections_opened: u64,
    /// Connections closed.
    pub connections_closed: u64,
    /// Channels opened.
    pub channels_opened: u64,
    /// Channels closed.
    pub channels_closed: u64,
    /// Queue declarations, including those of existing queues.
    pub queues_declared: u64,
    /// Queues created.
    pub queues_created: u64,
    /// Queues deleted.
    pub queues_deleted: u64,
    /// The part of `queues_declared` whose home is this node. Every node counts the whole.
    pub home_queues_declared: u64,
    /// The part of `queues_created` whose home is this node.
    pub home_queues_created: u64,
    /// The part of `queues_deleted` whose home is this node.
    pub home_queues_deleted: u64,
}

/// The node-wide counters, and the totals inherited from closed channels, closed connections and
/// deleted queues.
#[derive(Debug, Default)]
pub(crate) struct NodeTraffic {
    connections_opened: AtomicU64,
    connections_closed: AtomicU64,
    channels_opened: AtomicU64,
    channels_closed: AtomicU64,
    queues_declared: AtomicU64,
    queues_created: AtomicU64,
    queues_deleted: AtomicU64,
    home_queues_declared: AtomicU64,
    home_queues_created: AtomicU64,
    home_queues_deleted: AtomicU64,
    pub(crate) exchanges: ExchangeTable,
    /// The totals of closed channels, by vhost. Bounded by the vhosts that exist.
    closed_by_vhost: DashMap<VhostName, TrafficCounts>,
    /// The totals of closed channels whose vhost was deleted. Locked while an entry of
    /// `closed_by_vhost` is inserted or removed.
    deleted_vhost_totals: Mutex<TrafficCounts>,
    /// A generation number for each vhost created since startup. Bounded by the vhosts that exist.
    pub(crate) generations: DashMap<VhostName, u64>,
    vhosts_created: AtomicU64,
    /// The message sizes of closed channels.
    sizes: Mutex<SizeCounts>,
    /// The totals of deleted queues, indexed by type: classic, quorum, stream.
    deleted_queues: [Mutex<QueueTraffic>; 3],
    deaths: [DeathCounters; 3],
    /// The socket traffic of closed connections.
    socket_counts: SocketCounters,
    /// The numbers of successful and of failed client logins.
    logins: (AtomicU64, AtomicU64),
}

/// Counters of socket traffic in both directions.
#[derive(Debug, Default)]
struct SocketCounters {
    received: AtomicU64,
    reads: AtomicU64,
    sent: AtomicU64,
    writes: AtomicU64,
}

/// The socket traffic of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketCounts {
    /// Bytes read.
    pub received: u64,
    /// The number of reads.
    pub reads: u64,
    /// Bytes written.
    pub sent: u64,
    /// The number of writes.
    pub writes: u64,
}

fn kind_index(kind: QueueKind) -> usize {
    match kind {
        QueueKind::Classic => 0,
        QueueKind::Quorum => 1,
        QueueKind::Stream => 2,
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl NodeTraffic {
    pub(crate) fn connection_opened(&self) {
        count(&self.connections_opened);
    }

    /// Counts a closed connection, and keeps its socket traffic in the totals.
    pub(crate) fn connection_closed(&self, bytes: SocketCounts) {
        count(&self.connections_closed);

        let add = |counter: &AtomicU64, count| counter.fetch_add(count, Ordering::Relaxed);
        add(&self.socket_counts.received, bytes.received);
        add(&self.socket_counts.reads, bytes.reads);
        add(&self.socket_counts.sent, bytes.sent);
        add(&self.socket_counts.writes, bytes.writes);
    }

    /// Returns the socket traffic of closed connections.
    pub(crate) fn socket_counts(&self) -> SocketCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SocketCounts {
            received: load(&self.socket_counts.received),
            reads: load(&self.socket_counts.reads),
            sent: load(&self.socket_counts.sent),
            writes: load(&self.socket_counts.writes),
        }
    }

    pub(crate) fn record_login(&self, let_in: bool) {
        let (succeeded, failed) = &self.logins;
        count(if let_in { succeeded } else { failed });
    }

    /// Returns the numbers of successful and of failed logins.
    pub(crate) fn logins(&self) -> (u64, u64) {
        let (succeeded, failed) = &self.logins;
        (
            succeeded.load(Ordering::Relaxed),
            failed.load(Ordering::Relaxed),
        )
    }

    pub(crate) fn channel_opened(&self) {
        count(&self.channels_opened);
    }

    /// Counts a closed channel, and keeps its counts in the totals.
    pub(crate) fn channel_closed(&self, channel: ClosedChannel<'_>) {
        if !channel.is_internal {
            count(&self.channels_closed);
        }
        for sent in channel.sent {
            sent.exchange.add_closed_channel(&sent);
        }
        *self.sizes.lock() += channel.sizes;
        let mut of_deleted_vhosts = self.deleted_vhost_totals.lock();
        if channel.is_vhost_deleted.load(Ordering::Acquire) {
            *of_deleted_vhosts += channel.counts;
        } else {
            *self
                .closed_by_vhost
                .entry(channel.vhost.clone())
                .or_default() += channel.counts;
        }
    }

    /// Moves a deleted vhost's counts to the node-wide totals. The vhost's sessions must already be
    /// marked with `is_vhost_deleted`.
    pub(crate) fn vhost_deleted(&self, vhost: &VhostName) {
        self.generations.remove(vhost);
        self.exchanges.remove_where(|of, _| of == vhost);
        let mut of_deleted_vhosts = self.deleted_vhost_totals.lock();
        if let Some((_, counts)) = self.closed_by_vhost.remove(vhost) {
            *of_deleted_vhosts += counts;
        }
    }

    /// Keeps a deleted queue's counts in the totals.
    pub(crate) fn queue_deleted(&self, kind: QueueKind, traffic: QueueTraffic) {
        *self.deleted_queues[kind_index(kind)].lock() += traffic;
    }

    /// Returns the totals of the deleted queues of a type.
    pub(crate) fn deleted_queue_totals(&self, kind: QueueKind) -> QueueTraffic {
        *self.deleted_queues[kind_index(kind)].lock()
    }

    /// Counts a message that was dead-lettered or dropped.
    pub(crate) fn record_death(
        &self,
        kind: QueueKind,
        reason: DeathReason,
        strategy: DeathStrategy,
    ) {
        self.deaths[kind_index(kind)].record(reason, strategy);
    }

    /// Counts a dead letter that all of its target queues have confirmed.
    pub(crate) fn dead_letter_confirmed(&self, kind: QueueKind) {
        self.deaths[kind_index(kind)].confirmed();
    }

    pub(crate) fn deaths(&self, kind: QueueKind) -> DeathCounts {
        self.deaths[kind_index(kind)].counts()
    }

    /// Returns the sizes of the messages that closed channels published.
    pub(crate) fn sizes(&self) -> SizeCounts {
        *self.sizes.lock()
    }

    /// Updates the counters for a queue, exchange or vhost that was declared or deleted.
    pub(crate) fn on_event(&self, event: &MetadataEvent, this_node: NodeId) {
        let count_queue = |all: &AtomicU64, at_home: &AtomicU64, home: NodeId| {
            count(all);
            if home == this_node {
                count(at_home);
            }
        };
        match event {
            MetadataEvent::QueueDeclared { record, created } => {
                count_queue(
                    &self.queues_declared,
                    &self.home_queues_declared,
                    record.home,
                );
                if *created {
                    count_queue(&self.queues_created, &self.home_queues_created, record.home);
                }
            }
            MetadataEvent::QueueDeleted { record, .. } => {
                count_queue(&self.queues_deleted, &self.home_queues_deleted, record.home);
            }
            MetadataEvent::ExchangeDeleted { record, .. } => {
                self.exchanges.remove(&record.vhost, record.name.as_str());
            }
            MetadataEvent::VhostPut {
                vhost,
                created: true,
            } => {
                let generation = self.vhosts_created.fetch_add(1, Ordering::Relaxed);
                self.generations.insert(vhost.clone(), generation);
            }
            _ => {}
        }
    }

    pub(crate) fn churn(&self) -> ChurnCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ChurnCounts {
            connections_opened: load(&self.connections_opened),
            connections_closed: load(&self.connections_closed),
            channels_opened: load(&self.channels_opened),
            channels_closed: load(&self.channels_closed),
            queues_declared: load(&self.queues_declared),
            queues_created: load(&self.queues_created),
            queues_deleted: load(&self.queues_deleted),
            home_queues_declared: load(&self.home_queues_declared),
            home_queues_created: load(&self.home_queues_created),
            home_queues_deleted: load(&self.home_queues_deleted),
        }
    }

    /// Returns the totals of a vhost's closed channels.
    pub(crate) fn closed_in_vhost(&self, vhost: &VhostName) -> TrafficCounts {
        let counts = self.closed_by_vhost.get(vhost);
        counts.map_or_else(TrafficCounts::default, |counts| *counts)
    }

    /// Returns the totals of closed channels: for each existing vhost, and for all deleted vhosts
    /// together.
    pub(crate) fn closed_channel_totals(&self) -> (Vec<(VhostName, TrafficCounts)>, TrafficCounts) {
        let by_vhost = self
            .closed_by_vhost
            .iter()
            .map(|entry| (entry.key().clone(), *entry.value()));
        (by_vhost.collect(), *self.deleted_vhost_totals.lock())
    }
}
