//! A running queue: the state machine of `broker-core` behind a lock, and the code that executes
//! its effects.
//!
//! A queue has no task. The thread that has work for it takes its lock, calls the machine,
//! dispatches messages to consumers and executes the resulting effects. Most operations do that
//! through `Queue::with_machine`. [`QueueDriver`] says how commands reach a queue, and
//! [`QueueContext`] has the node's services that it uses.
//!
//! A thread holds one queue lock at a time, except in `conversion`, and never across an await. The lock
//! order is queue, staging, channel, outbox. Work that needs another queue (dead letters) or the metadata
//! (deletion) is returned in [`Deferred`], and `engine` runs it after the lock is released.
//!
//! | Subject | Modules |
//! |---|---|
//! | Publishing, transactions | `admission`, `enqueue` |
//! | Delivering | `consumers`, `dispatch`, `deliver`, `get`, `ack_timeout`, `demand` |
//! | Removing | `effects`, `removal`, `dead_letter` |
//! | Durability | `persist`, `delivery_log`, `segments`, `disk_usage` |
//! | Replication | `leadership`, `amend`, `redeliveries`, `peer_events` |
//! | Diagnostics | `arrivals`, `history`, `totals` |
//! | Work queues | `work` |
//! | Becoming a quorum queue | `conversion` |

mod ack_timeout;
pub(crate) mod admission;
pub(crate) mod amend;
mod arrivals;
pub(crate) mod changes;
mod consumers;
pub(crate) mod context;
pub(crate) mod conversion;
pub(crate) mod dead_letter;
pub(crate) mod deliver;
mod delivery_log;
mod demand;
pub(crate) mod disk_usage;
mod dispatch;
mod effects;
mod enqueue;
pub(crate) mod get;
mod history;
mod leadership;
pub(crate) mod log_throttle;
mod map;
pub(crate) mod observer;
pub(crate) mod peer_events;
mod persist;
pub(crate) mod redeliveries;
pub(crate) mod removal;
pub(crate) mod resident;
mod retry;
mod scratch;
pub(crate) mod segments;
pub(crate) mod timers;
mod totals;
pub(crate) mod work;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use broker_core::metadata::{GroupId, QueueDeleteReason, QueueId, QueueRecord};
use broker_core::queue::{
    ChannelId, DispatchBudget, DispatchEnd, Effects, EntryId, QueueCounts, QueueMachine, Requeue,
    Settlement, TimedOut,
};
use broker_core::settings::{QueueKind, QueueSettings};
use broker_core::{ExchangeName, Millis, QueueName, Timestamp, VhostName};
use storage::{Location, StoreId, Tier};

use self::admission::{AdmissionControl, Load, QueueSize};
use self::arrivals::Arrivals;
use self::changes::RecordedIn;
use self::consumers::LazyClients;
use self::context::QueueContext;
use self::dead_letter::OutgoingDeadLetters;
use self::delivery_log::DeliveryLog;
use self::history::Initiator;
use self::log_throttle::LogThrottles;
use self::removal::QueueRemovals;
use self::scratch::ScratchLists;
use self::segments::lazy_load::Unloaded;
use self::segments::read_ahead::{FetchEnd, ReadAhead};
use crate::base::clock;
use crate::base::limits::{DISPATCH_SLICE, DISPATCH_SLICE_BYTES};
use crate::client::channel_state::ChannelState;
use crate::client::delivery_memory::Reservation;
use crate::client::trace::TraceCopy;
use crate::client::unacked_quota::Quotas;
use crate::format::batch::MessageLengths;
use crate::format::checkpoint::CheckpointState;
use crate::format::message_ref::{MessageRef, ResidentBatch};
use crate::resources::memory::{MemoryTree, QueueMemory};
use crate::stats::incidents::IncidentKind;
use crate::stats::traffic::QueueTraffic;
use crate::stream::Stream;

pub(crate) use self::consumers::AttachKind;
pub(crate) use self::delivery_log::CommittedIntent;
pub(crate) use self::enqueue::IncomingRun;
pub(crate) use self::segments::lazy_load::{StateGuard, StateLock};
pub(crate) use self::segments::unreadable::UnreadableDelivery;

