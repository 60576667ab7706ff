//! Reports the state of flow control, for listings and for diagnosing a blocked publisher, and
//! changes its limits at run time.
//!
//! A channel is *held* while a queue that it publishes to cannot accept more, because of the
//! queue's capacity, a memory or disk limit or an alarm. Its messages are then *parked*: they wait
//! outside the queue, in memory or spilled to disk.

use broker_core::dead_letter::DeadLetterBlock;
use broker_core::flow::{CapacityLimits, DiskLimit, FlowPolicy, HoldState, Meter};
use broker_core::metadata::QueueId;
use broker_core::{QueueName, VhostName};

use super::client::ChannelView;
use crate::base::clock;
use crate::broker::Broker;
use crate::client::channel_state::ChannelState;
use crate::engine::Engine;
use crate::resources::buffers::BufferPool;
use crate::stats::flow::FlowCounts;

/// A queue that holds a channel, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldCause {
    /// The queue's name.
    pub queue: QueueName,
    /// The queue's vhost.
    pub vhost: VhostName,
    /// The cause as it appears in the log, for example `Queue orders`.
    pub cause: String,
    /// When this queue began to hold the channel, in milliseconds since the epoch.
    pub since_ms: u64,
    /// The number of messages refused since then, or `None` while new ones still wait.
    pub refused_messages: Option<u64>,
}

/// The flow-control state of a held channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldView {
    /// How far flow control has escalated.
    pub stage: HoldState,
    /// The queues that hold the channel, starting with the earliest.
    pub held_by: Vec<HoldCause>,
    /// When the hold began, in milliseconds since the epoch.
    pub since_ms: u64,
    /// The number of parked messages, including those of commits that wait.
    pub parked_messages: u64,
    /// Bytes parked in memory.
    pub parked_bytes: u64,
    /// Bytes parked on disk.
    pub spilled_bytes: u64,
    /// Whether a `channel.flow(false)` is in effect.
    pub flow_sent: bool,
    /// Whether reading from the connection has stopped.
    pub reading_stopped: bool,
    /// Whether a `connection.blocked` is in effect.
    pub blocked_sent: bool,
    /// Whether publisher confirms are withheld.
    pub confirms_withheld: bool,
}

/// A channel that a queue holds.
#[derive(Clone)]
pub struct HeldChannel {
    /// The channel.
    pub channel: ChannelView,
    /// The number of the channel's messages that are parked for the queue.
    pub parked_messages: u64,
    /// Their bytes, as the queue's limits count them.
    pub parked_bytes: u64,
}

/// The flow-control state of a queue.
#[derive(Clone)]
pub struct QueueFlowView {
    /// The queue's capacity, or `None` if it has none.
    pub limits: Option<CapacityLimits>,
    /// When the queue became overfull, in milliseconds since the epoch. `None` if it is not
    /// overfull.
    pub overfull_since_ms: Option<u64>,
    /// How often the queue has become overfull.
    pub overfull_total: u64,
    /// The total time for which the queue has been overfull.
    pub overfull_ms_total: u64,
    /// The memory use at which the queue holds its publishers, or `None` if it has no limit of its
    /// own.
    pub memory_limit_bytes: Option<u64>,
    /// The memory use above which the queue's messages are paged out.
    pub memory_high_water_bytes: Option<u64>,
    /// Whether the queue has reached its own memory limit, or memory is full and the queue uses
    /// more than its share.
    pub over_memory_share: bool,
    /// What the queue's dead letters wait for, if they block its publishers.
    pub dead_letter_block: Option<DeadLetterBlock>,
    /// The disk limit that holds the queue's publishers, if any.
    pub disk_limit: Option<DiskLimit>,
    /// Bytes of the messages in memory, including their index entries.
    pub resident_bytes: u64,
    /// The number of messages that are only on disk.
    pub paged_messages: u64,
    /// The channels that the queue holds.
    pub held_channels: Vec<HeldChannel>,
    /// The number of messages parked for the queue.
    pub parked_messages: u64,
    /// The bytes of those messages.
    pub parked_bytes: u64,
}

