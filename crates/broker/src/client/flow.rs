//! Flow control: the node-wide state and options, and an overview of the protocol.
//!
//! `broker_core::flow` has the rules. This crate runs them with locks and threads. The goal is that
//! only messages for a full queue wait. Other queues, other publishers and all consumers continue.
//!
//! # Admission
//!
//! Before a publish is staged, each target queue's `AdmissionControl` (`queue::admission`) counts
//! it against the queue's capacity and the memory limits. The count includes messages in flight, so
//! the concurrent publishers of a node cannot overshoot the capacity together. The message that
//! exceeds the capacity is still admitted. Later ones are *parked*: they wait unconfirmed on the
//! publisher's node, and the queue *holds* their channel.
//!
//! The thread that frees capacity, by an ack, a purge or a policy change, also releases parked
//! messages (`engine::release`). Channels take turns, and each channel's messages keep their order.
//! New publishes are parked while any message waits, so they cannot overtake it. In a cluster, the
//! queue's leader grants the turns (`queue::admission::remote_wait_list`).
//!
//! A transaction waits as a whole, before any of it takes effect (`session::channel::commit_wait`).
//! A close waits for the publishes without confirms (`session::channel::store_wait`).
//!
//! # Backpressure
//!
//! A held channel first sees its confirms delayed, and gets `channel.flow` if its client obeys that
//! (`client::channel_block`). When its parked messages outgrow their memory bound, they spill to a
//! file and the connection is blocked (`client::connection_block`). When nothing more can be kept,
//! the connection's next publish is not read (`client::parking`). So a client that ignores every
//! signal costs a bounded amount of memory and disk.
//!
//! A message with a confirm is nacked when the hold times out, or when a queue's own limit holds it
//! and the disk bound is reached. A message without one has no way back to its publisher. If it must
//! be given up, it goes to the default dead-letter queue (`engine::give_up`), and the acks that
//! follow it wait until it is in one of the two (`client::ack_barrier`).
//!
//! Memory and disk shortages use the same mechanism. A full memory pool holds the publishers of the
//! queues that are over their share (`resources::memory`), and an alarm holds all publishers
//! (`resources::alarm`). A limit on disk usage holds those of the largest queues first
//! (`resources::disk_limits`).
//!
//! # Why it does not deadlock
//!
//! Consumers free capacity, so they must make progress. A connection that has consumed is read until
//! a publish finds no room. Its acks to a queue never wait for its messages to that queue, and it
//! may publish to a full queue once for each delivery that it holds (`queue::admission::retries`).
//! No thread waits for capacity: a message is parked and the call returns. If applications wait for
//! each other through full queues, the hold timeout breaks the cycle (`queue::admission::timeout`).
//! A periodic monitor (`engine::flow_monitor`) handles timeouts and everything else that depends
//! only on time.
//!
//! Locks are taken in this order: queue, admission control, the channel's flow state, the
//! connection's signal mailbox. A staging lock is never taken under an admission lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_core::Refusal;
use broker_core::flow::{FlowPolicy, HoldBounds};
use broker_core::metadata::QueueId;
use broker_core::queue::ChannelId;
use parking_lot::{Mutex, RwLock};
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::sync::Notify;

use super::channel_state::ChannelState;
use super::connection_state::ConnectionState;
use super::delivery_memory::MemoryWait;
use crate::resources::alarm::Alarms;
use crate::resources::client_objects::ClientObjects;
use crate::resources::disk_limits::DiskLimits;
use crate::resources::memory::MemoryTree;
use crate::resources::trim::TrimSchedule;
use crate::stats::flow::FlowCounters;

/// From this percentage of the watermark, the buffer share is divided by the second constant.
const SHRINK_SHARE_PERCENT: u64 = 85;
const SHRUNK_SHARE_DIVISOR: u64 = 8;