/// How commands reach a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum QueueDriver {
    /// Commands take effect at once, and nothing is logged.
    Transient,
    /// The queue is durable on this node only. Commands are first logged in this group.
    Logged(GroupId),
    /// The queue is replicated. Commands are first committed by this replica group.
    Replicated(GroupId),
    /// The queue lives on another node, to which commands are forwarded.
    Remote(GroupId),
}

impl QueueDriver {
    /// Returns the group whose log holds the queue's commands, whether or not it is replicated.
    #[inline]
    pub(crate) fn group(self) -> Option<GroupId> {
        match self {
            Self::Logged(group) | Self::Replicated(group) => Some(group),
            Self::Transient | Self::Remote(_) => None,
        }
    }

    #[inline]
    pub(crate) fn is_replicated(self) -> bool {
        matches!(self, Self::Replicated(_))
    }
}

/// What a [`Queue`] is, with the state that holds its messages and consumers.
pub(crate) enum QueueRole {
    /// A classic or quorum queue.
    Queue(StateLock),
    /// The store of this delayed exchange. It runs like a classic or quorum queue, but clients
    /// cannot see it. The name is boxed, so that other queues spend one word on it.
    DelayStore(StateLock, Box<ExchangeName>),
    /// A stream. It has no state machine.
    Stream(Arc<Stream>),
}

impl QueueRole {
    /// Returns the role of a queue that a client has declared.
    pub(crate) fn of(record: &QueueRecord, memory: &MemoryTree) -> Self {
        match record.kind {
            QueueKind::Classic | QueueKind::Quorum => Self::Queue(empty_state(record, memory)),
            QueueKind::Stream => Self::Stream(Arc::new(Stream::new(record))),
        }
    }

    /// Returns the role of the store of a delayed exchange.
    pub(crate) fn delay_store(
        record: &QueueRecord,
        memory: &MemoryTree,
        exchange: ExchangeName,
    ) -> Self {
        Self::DelayStore(empty_state(record, memory), Box::new(exchange))
    }
}

fn empty_state(record: &QueueRecord, memory: &MemoryTree) -> StateLock {
    StateLock::new(QueueState {
        machine: new_machine(record.kind, &record.settings),
        clients: LazyClients::default(),
        checkpoint: CheckpointState::default(),
        read_ahead: None,
        throttles: None,
        removals: None,
        arrivals: None,
        dead_letters: None,
        scratch: ScratchLists::default(),
        delivery_log: DeliveryLog::default(),
        next_transient_id: 1,
        deadline: NO_DEADLINE,
        arrived: Load::default(),
        memory: QueueMemory::new(memory, &record.vhost),
        deleted: false,
        deleting_until: Timestamp::default(),
        is_deleting_if_empty: false,
        awaits_removal: false,
        stats_dirty: false,
        changed_in: RecordedIn::default(),
        unloaded: None,
    })
}

/// A queue on this node: its fixed attributes, its admission control and its role.
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) vhost: VhostName,
    pub(crate) name: QueueName,
    pub(crate) kind: QueueKind,
    pub(crate) driver: QueueDriver,
    /// The home node of a classic queue.
    pub(crate) home: broker_core::metadata::NodeId,
    pub(crate) is_durable: bool,
    pub(crate) auto_delete: bool,
    pub(crate) is_exclusive: bool,
    pub(crate) is_default_dead_letter_queue: bool,
    /// Whether it is the copy of a conversion that has not switched yet.
    is_copy: AtomicBool,
    /// Whether an ignored argument of a redeclaration or a consumer has been logged.
    pub(crate) has_logged_ignored_arguments: AtomicBool,
    /// Decides whether a publish is enqueued or parked.
    pub(crate) admission: AdmissionControl,
    pub(crate) role: QueueRole,
}

