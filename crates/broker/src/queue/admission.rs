//! Admission control: decides whether a publish enters its queue or is parked. `client::flow`
//! describes flow control as a whole.
//!
//! The size of a queue includes the messages *in flight*, which were admitted but are not enqueued
//! yet. The message that makes the queue overfull is still admitted. Later ones are parked, in
//! order for each channel, and are released round robin as capacity becomes free. While any message
//! is parked, new publishes are parked too, so that they cannot overtake it.
//!
//! Publishers call [`AdmissionControl::admit`] and then, if necessary, [`AdmissionControl::park`].
//! The queue reports through [`AdmissionControl::size_changed`], `engine::release` takes parked
//! messages with [`AdmissionControl::next_batch`], and the flow monitor calls
//! [`AdmissionControl::poll`]. If the queue has no limits and holds no channel, all of this costs a
//! publisher one relaxed atomic load.

mod absent_home;
mod commit;
pub(crate) mod commit_turn;
mod conversion;
mod disk;
mod disk_pass;
mod memory_limit;
pub(crate) mod parked;
pub(crate) mod readers;
pub(crate) mod remote_wait_list;
mod retries;
mod round_robin;
mod size_estimate;
mod timeout;
mod wait_list;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use broker_core::accounting::release;
use broker_core::dead_letter::{DeadLetterBlock, GiveUpReason};
use broker_core::flow::{
    CapacityLimits, DiskLimit, DiskPass, Fullness, FullnessChange, GivenUpSpace, OverfullLine,
    QueueSubject, UnderfullLine,
};
use broker_core::queue::{ChannelId, QueueCounts, RemovalReason};
use broker_core::settings::{Overflow, QueueKind, QueueSettings};
use broker_core::{Millis, QueueName, Timestamp};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::absent_home::AbsentHome;
use self::memory_limit::MemoryLimit;
use self::parked::{ParkedContent, ParkedPublish};
use self::readers::Readers;
use self::retries::RetryPasses;
use self::round_robin::RoundRobinState;
use self::size_estimate::SizeEstimate;
use self::timeout::OverdueResults;
use self::wait_list::WaitList;
use super::Queue;
use super::context::QueueContext;
use super::disk_usage::DiskCharge;
use crate::base::clock;
use crate::client::channel_block::HoldReason;
use crate::client::channel_state::ChannelState;
use crate::resources::memory::ENTRY_BYTES;
use crate::stats::flow::count;
use crate::stats::incidents::IncidentKind;

pub(crate) use self::conversion::Gate;
pub(crate) use self::round_robin::{LeaderState, ReleasedBatch};

/// Flag: the queue has a capacity or a memory limit, or is under a disk limit that is near.
const LIMITED: u8 = 1;
/// Flag: a channel is held, memory or disk space is short, the home is absent, the gate is not open, or a
/// change of fullness has yet to be reported.
const BUSY: u8 = 2;

/// The most messages that are released between two checks of the queue's size.
const BATCH_MESSAGES_MAX: usize = 256;
/// The most bytes that are released between two checks of the queue's size.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Messages in flight that have not arrived after this many milliseconds are considered lost.
const IN_FLIGHT_MAX_MS: u64 = 30_000;

/// The admission control of one queue.
pub(crate) struct AdmissionControl {
    flags: AtomicU8,
    /// The queue's resident bytes. Kept up to date even while `state` is `None`.
    resident_bytes: AtomicU64,
    /// Allocated on first use, because most queues have no limits and never hold a channel.
    state: Mutex<Option<Box<AdmissionState>>>,
}

/// The number and size of messages that are in flight to a queue, or have just been enqueued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) messages: u64,
    /// The bytes that count towards the queue's capacity.
    pub(crate) bytes: u64,
    /// The bytes that the messages take in memory.
    pub(crate) memory_bytes: u64,
}

impl Load {
    /// Returns the load of one message.
    pub(crate) fn of(bytes: u32, blob_bytes: u64) -> Self {
        Self {
            messages: 1,
            bytes: bytes.into(),
            memory_bytes: blob_bytes + ENTRY_BYTES,
        }
    }

    pub(crate) fn add(&mut self, more: Load) {
        self.messages += more.messages;
        self.bytes += more.bytes;
        self.memory_bytes += more.memory_bytes;
    }

    pub(super) fn subtract(&mut self, less: Load) {
        release(&mut self.messages, less.messages);
        release(&mut self.bytes, less.bytes);
        release(&mut self.memory_bytes, less.memory_bytes);
    }