/// One meter of the memory accounting tree. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeterView {
    /// The memory in use.
    pub used: u64,
    /// The limit, or `None` if there is none.
    pub limit: Option<u64>,
    /// A threshold below the limit, above which no more messages are kept in memory.
    pub high_water: Option<u64>,
}

/// The memory accounting tree. Sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryView {
    /// The root, which includes `producers` and `consumers`.
    pub main: MeterView,
    /// Messages that are waiting in queues, parked, or being received.
    pub producers: MeterView,
    /// Messages that are delivered and not yet acknowledged.
    pub consumers: MeterView,
    /// The part of `producers` that is parked.
    pub parked: u64,
    /// The part of `producers` for bodies that were announced and are still being received.
    pub ingest: u64,
    /// Published messages that are waiting to be written to the journal. Not part of the tree.
    pub staged: u64,
    /// The read and write buffers of connections. Not part of the tree.
    pub connection_buffers: MeterView,
    /// What queues have read from disk before it is needed. Not part of the tree.
    pub read_ahead: MeterView,
    /// The part of `producers` that the queues of each vhost use.
    pub vhosts: Vec<(VhostName, MeterView)>,
}

/// See [`Broker::announce_memory`].
pub struct AnnouncedMemory(Broker);

impl Drop for AnnouncedMemory {
    fn drop(&mut self) {
        self.0.node().context().flow.alarms.set_announced(0);
    }
}

/// The node's resource alarms and the measurements behind them. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlarmView {
    /// Whether the memory alarm is raised.
    pub memory: bool,
    /// Whether the disk alarm is raised.
    pub disk: bool,
    /// The memory that the process uses.
    pub memory_used: u64,
    /// The memory watermark, or `None` if there is none.
    pub memory_limit: Option<u64>,
    /// Whether the control group is close to its limit, whoever uses that memory.
    pub is_container_full: bool,
    /// The free space on the data directory's file system.
    pub disk_free: u64,
    /// The free disk space limit.
    pub disk_free_limit: u64,
    /// The space that is kept free above the limit, for acks.
    pub disk_reserve: u64,
    /// The space that messages for several queues will take in addition once they leave the journal.
    pub disk_pending_copies: u64,
    /// Whether the file system has run out of inodes.
    pub disk_lacks_inodes: bool,
}

impl AlarmView {
    /// Returns the names of the resources with a raised alarm. An alarm blocks all publishers.
    pub fn alarmed_resources(&self) -> impl Iterator<Item = &'static str> {
        let known = [(self.memory, "memory"), (self.disk, "disk space")];
        known
            .into_iter()
            .filter(|(is_on, _)| *is_on)
            .map(|(_, what)| what)
    }
}

impl HoldView {
    pub(super) fn of(engine: &Engine, channel: &ChannelState) -> Option<Self> {
        let session = &channel.connection;
        let flow = channel.flow.lock();
        let since = flow.hold.since()?;
        let causes = flow.hold.causes().filter_map(|(id, since)| {
            let (queue, cause) = flow.queues.iter().find(|(queue, _)| *queue == id)?;
            Some((*queue, cause.clone(), since, flow.hold.refused(id)))
        });
        let causes: Vec<_> = causes.collect();
        let parked_messages = flow.hold.parked_messages() + flow.waiting_commit_messages;
        let mut view = Self {
            stage: flow.hold.state(),
            held_by: Vec::new(),
            since_ms: since.0,
            parked_messages,
            parked_bytes: flow.hold.memory_bytes(),
            spilled_bytes: flow.hold.spilled_bytes(),
            flow_sent: flow.hold.is_asked_to_pause(),
            reading_stopped: session.flow.is_read_paused(),
            blocked_sent: session.flow.is_blocked(),
            confirms_withheld: !channel.is_fire_and_forget() && parked_messages > 0,
        };
        // Lock order: a queue's admission control is locked before a channel's flow state.
        drop(flow);
        let held_by = causes
            .into_iter()
            .filter_map(|(queue, cause, since, refused_messages)| {
                let queue = engine.context.queue(queue)?;

                // The cause may have changed since the hold began.
                let now = queue.admission.with_state(|state| {
                    let cause = state.cause(&queue.name);
                    cause.map(|cause| cause.to_string())
                });
                Some(HoldCause {
                    queue: queue.name.clone(),
                    vhost: queue.vhost.clone(),
                    cause: now.unwrap_or(cause),
                    since_ms: since.0,
                    refused_messages,
                })
            });
        view.held_by = held_by.collect();
        Some(view)
    }
}