/// The state that the lock of a classic queue, a quorum queue or a delay store guards.
pub(crate) struct QueueState {
    pub(crate) machine: QueueMachine<MessageRef>,
    pub(crate) clients: LazyClients,
    /// The data for the next checkpoint: removed entries in segments, and the state of requeued
    /// ones.
    pub(crate) checkpoint: CheckpointState,
    /// The data that follows the last messages read from segments. Kept only while the queue has
    /// both messages and consumers.
    pub(crate) read_ahead: Option<Box<ReadAhead>>,
    /// Boxed, like the other state that most queues never need.
    pub(crate) removals: Option<Box<QueueRemovals>>,
    pub(crate) throttles: Option<Box<LogThrottles>>,
    pub(crate) arrivals: Option<Box<Arrivals>>,
    /// Dead letters that wait to be published.
    pub(crate) dead_letters: Option<Box<OutgoingDeadLetters>>,
    scratch: ScratchLists,
    delivery_log: DeliveryLog,
    next_transient_id: u64,
    /// When the queue's timer is due, or [`NO_DEADLINE`].
    deadline: Timestamp,
    /// The messages that were enqueued since the last report to admission control.
    pub(crate) arrived: Load,
    /// The queue's memory use.
    pub(crate) memory: QueueMemory,
    deleted: bool,
    /// When a deletion that has been decided times out. Until then the queue accepts no new
    /// consumers.
    deleting_until: Timestamp,
    /// Whether the deletion has the `if-empty` condition. Publishes are then refused, because they
    /// would be lost.
    is_deleting_if_empty: bool,
    /// Whether a purge or a discard has been logged and has no outcome yet.
    awaits_removal: bool,
    /// Whether the queue is already marked as having statistics that other nodes have not received.
    pub(crate) stats_dirty: bool,
    /// When the queue was last recorded in `QueueContext::changes`.
    changed_in: RecordedIn,
    /// The segments that have not been loaded since the start.
    unloaded: Option<Box<Unloaded>>,
}

/// Work that must run after the queue's lock is released.
#[derive(Default)]
pub(crate) struct Deferred {
    /// Whether dead letters wait to be published.
    pub(crate) has_dead_letters: bool,
    /// The firehose's copies of deliveries.
    pub(crate) trace_copies: Vec<TraceCopy>,
    /// Entries that the queue refused, whose publishes must be nacked.
    pub(crate) refused: Vec<EntryId>,
    pub(crate) timed_out: Vec<(Arc<ChannelState>, TimedOut, IncidentKind)>,
    /// Whether parked messages may now be admitted, or held channels released.
    pub(crate) has_capacity: bool,
    /// Unacked quotas that made a consumer wait, and that may have capacity again.
    pub(crate) exhausted_quotas: Quotas,
    /// The memory of the deliveries of the current dispatch slice.
    pub(crate) reservations: Vec<Reservation>,
    /// Set if the queue must be deleted: it has expired, or its last consumer has left.
    pub(crate) delete_reason: Option<QueueDeleteReason>,
    /// Whether `basic.get` returned nothing only because the next message waits for a commit.
    pub(crate) must_repeat_get: bool,
    /// Set if `basic.get` returned nothing only because the next message is being read from disk.
    pub(crate) awaited_fetch: Option<FetchEnd>,
    /// Whether the next message waits for a repair.
    pub(crate) awaits_repair: bool,
    /// The message at which a dispatch has stopped, because it cannot be read.
    pub(crate) damaged: Option<EntryId>,
    /// Not work: it tells the removal history who has caused the next effects.
    pub(crate) initiator: Initiator,
}

const NO_DEADLINE: Timestamp = Timestamp(u64::MAX);

/// How long a queue yields its lock before it continues dispatching.
const YIELD_DELAY: Millis = Millis(10);

/// Creates the state machine of an empty queue.
pub(crate) fn new_machine(kind: QueueKind, settings: &QueueSettings) -> QueueMachine<MessageRef> {
    let mut machine = QueueMachine::new(kind, settings, clock::now());
    machine.set_wall_ahead(clock::now(), clock::wall_ahead_ms());
    machine
}

impl Queue {
    pub(crate) fn new(record: &QueueRecord, role: QueueRole, driver: QueueDriver) -> Self {
        Self {
            id: record.id,
            vhost: record.vhost.clone(),
            name: record.name.clone(),
            kind: record.kind,
            driver,
            home: record.home,
            is_durable: record.durable,
            auto_delete: record.auto_delete,
            is_exclusive: record.exclusive_owner.is_some(),
            is_default_dead_letter_queue: record.is_default_dead_letter_queue,
            is_copy: AtomicBool::new(
                record.kind == QueueKind::Quorum && record.settings.is_being_converted,
            ),
            has_logged_ignored_arguments: AtomicBool::new(false),
            admission: AdmissionControl::new(&record.settings),
            role,
        }
    }