    /// Returns the part of this load that does not exceed `bound`.
    pub(super) fn at_most(self, bound: Load) -> Load {
        Load {
            messages: self.messages.min(bound.messages),
            bytes: self.bytes.min(bound.bytes),
            memory_bytes: self.memory_bytes.min(bound.memory_bytes),
        }
    }
}

/// The state that the admission lock guards.
pub(crate) struct AdmissionState {
    pub(crate) fullness: Fullness,
    estimate: SizeEstimate,
    /// When a message was last admitted.
    last_admitted_at: Timestamp,
    /// When only the write backlog or a conversion last kept parked messages out. Like an alarm, that only
    /// delays them.
    waited_for_disk_at: Timestamp,
    /// The channels that the queue holds: those with parked messages, and those that only made it
    /// overfull.
    wait_list: WaitList<Arc<ChannelState>, ParkedPublish>,
    round_robin: RoundRobinState,
    /// Whether the queue existed at this node's start or was converted, and no other node has reported its
    /// size since.
    awaits_size: bool,
    /// Whether a memory pool is full and the queue exceeds its share of it.
    over_share: bool,
    /// Whether the last message that was checked did not fit in memory.
    is_out_of_memory: bool,
    /// The queue's own memory limit. If the overflow mode holds no publishers at the capacity, it
    /// holds none at this limit either.
    memory: MemoryLimit,
    /// Set while dead letters without a place block the queue's publishers.
    pub(crate) dead_letter_block: Option<DeadLetterBlock>,
    /// The disk limit, of this node or another, that holds the queue's publishers.
    disk_hold: Option<DiskLimit>,
    /// Whether workers may pass `disk_hold`.
    is_open_to_workers: bool,
    /// Set while a disk limit of this node that counts the queue is near.
    disk_charge: Option<Box<DiskCharge>>,
    /// The held channels whose work may pass a disk limit, each with its latest pass.
    disk_passes: BTreeMap<ChannelId, DiskPass>,
    retries: RetryPasses,
    overdue_results: OverdueResults,
    absent_home: Option<AbsentHome>,
    hold_timeout_ms: Option<u64>,
    message_ttl_ms: Option<u64>,
    /// Whether a message of an admitted commit has been parked since the wait list was last empty.
    may_have_commit_parts: bool,
    /// The queue's readers. Set only while a commit may be waiting for admission.
    readers: Option<Readers>,
    /// What a conversion does to publishes (`conversion`).
    gate: Gate,
    releasing: bool,
    closed: bool,
}

/// The current size of a queue.
#[derive(Clone, Copy)]
pub(crate) struct QueueSize<'a> {
    pub(crate) counts: &'a QueueCounts,
    /// The bytes of its messages in memory.
    pub(crate) resident_bytes: u64,
}

/// A publish that asks for admission.
#[derive(Clone, Copy)]
pub(crate) struct IncomingPublish {
    pub(crate) load: Load,
    pub(crate) is_persistent: bool,
    /// Whether it belongs to a commit that has been admitted.
    pub(crate) is_of_commit: bool,
    /// Whether it has neither a confirm nor a transaction.
    pub(crate) is_plain: bool,
    pub(crate) disk_pass: DiskPass,
}

/// The decision about one publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The message may be enqueued.
    Admit,
    /// The message must be parked, and its channel is held.
    Park,
    /// The message must be parked until the queue's node is back.
    AwaitHome,
}

/// The messages that have waited too long for a queue.
pub(crate) struct ExpiredWaits {
    /// The caller gives them up, for this reason.
    pub(crate) messages: Vec<ParkedPublish>,
    pub(crate) reason: GiveUpReason,
    /// The channels that the caller closes, to tell their publishers.
    pub(crate) channels_to_close: Vec<Arc<ChannelState>>,
    /// The name of the limit that they waited for.
    pub(crate) limit: &'static str,
    /// Whether the queue must be polled again.
    pub(crate) needs_another_check: bool,
}

/// Returns whether none of these settings matters to admission control.
fn needs_no_state(settings: &QueueSettings) -> bool {
    CapacityLimits::of(settings).is_none()
        && settings.memory_limit_bytes.is_none()
        && settings.overflow != Overflow::FlowToDisk
        && settings.hold_timeout_ms.is_none()
        && settings.message_ttl_ms.is_none()
}