impl Broker {
    /// Returns the flow-control counters since the node started.
    pub fn flow_counts(&self) -> FlowCounts {
        self.node().context().flow.counters.counts()
    }

    /// Returns how often clients ignored a request to pause or had a channel closed by flow
    /// control, by the `product` in their client properties.
    pub fn flow_ignored_by_product(&self) -> Vec<(Box<str>, u64)> {
        self.node().context().flow.counters.ignored_by_product()
    }

    /// Returns the number of connections that flow control has stopped reading from.
    pub fn connections_with_reading_stopped(&self) -> u64 {
        let sessions = self.node().context().connections.iter();
        let unread = sessions.filter(|session| session.flow.is_read_paused());
        unread.count() as u64
    }

    /// Returns the parked bytes in memory and on disk.
    pub fn parked_bytes(&self) -> (u64, u64) {
        self.node().context().flow.parked_bytes()
    }

    /// Returns the number of queues whose consumers are each limited to a share of the consumer
    /// memory.
    pub fn byte_limited_queues(&self) -> usize {
        self.node().context().flow.byte_limited.lock().len()
    }

    /// Returns the held channels, in no particular order.
    pub fn held_channels(&self) -> Vec<ChannelView> {
        let held = self.node().context().flow.held_channels();
        held.into_iter()
            .map(|channel| ChannelView::new(&self.node().engine, channel))
            .collect()
    }

    /// Returns a queue's flow-control state, or `None` if the queue no longer exists.
    pub fn queue_flow(&self, queue: QueueId) -> Option<QueueFlowView> {
        let queue = self.node().context().queue(queue)?;
        let now = clock::now();
        let (resident_bytes, paged_messages) = queue
            .with_state(|state| (state.memory.resident_bytes(), state.paged_messages()))
            .unwrap_or_default();
        Some(queue.admission.with_state(|state| {
            let held = state.held().map(|(channel, messages, bytes)| HeldChannel {
                channel: ChannelView::new(&self.node().engine, channel.clone()),
                parked_messages: messages,
                parked_bytes: bytes,
            });
            let held_channels: Vec<HeldChannel> = held.collect();
            QueueFlowView {
                limits: state.fullness.limits(),
                overfull_since_ms: state.fullness.overfull_since().map(|since| since.0),
                overfull_total: state.fullness.times_overfull(),
                overfull_ms_total: state.fullness.overfull_ms(now),
                memory_limit_bytes: state.memory_limit().map(|(limit, _)| limit),
                memory_high_water_bytes: state.memory_limit().map(|(_, mark)| mark),
                over_memory_share: state.lacks_memory(),
                dead_letter_block: state.dead_letter_block,
                disk_limit: state.disk_limit(),
                resident_bytes,
                paged_messages,
                parked_messages: held_channels.iter().map(|held| held.parked_messages).sum(),
                parked_bytes: held_channels.iter().map(|held| held.parked_bytes).sum(),
                held_channels,
            }
        }))
    }

    /// Returns the memory accounting tree.
    pub fn memory(&self) -> MemoryView {
        let node = self.node();
        let tree = &node.context().flow.memory;
        let of = |meter: &Meter| MeterView {
            used: meter.used(),
            limit: meter.limit(),
            high_water: meter.high_water(),
        };
        let of_pool = |pool: &BufferPool| MeterView {
            used: pool.used_bytes() as u64,
            limit: Some(pool.limit_bytes() as u64),
            high_water: None,
        };
        let vhosts = tree.vhosts().into_iter();
        MemoryView {
            connection_buffers: of_pool(&tree.connection_buffers),
            read_ahead: of_pool(&tree.read_ahead),
            main: of(&tree.root),
            producers: of(&tree.producers),
            consumers: of(&tree.consumers),
            parked: tree.parked.used(),
            ingest: tree.ingest.used(),
            staged: node.context().write_backlog.staged_bytes(),
            vhosts: vhosts
                .map(|(vhost, memory)| (vhost, of(&memory.pool.meter)))
                .collect(),
        }
    }