    #[inline]
    pub(crate) fn as_stream(&self) -> Option<&Arc<Stream>> {
        match &self.role {
            QueueRole::Stream(stream) => Some(stream),
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => None,
        }
    }

    #[inline]
    pub(crate) fn is_stream(&self) -> bool {
        self.as_stream().is_some()
    }

    pub(crate) fn is_delay_store(&self) -> bool {
        matches!(self.role, QueueRole::DelayStore(..))
    }

    /// The deletion of such a queue is no reason to close the channel of a publisher.
    pub(crate) fn ends_with_its_clients(&self) -> bool {
        self.is_exclusive || self.auto_delete
    }

    /// Returns the store that holds the queue's data on disk.
    pub(crate) fn store(&self) -> StoreId {
        StoreId(self.id.0)
    }

    pub(crate) fn counts(&self) -> QueueCounts {
        match &self.role {
            QueueRole::Stream(stream) => stream.local_stats().0,
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                state.lock().machine.counts()
            }
        }
    }

    /// Returns the counts and the traffic on this node.
    pub(crate) fn local_stats(&self) -> (QueueCounts, QueueTraffic) {
        match &self.role {
            QueueRole::Stream(stream) => stream.local_stats(),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                let state = state.lock();
                (state.machine.counts(), state.clients.traffic)
            }
        }
    }

    /// Returns the ready messages and the consumers, for `queue.declare-ok`.
    pub(crate) fn declare_ok_counts(&self) -> (u64, u64) {
        match &self.role {
            QueueRole::Stream(stream) => {
                let (counts, _) = stream.cluster_stats();
                (counts.ready, counts.consumers)
            }
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                state.lock().machine.declare_ok_counts()
            }
        }
    }

    #[inline]
    fn state_lock(&self) -> Option<&StateLock> {
        match &self.role {
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => Some(state),
            QueueRole::Stream(_) => None,
        }
    }

    /// Locks the state, and loads it if necessary. Returns `None` for a stream.
    #[inline]
    fn lock(&self) -> Option<StateGuard<'_>> {
        self.state_lock().map(StateLock::lock)
    }

    /// Like `lock`, but does not load the queue's segments.
    fn lock_unloaded(&self) -> Option<StateGuard<'_>> {
        self.state_lock().map(StateLock::lock_unloaded)
    }

    /// Gives access to the state without running any rule. Used for recovery, checkpoints,
    /// relocation and listings. Returns `None` for a stream.
    pub(crate) fn with_state<R>(&self, f: impl FnOnce(&mut QueueState) -> R) -> Option<R> {
        self.lock().map(|mut state| f(&mut state))
    }

    /// Like `with_state`, but does not load the queue's segments first. Recovery uses it so that
    /// unused queues stay unloaded.
    pub(crate) fn with_state_unloaded<R>(
        &self,
        f: impl FnOnce(&mut StateGuard<'_>) -> R,
    ) -> Option<R> {
        self.lock_unloaded().map(|mut state| f(&mut state))
    }

    /// Returns the bytes of a message that the length limits of this queue type count.
    // rabbitmq: classic queues count bodies, quorum queues properties and bodies.
    pub(crate) fn logical_bytes(&self, MessageLengths { properties, body }: MessageLengths) -> u32 {
        match self.kind {
            QueueKind::Classic => body,
            QueueKind::Quorum | QueueKind::Stream => properties.saturating_add(body),
        }
    }

    /// Acks, requeues or rejects a channel's deliveries in the local state machine.
    pub(crate) fn settle_local(
        self: &Arc<Self>,
        context: &QueueContext,
        channel: ChannelId,
        entries: &[EntryId],
        how: Settlement,
        deferred: &mut Deferred,
    ) {
        deferred.initiator = Initiator::Channel(channel);
        self.with_machine(context, deferred, |machine, now, effects| {
            // A node does not report a fetched message that its client has already requeued. The
            // requeue must count all the same.
            if matches!(how, Settlement::Requeue(_)) && context.is_resyncing(self.driver) {
                machine.restore_unacked(now, channel, None, entries);
                // The previous leader may have marked them. The requeue must raise their counts
                // beyond that, or its replay would be taken for another one.
                for id in entries {
                    machine.mark_maybe_delivered(*id);
                }
            }
            let held = machine.settle(now, channel, entries, how, effects);
            // The remaining entries were requeued while their node was unreachable. The client does
            // not know that and has processed them, so settle them anyway. Only in a replicated log
            // are the ids certain to still name the same messages.
            if (held as usize) < entries.len() && self.driver.is_replicated() {
                machine.settle_after_failover(now, entries, how, |own| own != channel, effects);
            }
        });
        deferred.initiator = Initiator::Other;
    }

    /// Applies settlements that clients sent to an earlier leader, which may have failed before it
    /// logged them. `is_other_client` selects the channels that cannot have sent them.
    pub(crate) fn settle_after_failover(
        self: &Arc<Self>,
        context: &QueueContext,
        entries: &[EntryId],
        how: Settlement,
        is_other_client: impl Fn(ChannelId) -> bool,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, now, effects| {
            machine.settle_after_failover(now, entries, how, is_other_client, effects);
        });
    }

    /// Like `settle_after_failover`, for requeues. Each message is given with its acquired count at
    /// the delivery.
    pub(crate) fn requeue_after_failover(
        self: &Arc<Self>,
        context: &QueueContext,
        deliveries: impl Iterator<Item = (EntryId, u32)>,
        cause: Requeue,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, now, effects| {
            machine.requeue_after_failover(now, deliveries, cause, effects);
        });
    }

    /// Locks the queue, runs one call on its state machine, then dispatches and executes the
    /// effects. Does nothing on a follower, for a stream, or if the queue is deleted.
    fn with_machine(
        self: &Arc<Self>,
        context: &QueueContext,
        deferred: &mut Deferred,
        call: impl FnOnce(&mut QueueMachine<MessageRef>, Timestamp, &mut Effects<MessageRef>),
    ) {
        // Only the leader runs queue rules. Followers apply the results from the log.
        if !context.leads(self.driver) {
            return;
        }
        let Some(mut state) = self.lock() else {
            return;
        };
        // Locking can load the queue from disk, and a delivery rate must not count that time twice.
        let now = clock::now();
        if state.deleted {
            return;
        }
        self.suspend_if_fenced(context, &mut state);
        let (machine, effects) = state.machine_and_effects();
        call(machine, now, effects);
        self.run(context, now, &mut state, deferred);
    }

    /// Marks the queue as used, after a redeclare or a `basic.get`. Returns false if it is being
    /// deleted.
    pub(crate) fn touch(&self) -> bool {
        match &self.role {
            QueueRole::Stream(stream) => !stream.is_closed(),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                let (now, mut state) = (clock::now(), state.lock());
                state.machine.touch(now);
                !state.is_deleting(now)
            }
        }
    }

    /// Removes the messages that exceed the queue's limits, and starts its deadlines. A node that
    /// is still starting does this afterwards.
    pub(crate) fn enforce_rules(self: &Arc<Self>, context: &QueueContext, deferred: &mut Deferred) {
        if context.is_starting() {
            return;
        }
        if !context.groups.is_open() {
            // Neither a removal nor a dead letter could be logged yet.
            context.unenforced_queues.lock().insert(self.id);
            return;
        }
        self.with_machine(context, deferred, QueueMachine::enforce_rules);
    }

    /// Sets the settings that apply to messages enqueued from now on.
    pub(crate) fn set_rules(&self, settings: &QueueSettings) {
        match &self.role {
            QueueRole::Stream(stream) => stream.set_settings(settings),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                state
                    .lock_unloaded()
                    .machine
                    .set_rules(clock::now(), settings);
            }
        }
    }

    /// Follows a change of the wall time. If the broker time has jumped, that neither times out a delivery
    /// nor expires the queue.
    pub(crate) fn on_clock_change(self: &Arc<Self>, context: &QueueContext, has_jumped: bool) {
        let Some(mut state) = self.lock_unloaded() else {
            return;
        };
        state
            .machine
            .set_wall_ahead(clock::now(), clock::wall_ahead_ms());
        if has_jumped {
            let now = clock::now();
            state.machine.on_clock_jump(now);
            state.clients.on_clock_jump(now);
        }
        self.schedule(context, &mut state);
    }

    /// Handles the deadlines that are due.
    pub(crate) fn on_deadline(self: &Arc<Self>, context: &QueueContext, deferred: &mut Deferred) {
        self.with_state(|state| state.deadline = NO_DEADLINE);
        self.with_machine(context, deferred, |machine, now, effects| {
            // Repeat while a deadline is due, but bound the work of one call.
            while machine.next_deadline().is_some_and(|at| at <= now) {
                machine.on_deadline(now, effects);
                // Scheduled messages and tokens produce no effects, and need a dispatch.
                if effects.len() >= DISPATCH_SLICE || machine.has_work_state() {
                    break;
                }
            }
        });
    }

    /// Dispatches while consumers have credit, and executes the machine's effects.
    fn run(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        deferred: &mut Deferred,
    ) {
        let mut set_aside = 0;
        loop {
            let mut budget = DispatchBudget {
                messages: DISPATCH_SLICE as u32,
                bytes: DISPATCH_SLICE_BYTES as u64,
            };
            let end = self.dispatch(context, now, state, &mut budget, deferred);
            let unreadable = self.execute_effects(context, now, state, deferred);
            if !deferred.reservations.is_empty() {
                deferred.reservations.clear();
            }
            self.delay_unreadable(context, state, now, &unreadable);
            self.log_removals(context, state);
            let skipped =
                unreadable.len() + usize::from(self.skip_damaged(context, state, now, deferred));
            set_aside += skipped;
            if set_aside >= DISPATCH_SLICE {
                // Yield the lock, so that an unreadable disk cannot keep it for the whole queue.
                self.schedule_continuation(context, state, now);
                break;
            }
            if end != DispatchEnd::Budget && skipped == 0 {
                break;
            }
        }
        if self.is_default_dead_letter_queue {
            let arrived_bytes = state.arrived.bytes;
            self.enforce_source_limit(context, state, arrived_bytes, deferred);
        }
        self.read_dead_letters(context, now, state, deferred);
        let is_at_prefetch = state.machine.is_limited_by_prefetch();
        state.clients.set_at_prefetch(now, is_at_prefetch);
        if state.clients.has_demand_signal() {
            state.update_demand();
        }
        state.release_buffers();
        self.schedule(context, state);
        self.review_intents(context, now, state);
        self.schedule_checks(context, now, state);
        deferred.has_capacity |= self.report_size(context, now, state);
    }

    /// Reports the queue's current size to the memory tree and to admission control. Returns
    /// whether parked messages may be admitted.
    pub(crate) fn report_size(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) -> bool {
        self.mark_stats_changed(context, state);
        let arrived = std::mem::take(&mut state.arrived);
        let counts = state.machine.counts();
        if counts.dead_lettering > 0 {
            context.dead_letter_room.add_backlog(self.id);
        }
        self.request_key_share(context, state);
        let index_bytes = state.machine.index_bytes();
        if let Some(growth) = state.memory.set_index_bytes(index_bytes) {
            // Admission control cannot foresee this, and holds back the next publishes.
            context.flow.memory.allow_excess(growth);
        }
        state.memory.report(&counts);
        self.admission
            .set_resident_bytes(state.memory.resident_bytes());
        if self.admission.is_unrestricted() {
            return false;
        }
        let size = QueueSize {
            counts: &counts,
            // An empty queue admits a message of any size, whatever keys it remembers.
            resident_bytes: match counts.messages() {
                0 => 0,
                _ => state.memory.resident_bytes(),
            },
        };
        self.admission
            .size_changed(context, self, now, size, arrived)
    }

    /// Lists the queue for `engine::key_shares`, if it remembers keys.
    #[inline]
    pub(crate) fn request_key_share(&self, context: &QueueContext, state: &mut QueueState) {
        if state.machine.take_key_share_request() {
            context.queues_with_keys.lock().insert(self.id);
        }
    }

    /// Like `report_size`, after a change that this node's state machine did not make.
    pub(crate) fn report_current_size(&self, context: &QueueContext) -> bool {
        match &self.role {
            QueueRole::Stream(_) => self.report_stream_size(context, Load::default()),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                self.report_size(context, clock::now(), &mut state.lock())
            }
        }
    }

    /// Has the queue's statistics sampled again, and sent to the other nodes.
    #[inline]
    fn mark_stats_changed(&self, context: &QueueContext, state: &mut QueueState) {
        context.changes.record_once(self.id, &mut state.changed_in);
        if !state.stats_dirty
            && let Some(peers) = context.peers()
        {
            peers.stats_changed(self.id);
            state.stats_dirty = true;
        }
    }

    fn schedule(self: &Arc<Self>, context: &QueueContext, state: &mut QueueState) {
        let Some(next) = state.machine.next_deadline() else {
            return;
        };
        if next < state.deadline {
            state.deadline = next;
            context.timers.schedule(next, self.id);
        }
    }

    /// Schedules another dispatch after a short delay, in which other threads can take the lock.
    fn schedule_continuation(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        now: Timestamp,
    ) {
        let soon = now + YIELD_DELAY;
        state.deadline = soon;
        context.timers.schedule(soon, self.id);
    }
}