/// The options of flow control. Sizes are in bytes and times in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct FlowOptions {
    /// The longest time that a message stays parked, unless its queue sets its own timeout.
    pub hold_timeout_ms: u64,
    /// The limits on what one channel may park, and its logging and grace intervals.
    pub bounds: HoldBounds,
    /// The limit on the parked bytes of all channels in memory.
    pub parked_memory_max_bytes: u64,
    /// The limit on the parked bytes of all channels on disk.
    pub parked_disk_max_bytes: u64,
    /// The memory use of the process above which publishers are blocked. `None` means unlimited.
    // rabbitmq: vm_memory_high_watermark
    pub memory_limit_bytes: Option<u64>,
    /// The producers' share of that memory in percent. With 0, producers and consumers share one
    /// pool.
    // ActiveMQ: producerSystemUsagePortion
    pub producer_percent: u64,
    /// The percentage of the producers' memory above which queues over their share are paged out to
    /// disk, so that publishers rarely have to be held. 0 disables this.
    // ActiveMQ: cursorMemoryHighWaterMark
    pub page_out_percent: u64,
    /// The free space on the data directory's file system below which publishers are blocked.
    /// The reserve of the storage is added to it.
    // rabbitmq: disk_free_limit
    pub disk_free_limit_bytes: u64,
    /// The size of the node's persistent messages at which publishers are blocked. `None` means
    /// unlimited.
    pub store_limit_bytes: Option<u64>,
    /// The size of the node's paged and parked messages on disk at which publishers are blocked.
    /// `None` means unlimited.
    pub temp_limit_bytes: Option<u64>,
    /// Measures the memory use that is compared with `memory_limit_bytes`. The default reads that
    /// of the process.
    pub resident_bytes: fn() -> Option<u64>,
    /// Measures the control group, whose limit raises the memory alarm too. The default ignores it.
    pub group_memory: fn() -> Option<platform::GroupMemory>,
}

impl Default for FlowOptions {
    fn default() -> Self {
        Self {
            hold_timeout_ms: broker_core::flow::HOLD_TIMEOUT_DEFAULT_MS,
            bounds: HoldBounds::default(),
            parked_memory_max_bytes: 128 << 20,
            parked_disk_max_bytes: 1 << 30,
            memory_limit_bytes: None,
            producer_percent: broker_core::flow::PRODUCER_SHARE_DEFAULT_PERCENT,
            page_out_percent: 70,
            disk_free_limit_bytes: 50_000_000,
            store_limit_bytes: None,
            temp_limit_bytes: None,
            resident_bytes: platform::resident_bytes,
            group_memory: || None,
        }
    }
}

/// The node-wide state of flow control.
pub(crate) struct FlowControl {
    pub(crate) options: FlowOptions,
    /// The policy that chooses the flow signals for new connections.
    pub(crate) policy: RwLock<FlowPolicy>,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) trim: Arc<Mutex<TrimSchedule>>,
    pub(crate) counters: FlowCounters,
    pub(crate) memory: MemoryTree,
    pub(crate) client_objects: ClientObjects,
    pub(crate) disk: DiskLimits,
    pub(crate) parked_disk_bytes: AtomicU64,
    pub(crate) incoming_disk_bytes: AtomicU64,
    pub(crate) uncommitted_disk_bytes: AtomicU64,
    /// Queues that hold their publishers because they exceed their share of a full memory pool.
    /// Bounded by the number of queues.
    pub(crate) over_share: Mutex<FxHashSet<QueueId>>,
    /// Queues whose consumers are limited to their share of the consumers' memory. Bounded by the
    /// number of queues.
    pub(crate) byte_limited: Mutex<FxHashSet<QueueId>>,
    /// Queues with parked messages or an unreported overfull/underfull change. Bounded by the
    /// number of queues.
    pub(crate) watched: Mutex<FxHashSet<QueueId>>,
    /// The queue that the flow monitor has taken out of `watched` to check it.
    pub(crate) polled: Mutex<Option<QueueId>>,
    /// Whether any connection was blocked by an alarm and has not been unblocked yet.
    pub(crate) connections_alarmed: AtomicBool,
    /// Connections whose consumers wait for the in-flight budget and have no task yet, and the
    /// notification of the flow monitor, which starts one.
    pub(crate) memory_waits: Mutex<Vec<Arc<ConnectionState>>>,
    pub(crate) memory_wait_added: Arc<Notify>,
    /// Whether this node has used up the delivery window of another one.
    pub(crate) has_closed_windows: AtomicBool,
    /// The held channels. Bounded by the number of channels.
    held: Mutex<FxHashMap<ChannelId, Arc<ChannelState>>>,
}