impl AdmissionState {
    fn new(settings: &QueueSettings) -> Self {
        Self {
            fullness: Fullness::new(CapacityLimits::of(settings)),
            estimate: SizeEstimate::default(),
            last_admitted_at: Timestamp::default(),
            waited_for_disk_at: Timestamp::default(),
            wait_list: WaitList::default(),
            round_robin: RoundRobinState::default(),
            awaits_size: false,
            over_share: false,
            is_out_of_memory: false,
            memory: MemoryLimit::of(settings),
            dead_letter_block: None,
            disk_hold: None,
            is_open_to_workers: false,
            disk_charge: None,
            disk_passes: BTreeMap::new(),
            retries: RetryPasses::default(),
            overdue_results: OverdueResults::default(),
            absent_home: None,
            hold_timeout_ms: settings.hold_timeout_ms,
            message_ttl_ms: settings.message_ttl_ms,
            may_have_commit_parts: false,
            readers: None,
            gate: Gate::Open,
            releasing: false,
            closed: false,
        }
    }

    /// Returns the held channels, each with the number and bytes of the messages it has parked
    /// here.
    pub(crate) fn held(&self) -> impl Iterator<Item = (&Arc<ChannelState>, u64, u64)> {
        self.wait_list.iter().map(|line| {
            let mut total = Load::default();
            for parked in &line.parked {
                total.add(parked.load());
            }
            (&line.channel, total.messages, total.bytes)
        })
    }

    /// Returns the `count` oldest parked publishes from the ticket `first` on, with their channels.
    pub(crate) fn parked_from(
        &self,
        first: u64,
        count: usize,
    ) -> Vec<(&Arc<ChannelState>, &ParkedPublish)> {
        let mut oldest = BTreeMap::new();
        for line in self.wait_list.iter() {
            let start = line.parked.partition_point(|parked| parked.ticket < first);
            for parked in line.parked.range(start..) {
                oldest.insert(parked.ticket, (&line.channel, parked));
                if oldest.len() > count
                    && oldest.pop_last().map(|(ticket, _)| ticket) == Some(parked.ticket)
                {
                    break;
                }
            }
        }
        oldest.into_values().collect()
    }

    /// Returns the queue's own memory limit, and the high-water mark above which it pages out.
    pub(crate) fn memory_limit(&self) -> Option<(u64, u64)> {
        let MemoryLimit {
            limit_bytes,
            high_water_bytes: mark_bytes,
            ..
        } = self.memory;
        Some((limit_bytes?, mark_bytes))
    }