    /// Returns this node's alarms, with the latest measurements.
    pub fn alarms(&self) -> AlarmView {
        let alarms = &self.node().context().flow.alarms;
        AlarmView {
            memory: alarms.is_low_on_memory(),
            disk: alarms.is_low_on_disk(),
            memory_used: alarms.memory_used(),
            memory_limit: alarms.memory_limit(),
            is_container_full: alarms.is_group_full(),
            disk_free: self.node().engine.disk_space.free_bytes(),
            disk_free_limit: alarms.disk_free_limit(),
            disk_reserve: self.node().context().storage.reserve_bytes(),
            disk_pending_copies: self.node().context().flow.memory.pending_copies.bytes(),
            disk_lacks_inodes: self.node().engine.disk_space.lacks_inodes(),
        }
    }

    /// Returns whether an alarm on any node blocks this node's publishers.
    pub fn is_alarmed(&self) -> bool {
        self.node().context().flow.alarms.any()
    }

    /// Returns the memory watermark, if there is one. An operator who lowers the watermark to block
    /// publishers does not change this value.
    pub fn admission_watermark(&self) -> Option<u64> {
        self.node().context().flow.alarms.admission_limit()
    }

    /// Returns the other nodes whose alarms block this node's publishers, each with its memory
    /// alarm and its disk alarm.
    pub fn remote_alarms(&self) -> Vec<(u64, (bool, bool))> {
        self.node().context().flow.alarms.remote()
    }

    /// Sets the memory watermark, above which publishers are blocked. `None` removes the limit.
    // rabbitmqctl: set_vm_memory_high_watermark
    pub fn set_memory_limit(&self, bytes: Option<u64>) {
        self.node().context().flow.alarms.set_memory_limit(bytes);
        self.node().context().flow.memory.set_limit(bytes);
        self.node().engine.check_resources();
    }

    /// Counts memory that is about to be allocated as used, until the result is dropped. Publishers
    /// and new connections then leave room for it. There may be one such announcement at a time.
    pub fn announce_memory(&self, bytes: u64) -> AnnouncedMemory {
        let alarms = &self.node().context().flow.alarms;
        alarms.check_memory();
        alarms.set_announced(alarms.memory_used() + bytes);
        self.node().engine.check_memory();
        AnnouncedMemory(self.clone())
    }

    /// Follows a change of the memory that the process may use, by which the watermark of the
    /// settings has changed. An operator's override stays if it is lower.
    pub fn rescale_memory_limit(&self, before: Option<u64>, after: Option<u64>) {
        let alarms = &self.node().context().flow.alarms;
        alarms.set_configured_limit(after);
        let overridden = alarms.memory_limit().filter(|bytes| Some(*bytes) != before);
        self.set_memory_limit(overridden.into_iter().chain(after).min());
    }

    /// Raises or clears a simulated memory or disk alarm, so that operators and tests can see how
    /// clients react. The alarm stays raised until it is cleared here, regardless of the
    /// measurements. `None` leaves an alarm unchanged.
    // rabbitmqctl eval rabbit_alarm:set_alarm
    pub fn simulate_alarms(&self, memory: Option<bool>, disk: Option<bool>) {
        self.node().context().flow.alarms.set_manual(memory, disk);
        self.node().engine.check_resources();
    }

    /// Sets the flow policy for new connections. Open connections keep their policy, because a
    /// client that was asked to pause must also receive the signal to resume.
    pub fn set_flow_policy(&self, flow_policy: FlowPolicy) {
        *self.node().context().flow.policy.write() = flow_policy;
    }

    /// Sets the free disk space below which publishers are blocked.
    // rabbitmqctl: set_disk_free_limit
    pub fn set_disk_free_limit(&self, bytes: u64) {
        self.node().context().flow.alarms.set_disk_free_limit(bytes);
        self.node().engine.check_resources();
    }
}