impl QueueState {
    /// Returns the machine and the list that collects its effects until they are executed.
    #[inline]
    fn machine_and_effects(&mut self) -> (&mut QueueMachine<MessageRef>, &mut Effects<MessageRef>) {
        (&mut self.machine, self.scratch.effects())
    }

    /// Releases the buffers at the end of a turn, because the queue may now be idle for days.
    fn release_buffers(&mut self) {
        self.scratch.release();
        self.release_arrival_times();
        self.read_ahead.take_if(|ahead| {
            ahead.offered.clear();
            let counts = self.machine.counts();
            counts.messages() == 0 || counts.consumers == 0 && ahead.release()
        });
    }

    /// Returns whether the queue was deleted while the caller still had a reference to it.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted
    }

    /// Returns whether the queue's segments have yet to be loaded.
    pub(crate) fn is_unloaded(&self) -> bool {
        self.unloaded.is_some()
    }

    /// Merges the checkpoint's removed ranges as far as the live entries allow.
    pub(crate) fn merge_removed_ranges(&mut self) {
        let Self {
            machine,
            checkpoint,
            ..
        } = self;
        checkpoint.merge_ranges(|id| {
            machine
                .live_from(EntryId(id))
                .next()
                .map(|entry| entry.id.0)
        });
    }

    /// Records that an entry is now at this location in a segment. Returns false if the entry is no
    /// longer live.
    pub(crate) fn relocate(&mut self, tier: Tier, id: EntryId, location: Location) -> bool {
        if self.deleted {
            return false;
        }
        match self
            .machine
            .replace_content(id, MessageRef::on_disk(tier, location))
        {
            Some(before) => {
                self.memory.remove(&before);
                if tier == Tier::Durable {
                    // An earlier copy may be marked as removed: an interrupted snapshot wrote it,
                    // and an older snapshot replaced it before the log restored the message. The
                    // mark can be cleared only now, when all older live messages are in segments
                    // too.
                    self.checkpoint.mark_live(id);
                }
                true
            }
            None => false,
        }
    }
}

/// Returns a reference to a message in a resident batch.
pub(crate) fn resident(batch: &Arc<ResidentBatch>, at: u32, len: u32) -> MessageRef {
    MessageRef::Resident {
        batch: batch.clone(),
        at,
        len,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten thousand idle queues should take ten megabytes. State that most queues never need is
    /// boxed and allocated on demand.
    #[test]
    fn an_idle_queue_takes_a_kibibyte_beside_its_definition() {
        // The `Arc` counts, the allocator's header, and the queue's rows in the queue map and in
        // the statistics.
        const ELSEWHERE_BYTES: usize = 112;
        let bytes = size_of::<Queue>() + ELSEWHERE_BYTES;
        assert!(bytes <= 1_024, "{bytes} bytes");
    }
}