    /// Returns whether the queue holds its publishers because of its memory use.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.over_share || self.memory.is_full
    }

    /// Returns why the queue holds its publishers, or `None` if it has no cause of its own, as
    /// during an alarm.
    pub(crate) fn cause<'a>(&self, queue: &'a QueueName) -> Option<HoldReason<'a>> {
        if let Some(limit) = self.disk_limit() {
            return Some(HoldReason::Disk(queue, limit));
        }
        if self.lacks_memory() || self.is_out_of_memory {
            return Some(HoldReason::Memory(queue));
        }
        if self.dead_letter_block.is_some() {
            return Some(HoldReason::DeadLetters(queue));
        }
        let overfull = self.fullness.is_overfull();
        overfull.then_some(HoldReason::Capacity(queue))
    }

    /// Returns the name of what the parked messages wait for.
    pub(crate) fn limit_name(&self, context: &QueueContext, queue: &Queue) -> &'static str {
        if self.awaits_home(context) {
            return "the absence of its node";
        }
        let other = context.flow.alarms.reason().map(HoldReason::Alarm);
        let cause = self.cause(&queue.name).or(other);
        cause
            .unwrap_or(HoldReason::Capacity(&queue.name))
            .limit_name()
    }

    fn size(&self) -> (u64, u64) {
        let ((bytes, messages), reserved) =
            (self.estimate.total(), self.round_robin.remote.reserved());
        (bytes + reserved.bytes, messages + reserved.messages)
    }

    /// Returns whether no shortage of the queue or the node keeps publishes out, whatever the
    /// queue's capacity.
    fn has_resources(&self, context: &QueueContext) -> bool {
        !self.lacks_memory()
            && self.dead_letter_block.is_none()
            && self.disk_limit().is_none()
            && !context.flow.alarms.any()
    }

    /// Returns whether only consumers can end the hold on the queue's publishers.
    fn needs_draining(&self) -> bool {
        self.fullness.is_overfull()
            || self.disk_limit().is_some()
            || self.dead_letter_block.is_some()
    }

    /// Returns whether only the leader can tell if the queue has capacity. Otherwise each restart of a
    /// node could add a capacity's worth of messages to a full queue.
    fn is_size_unknown(&self, context: &QueueContext, queue: &Queue) -> bool {
        self.awaits_size
            && self.fullness.limits().is_some()
            && context
                .peers()
                .is_some_and(|peers| peers.must_ask_for_capacity(queue))
    }

    fn must_park(&self, context: &QueueContext, queue: &Queue, now: Timestamp) -> bool {
        if self.awaits_home(context) {
            return false;
        }
        self.fullness.is_overfull()
            || self.is_size_unknown(context, queue)
            || self.wait_list.any_parked()
            || self.round_robin.is_contended(now)
            || self.releasing
            || !self.has_resources(context)
    }

    /// Parks a message at this position among those of its channel. Returns its ticket.
    fn insert(
        &mut self,
        channel: &Arc<ChannelState>,
        position: usize,
        parked: ParkedPublish,
    ) -> u64 {
        let line = (channel.id, channel.clone());
        let mut first_ticket = None;
        for (waiting, parked) in (position..).zip(self.wait_list.park(line, position, parked)) {
            parked.ticket = self.round_robin.issue_ticket(channel.id, waiting);
            first_ticket.get_or_insert(parked.ticket);
        }
        first_ticket.unwrap_or_default()
    }

    fn add_in_flight(&mut self, now: Timestamp, load: Load) {
        if self.memory.resident_bytes + self.estimate.in_flight().memory_bytes == 0 {
            // An empty queue admits even a message that is larger than the limit.
            self.memory.excess_bytes += load.memory_bytes;
        }
        self.estimate.add_in_flight(load);
        self.last_admitted_at = now;
    }

    /// Returns whether a published message fits in memory. If it exceeds the queue's own limit,
    /// records that and requests a page-out.
    fn has_memory(&mut self, context: &QueueContext, queue: &Queue, load: Load) -> bool {
        let is_within_limit = self
            .memory
            .admits(self.estimate.in_flight().memory_bytes, load.memory_bytes);
        if !is_within_limit {
            self.memory.is_full = true;
            if let Some(keep_bytes) = self.memory.page_out_for(load.memory_bytes) {
                context.page_out(queue, keep_bytes);
            }
        }
        let has = is_within_limit
            && context.has_memory_for(
                queue,
                queue.admission.resident_bytes.load(Ordering::Relaxed),
                load.memory_bytes,
            );
        self.is_out_of_memory = !has;
        has
    }

    /// Returns whether channels without parked messages may be released.
    fn is_open(&self, context: &QueueContext) -> bool {
        !self.fullness.is_overfull()
            && !self.fullness.is_reported_overfull()
            && self.has_resources(context)
    }
}

impl AdmissionControl {
    pub(crate) fn new(settings: &QueueSettings) -> Self {
        let admission = Self {
            flags: AtomicU8::new(0),
            resident_bytes: AtomicU64::new(0),
            state: Mutex::new(None),
        };
        if !needs_no_state(settings) {
            let state = AdmissionState::new(settings);
            admission.set_flags(&state);
            *admission.state.lock() = Some(Box::new(state));
        }
        admission
    }