impl FlowControl {
    pub(crate) fn new(options: FlowOptions, flow_policy: FlowPolicy) -> Self {
        let memory = MemoryTree::new(
            options.memory_limit_bytes,
            options.producer_percent,
            match options.page_out_percent {
                0 => 100,
                percent => percent,
            },
        );
        Self {
            options,
            policy: RwLock::new(flow_policy),
            alarms: Arc::new(Alarms::new(
                options.memory_limit_bytes,
                options.disk_free_limit_bytes,
                options.resident_bytes,
                options.group_memory,
                vec![memory.parked.clone(), memory.parked_entries.clone()],
            )),
            trim: Arc::default(),
            counters: FlowCounters::default(),
            memory,
            client_objects: ClientObjects::default(),
            disk: DiskLimits::new(options.store_limit_bytes, options.temp_limit_bytes),
            parked_disk_bytes: AtomicU64::new(0),
            incoming_disk_bytes: AtomicU64::new(0),
            uncommitted_disk_bytes: AtomicU64::new(0),
            over_share: Mutex::default(),
            byte_limited: Mutex::default(),
            watched: Mutex::default(),
            polled: Mutex::default(),
            connections_alarmed: AtomicBool::new(false),
            memory_waits: Mutex::default(),
            memory_wait_added: Arc::default(),
            has_closed_windows: AtomicBool::new(false),
            held: Mutex::default(),
        }
    }

    /// Returns the watched queues, including the one that the flow monitor is checking.
    pub(crate) fn watched_queues(&self) -> Vec<QueueId> {
        // This lock keeps the monitor from putting its queue back between the two reads.
        let watched = self.watched.lock();
        let polled = self.polled.lock().filter(|id| !watched.contains(id));
        watched.iter().copied().chain(polled).collect()
    }

    /// Adds a queue to those that the flow monitor polls.
    pub(crate) fn watch(&self, queue: QueueId) {
        self.watched.lock().insert(queue);
    }

    #[inline]
    pub(crate) fn has_closed_windows(&self) -> bool {
        self.has_closed_windows.load(Ordering::Relaxed)
    }

    /// Has a consumer that is paused for memory resumed in its turn.
    pub(crate) fn wait_for_memory(&self, connection: &Arc<ConnectionState>, wait: MemoryWait) {
        if connection.delivery_memory.add_wait(wait) {
            self.memory_waits.lock().push(connection.clone());
            self.memory_wait_added.notify_one();
        }
    }

    /// Called when a connection publishes. During an alarm, blocks the connection until it clears.
    pub(crate) fn block_if_alarmed(&self, session: &ConnectionState) {
        if let Some(reason) = self.alarms.reason() {
            session.flow.block_for_alarm(&session.signals, reason);
            self.connections_alarmed.store(true, Ordering::Release);
        }
    }

    pub(crate) fn channel_held(&self, channel: &Arc<ChannelState>) {
        self.held.lock().insert(channel.id, channel.clone());
    }

    pub(crate) fn channel_released(&self, channel: &ChannelState) {
        self.held.lock().remove(&channel.id);
    }

    pub(crate) fn held_channels(&self) -> Vec<Arc<ChannelState>> {
        self.held.lock().values().cloned().collect()
    }

    /// Refuses a commit that might have to be parked while earlier commits have already exceeded
    /// the disk limit for parked messages.
    pub(crate) fn check_commit_capacity(&self) -> Result<(), Refusal> {
        let limit = self.options.parked_disk_max_bytes;
        if self.parked_disk_bytes.load(Ordering::Relaxed) <= limit {
            return Ok(());
        }
        let what = "disk space for the messages of blocked publishers (bytes)".into();
        Err(Refusal::TableFull { what, limit })
    }

    /// Returns the buffer share, or a part of it while the process is at its watermark. What blocked
    /// publishers have in buffers stays there during an alarm, so it must not be what keeps that on.
    pub(crate) fn current_buffer_share(&self) -> u64 {
        if self.alarms.really_uses_percent(SHRINK_SHARE_PERCENT) {
            self.memory.buffer_share() / SHRUNK_SHARE_DIVISOR
        } else {
            self.memory.buffer_share()
        }
    }

    /// Returns how much more connections and objects may take before real memory is short. Messages
    /// do not count, because they can be paged out.
    pub(crate) fn spare_bytes(&self, watermark_bytes: u64) -> u64 {
        let fixed_bytes = self
            .alarms
            .memory_used()
            .saturating_sub(self.memory.root.used());
        broker_core::object_memory::spare_bytes(watermark_bytes, fixed_bytes)
    }

    /// Returns the parked bytes in memory and on disk.
    pub(crate) fn parked_bytes(&self) -> (u64, u64) {
        (
            self.memory.parked.used(),
            self.parked_disk_bytes.load(Ordering::Relaxed),
        )
    }
}