    fn state(&self) -> MappedMutexGuard<'_, AdmissionState> {
        MutexGuard::map(self.state.lock(), |state| {
            &mut **state
                .get_or_insert_with(|| Box::new(AdmissionState::new(&QueueSettings::default())))
        })
    }

    /// Returns whether publishers may skip admission control.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.flags.load(Ordering::Relaxed) == 0
    }

    /// Returns whether the queue has had a limit, or has held a channel.
    pub(crate) fn has_state(&self) -> bool {
        self.state.lock().is_some()
    }

    /// Records that this node does not know the queue's size yet, as after its start.
    pub(crate) fn mark_size_outdated(&self) {
        if let Some(state) = self.state.lock().as_mut() {
            state.awaits_size = true;
        }
    }

    /// Records the bytes that the queue has in memory.
    pub(crate) fn set_resident_bytes(&self, bytes: u64) {
        self.resident_bytes.store(bytes, Ordering::Relaxed);
    }

    fn set_flags(&self, state: &AdmissionState) {
        let limited = state.fullness.limits().is_some()
            || state.memory.limit_bytes.is_some()
            || state.disk_charge.is_some();
        let busy = state.lacks_memory()
            || state.dead_letter_block.is_some()
            || state.disk_hold.is_some()
            || state.absent_home.is_some()
            || state.gate != Gate::Open
            || !state.wait_list.is_empty()
            || state.fullness.has_unreported_change();
        let flags = (u8::from(limited) * LIMITED) | (u8::from(busy) * BUSY);
        self.flags.store(flags, Ordering::Relaxed);
    }

    /// Reads the state, for listings.
    pub(crate) fn with_state<R>(&self, visit: impl FnOnce(&AdmissionState) -> R) -> R {
        match &*self.state.lock() {
            Some(state) => visit(state),
            None => visit(&AdmissionState::new(&QueueSettings::default())),
        }
    }

    /// Decides whether a channel's publish is admitted. The message that makes the queue overfull
    /// is admitted, but its channel is held unless it has a pass for the next one.
    pub(crate) fn admit(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        publish: IncomingPublish,
    ) -> Admission {
        let (now, load) = (clock::now(), publish.load);
        let mut state = self.state();
        if state.closed {
            return Admission::Admit;
        }
        // A source needs its gate only for the publishes that nobody would send again.
        if state.is_gated() && (publish.is_plain || queue.kind != QueueKind::Classic) {
            self.hold(context, queue, &mut state, channel);
            return Admission::Park;
        }
        if publish.is_plain && state.awaits_home(context) {
            // If the home is back, the message waits for capacity instead, and acks must wait behind it.
            state.check_home(context, queue);
            if state.awaits_home(context) {
                return Admission::AwaitHome;
            }
        }
        let must_wait = if publish.is_of_commit {
            state.must_park_commit_part(context, channel.id)
        } else if state.passes_disk_limit(publish.disk_pass) {
            state.must_park_with_disk_pass(context, channel.id)
        } else {
            state.must_park(context, queue, now)
        };
        let has_pass = |state: &AdmissionState| {
            !publish.is_of_commit && state.has_pass(context, queue.id, &channel.connection)
        };
        let is_retry =
            must_wait && !state.must_park_commit_part(context, channel.id) && has_pass(&state);
        if must_wait && !is_retry || !state.has_memory(context, queue, load) {
            self.hold(context, queue, &mut state, channel);
            return Admission::Park;
        }
        if is_retry {
            state.retries.take(&channel.connection);
        } else if !state.needs_draining() && !state.wait_list.any_parked() {
            state.retries = RetryPasses::default();
        }
        state.add_in_flight(now, load);
        state.charge_disk(load, publish.is_persistent);
        state.round_robin.record_admitted(now);
        self.update_fullness(context, queue, now, &mut state);
        if state.fullness.is_overfull() && !is_retry && !has_pass(&state) {
            self.hold(context, queue, &mut state, channel);
            state.record_disk_pass(channel.id, publish.disk_pass);
        }
        Admission::Admit
    }

    /// Admits one of the broker's own messages, such as a dead letter, regardless of the queue's
    /// size. Bytes over the capacity are counted in the statistics.
    pub(crate) fn admit_internal(&self, context: &QueueContext, queue: &Arc<Queue>, load: Load) {
        let now = clock::now();
        let mut state = self.state();
        state.memory.excess_bytes += load.memory_bytes;
        state.add_in_flight(now, load);
        self.update_fullness(context, queue, now, &mut state);
        if state.fullness.is_overfull() {
            let overshoot = &context.flow.counters.internal_overshoot_bytes;
            count(overshoot, load.bytes);
        }
    }

    fn hold(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        state: &mut AdmissionState,
        channel: &Arc<ChannelState>,
    ) -> bool {
        let cause = match context.flow.alarms.reason() {
            Some(reason) if !state.fullness.is_overfull() => HoldReason::Alarm(reason),
            // Without another cause, the channel is held because others are waiting for capacity.
            _ => state
                .cause(&queue.name)
                .unwrap_or(HoldReason::Capacity(&queue.name)),
        };
        let held = channel.hold(&context.flow, queue.id, cause);
        if held {
            state.wait_list.hold(channel.id, channel.clone());
            context.flow.watch(queue.id);
            self.set_flags(state);
        }
        held
    }

    /// Parks a message for the result of [`AdmissionControl::admit`]. Gives it back if the queue was
    /// deleted meanwhile, or if the channel was closed and can publish it again.
    pub(crate) fn park(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        (parked, admission): (ParkedPublish, Admission),
    ) -> Option<ParkedPublish> {
        let mut state = self.state();
        if state.closed {
            return Some(parked);
        }
        // Hold the channel again, because it may have been released since `admit`.
        let is_held =
            admission == Admission::Park && self.hold(context, queue, &mut state, channel);
        if !is_held && parked.plain_publisher().is_none() {
            return Some(parked);
        }
        state.may_have_commit_parts |= parked.is_commit_part();
        state.record_disk_pass(channel.id, parked.disk_pass);
        if let ParkedContent::Commit(turn) = &parked.content {
            state.readers = Some(turn.readers);
        }
        let position = state.wait_list.parked_of(channel.id).len();
        state.insert(channel, position, parked);
        if !is_held {
            context.flow.watch(queue.id);
            self.set_flags(&state);
        }
        None
    }

    /// Updates the queue's size. `arrived` was enqueued since the last call. Returns whether parked
    /// messages may be released. Called under the queue's lock.
    pub(crate) fn size_changed(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        size: QueueSize<'_>,
        arrived: Load,
    ) -> bool {
        let QueueSize {
            counts,
            resident_bytes,
        } = size;
        let mut state = self.state();
        let state = &mut *state;
        // Growth beyond what was admitted here comes from other nodes or from recovery.
        let let_in = arrived
            .memory_bytes
            .min(state.estimate.in_flight().memory_bytes);
        state.memory.excess_bytes +=
            resident_bytes.saturating_sub(state.memory.resident_bytes + let_in);
        let from_other_nodes = arrived
            .messages
            .saturating_sub(state.estimate.in_flight().messages);
        state
            .round_robin
            .remote
            .release_reservations(from_other_nodes);
        state.estimate.remove_in_flight(arrived);
        state
            .memory
            .update(resident_bytes, state.estimate.in_flight().memory_bytes);
        state.estimate.set_local(counts.messages(), counts.bytes());
        state
            .fullness
            .set_backlog(counts.ready, counts.delayed_bytes, counts.delayed);
        if let Some(charge) = &mut state.disk_charge {
            charge.size_changed(counts, arrived.memory_bytes);
        }
        if let Some(keep_bytes) = state.memory.page_out() {
            context.page_out(queue, keep_bytes);
            context.flow.watch(queue.id);
        }
        self.update_fullness(context, queue, now, state);
        let is_awaited =
            !state.wait_list.is_empty() || state.round_robin.remote.waiting_channels() > 0;
        let may_pass_hold = state.may_have_commit_parts
            || (!state.disk_passes.is_empty() && !state.fullness.is_overfull());
        let has_capacity = (!state.needs_draining() || may_pass_hold) && !state.lacks_memory();
        is_awaited && has_capacity || state.has_delayed_reports()
    }

    /// Like `size_changed`, for a queue on another node. That node reports its size as (messages,
    /// bytes), or that messages have arrived.
    pub(crate) fn remote_size_changed(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        size: Option<(u64, u64)>,
        arrived: Load,
    ) {
        let mut state = self.state();
        state.estimate.remove_in_flight(arrived);
        let under_way_bytes = state.estimate.in_flight().memory_bytes;
        state.memory.update(0, under_way_bytes);
        if let Some((messages, bytes)) = size {
            state.estimate.set_remote(messages, bytes);
            state.awaits_size = false;
        }
        self.update_fullness(context, queue, now, &mut state);
    }

    /// Takes the scheduled and delayed messages of a queue on another node from its statistics.
    pub(crate) fn remote_counts_changed(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        counts: &QueueCounts,
    ) {
        let mut state = self.state();
        state
            .fullness
            .set_backlog(counts.ready, counts.delayed_bytes, counts.delayed);
        self.update_fullness(context, queue, now, &mut state);
    }

    fn update_fullness(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        state: &mut AdmissionState,
    ) {
        let (bytes, messages) = state.size();
        let turn = state.fullness.update(now, bytes, messages);
        let subject = QueueSubject {
            vhost: &queue.vhost,
            queue: &queue.name,
        };
        match (turn, state.fullness.limits()) {
            (Some(FullnessChange::Overfull), Some(limits)) => {
                let line = OverfullLine {
                    bytes,
                    messages,
                    limits,
                };
                tracing::info!("{subject} {line}");
                context.report_incident(queue, IncidentKind::QueueOverfull { bytes, messages });
            }
            (Some(FullnessChange::Underfull), limits) => {
                let line = UnderfullLine {
                    bytes,
                    messages,
                    limits,
                };
                tracing::info!("{subject} {line}");
                context.report_incident(queue, IncidentKind::QueueUnderfull { bytes, messages });
            }
            _ => {}
        }
        if state.fullness.has_unreported_change() {
            context.flow.watch(queue.id);
        }
        self.set_flags(state);
    }

    /// Applies changed arguments or policies. The caller then releases the parked messages that
    /// fit.
    pub(crate) fn reconfigure(
        &self,
        context: &QueueContext,
        queue: &Queue,
        settings: &QueueSettings,
    ) {
        if needs_no_state(settings) && self.state.lock().is_none() {
            return;
        }
        let mut state = self.state();
        state.fullness.set_limits(CapacityLimits::of(settings));
        let under_way_bytes = state.estimate.in_flight().memory_bytes;
        // The state is not updated while the queue is unrestricted.
        state.memory.resident_bytes = self.resident_bytes.load(Ordering::Relaxed);
        state.memory.reconfigure(settings, under_way_bytes);
        if let Some(keep_bytes) = state.memory.page_out() {
            context.page_out(queue, keep_bytes);
        }
        state.hold_timeout_ms = settings.hold_timeout_ms;
        state.message_ttl_ms = settings.message_ttl_ms;
        self.update_fullness(context, queue, clock::now(), &mut state);
    }

    /// Sets whether the queue exceeds its share of a full memory pool.
    pub(crate) fn set_over_share(&self, context: &QueueContext, queue: &Queue, over_share: bool) {
        let mut state = self.state();
        // A queue without flow control accepts everything and pages out instead.
        let over_share = over_share && state.memory.holds_publishers;
        if state.over_share != over_share {
            state.over_share = over_share;
            self.set_flags(&state);
            context.flow.watch(queue.id);
        }
    }

    /// Sets whether dead letters block the queue's publishers. Returns whether that has changed.
    pub(crate) fn set_dead_letter_block(
        &self,
        context: &QueueContext,
        queue: &Queue,
        block: Option<DeadLetterBlock>,
    ) -> bool {
        if block.is_none() && self.is_unrestricted() {
            return false;
        }
        let mut state = self.state();
        let has_changed = std::mem::replace(&mut state.dead_letter_block, block) != block;
        if has_changed {
            self.set_flags(&state);
            context.flow.watch(queue.id);
        }
        has_changed
    }

    /// Handles a closed channel whose parked messages are still to be enqueued. A commit that waits
    /// for admission is dropped.
    pub(crate) fn keep_parked(&self, channel: &ChannelState) {
        let mut state = self.state();
        state
            .wait_list
            .remove_last_if(channel.id, ParkedPublish::is_waiting_commit);
        state.wait_list.close_channel(channel.id);
        self.set_flags(&state);
    }

    /// Discards the parked messages of a closed channel that uses confirms.
    pub(crate) fn discard_parked(
        &self,
        context: &QueueContext,
        queue: &Queue,
        channel: &ChannelState,
    ) {
        let gone = {
            let mut state = self.state();
            let gone = state.wait_list.remove(channel.id);
            self.set_flags(&state);
            gone
        };
        // Drop them outside the lock, because that releases their memory and disk space.
        let messages = gone.map_or(0, |line| line.parked.len() as u64);
        queue.count_never_enqueued(context, RemovalReason::PublisherGone, messages);
    }

    /// Takes all parked messages, because the node stops.
    pub(crate) fn take_all_parked(&self) -> Vec<ParkedPublish> {
        if self.is_unrestricted() {
            return Vec::new();
        }
        self.state().wait_list.take_heads(|_| true)
    }

    /// Releases all channels because the queue is deleted. Its parked messages will never be
    /// enqueued.
    ///
    /// Returns the parked messages of each channel, which the caller completes.
    pub(crate) fn close(&self, context: &QueueContext, queue: &Queue) -> Vec<Vec<ParkedPublish>> {
        let lines = {
            let mut state = self.state();
            state.closed = true;
            let lines = std::mem::take(&mut state.wait_list);
            state.round_robin = RoundRobinState::default();
            state.fullness.set_limits(None);
            state.disk_charge = None;
            state.absent_home = None;
            self.set_flags(&state);
            for line in lines.iter() {
                line.channel.release_hold(&context.flow, queue.id);
            }
            lines
        };
        lines
            .into_channels()
            .map(|line| line.parked.into())
            .collect()
    }

    /// Takes the parked messages that may be enqueued now, in order. No other thread gets a batch
    /// until `end_batch` is called, which preserves the order of each channel.
    pub(crate) fn next_batch(
        &self,
        context: &QueueContext,
        queue: &Queue,
        has_leader: bool,
    ) -> ReleasedBatch {
        let (now, mut released) = (clock::now(), ReleasedBatch::default());
        let mut state = self.state();
        if state.releasing || state.closed || state.is_gated() {
            return released;
        }
        released.messages = state.take_commit_parts(context, queue, now);
        let has_home = state.absent_home.is_none();
        if has_home && released.messages.is_empty() {
            released.messages = state.take_retries(context, queue, now);
        }
        if has_home && released.messages.is_empty() {
            released.messages = state.take_with_disk_pass(context, queue, now);
        }
        if has_home && released.messages.is_empty() {
            released.messages = state.take_overdue_results(context, queue, now);
        }
        let mut can_publish =
            has_home && released.messages.is_empty() && state.has_resources(context);
        if can_publish && !context.write_backlog.admits_parked() {
            can_publish = false;
            if !state.needs_draining() {
                state.waited_for_disk_at = now;
            }
        }
        let needs_grants = has_leader && state.fullness.limits().is_some();
        if !needs_grants {
            state.clear_grants();
        }
        if can_publish && needs_grants {
            state.take_granted(context, queue, now, &mut released);
            released.reports = state.take_reports(now);
        } else if can_publish && !state.is_size_unknown(context, queue) {
            state.take_round_robin(context, queue, now, &mut released);
        }
        state.releasing = !released.messages.is_empty();
        if released.messages.is_empty() {
            self.release_idle(context, queue, &mut state);
        }
        released
    }

    pub(crate) fn end_batch(&self) {
        self.state().releasing = false;
    }

    /// Releases the channels without parked messages, unless the queue still has a cause to hold
    /// them.
    fn release_idle(&self, context: &QueueContext, queue: &Queue, state: &mut AdmissionState) {
        if state.is_open(context) {
            let let_go =
                |channel: &Arc<ChannelState>| channel.release_hold(&context.flow, queue.id);
            state.wait_list.release_idle(let_go);
        }
        state.release_with_disk_pass(context, queue.id);
        self.set_flags(state);
    }

    /// Runs the checks that depend only on time, and removes the messages that have waited too
    /// long.
    pub(crate) fn poll(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        space: GivenUpSpace,
    ) -> ExpiredWaits {
        let mut state = self.state();
        #[cfg(debug_assertions)]
        state.check_invariants();
        if now.since(state.last_admitted_at) > Millis(IN_FLIGHT_MAX_MS) {
            let lost = state.estimate.in_flight();
            state.estimate.remove_in_flight(lost);
            let resident_bytes = state.memory.resident_bytes;
            state.memory.update(resident_bytes, 0);
        }
        state.round_robin.remote.expire(now);
        state.repeat_reports();
        self.update_fullness(context, queue, now, &mut state);
        let rest = state.memory.page_out_rest();
        if let Some(keep_bytes) = rest {
            context.page_out(queue, keep_bytes);
        }
        state.retries.is_check_due = true;
        if state.is_gated() && !state.needs_draining() {
            state.waited_for_disk_at = now;
        }
        let home_timeout = state.check_home(context, queue);
        let overdue = state.take_overdue(context, queue.id, now, home_timeout, space);
        self.set_flags(&state);
        let again = !state.wait_list.is_empty()
            || state.fullness.has_unreported_change()
            || !state.round_robin.remote.is_empty()
            || state.over_share
            || state.absent_home.is_some()
            || rest.is_some();
        ExpiredWaits {
            messages: overdue.messages,
            reason: match home_timeout {
                Some(_) => GiveUpReason::QueueUnreachable,
                None => GiveUpReason::HoldTimeout,
            },
            channels_to_close: overdue.channels_to_close.into_values().collect(),
            limit: state.limit_name(context, queue),
            needs_another_check: again,
        }
    }

    /// Returns the queue's message TTL.
    pub(crate) fn message_ttl_ms(&self) -> Option<u64> {
        self.with_state(|state| state.message_ttl_ms)
    }
}

impl AdmissionState {
    /// Recounts what waits for the queue, and asserts that the running totals agree.
    #[cfg(debug_assertions)]
    fn check_invariants(&self) {
        self.wait_list.check_invariants();
        self.round_robin.remote.check_invariants();
        for line in self.wait_list.iter() {
            let mut found = Load::default();
            for parked in line
                .parked
                .iter()
                .filter(|parked| !parked.is_waiting_commit())
            {
                found.add(parked.load());
            }
            // The channel also counts what it has parked for other queues.
            let hold = &line.channel.flow.lock().hold;
            let messages = hold.parked_messages();
            let bytes = hold.memory_bytes() + hold.spilled_bytes() + messages * ENTRY_BYTES;
            assert!(
                found.messages <= messages && found.memory_bytes <= bytes,
                "{found:?} is parked, but its channel counts {messages} messages of {bytes} bytes"
            );
        }
    }
}
