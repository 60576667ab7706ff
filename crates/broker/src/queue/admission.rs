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

mod round_robin;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use broker_core::flow::{CapacityLimits, Fullness, Overfull, QueueSubject, Turn, Underfull};
use broker_core::metadata::QueueId;
use broker_core::queue::QueueCounts;
use broker_core::settings::{Overflow, QueueSettings};
use broker_core::{Millis, QueueName, Timestamp};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::round_robin::Turns;
use super::Queue;
use super::context::QueueContext;
use super::memory_limit::MemoryLimit;
use super::parked::Parked;
use super::size_estimate::KnownSize;
use super::wait_list::Lines;
use crate::base::clock;
use crate::client::channel_block::Cause;
use crate::client::channel_state::Holder;
use crate::resources::memory::ENTRY_BYTES;
use crate::stats::flow::count;
use crate::stats::incidents::IncidentKind;

pub(crate) use self::round_robin::{LeaderState, Released};

/// Flag: the queue has a capacity or a memory limit.
const LIMITED: u8 = 1;
/// Flag: a channel is held, memory is short, or a change of fullness has yet to be reported.
const BUSY: u8 = 2;

/// The most messages that are released between two checks of the queue's size.
const BATCH_MESSAGES_MAX: usize = 256;
/// The most bytes that are released between two checks of the queue's size.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Messages in flight that have not arrived after this many milliseconds are considered lost.
const UNDER_WAY_MAX_MS: u64 = 30_000;

/// The admission control of one queue.
pub(crate) struct Gate {
    flags: AtomicU8,
    /// The queue's resident bytes. Kept up to date even while `state` is `None`.
    resident_bytes: AtomicU64,
    /// Allocated on first use, because most queues have no limits and never hold a channel.
    state: Mutex<Option<Box<GateState>>>,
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

    pub(super) fn take_off(&mut self, less: Load) {
        self.messages = self.messages.saturating_sub(less.messages);
        self.bytes = self.bytes.saturating_sub(less.bytes);
        self.memory_bytes = self.memory_bytes.saturating_sub(less.memory_bytes);
    }
}

/// The state that the admission lock guards.
pub(crate) struct GateState {
    pub(crate) fullness: Fullness,
    known: KnownSize,
    /// When a message was last admitted.
    under_way_at: Timestamp,
    /// The channels that the queue holds: those with parked messages, and those that only made it
    /// overfull.
    lines: Lines<Arc<Holder>, Parked>,
    turns: Turns,
    /// Whether a memory pool is full and the queue exceeds its share of it.
    guilty: bool,
    /// Whether the last message that was checked did not fit in memory.
    is_out_of_memory: bool,
    /// The queue's own memory limit. If the overflow mode holds no publishers at the capacity, it
    /// holds none at this limit either.
    memory: MemoryLimit,
    hold_timeout_ms: Option<u64>,
    message_ttl_ms: Option<u64>,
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

/// The decision about one publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The message may be enqueued.
    In,
    /// The message must be parked, or refused if that is not possible.
    Wait,
}

/// The messages and channels that have waited too long for a queue.
pub(crate) struct Expired {
    /// The caller rejects them.
    pub(crate) messages: Vec<Parked>,
    pub(crate) channels: Vec<Arc<Holder>>,
    /// Whether the queue must be polled again.
    pub(crate) needs_another_check: bool,
}

/// Returns whether none of these settings matters to admission control.
fn is_plain(settings: &QueueSettings) -> bool {
    CapacityLimits::of(settings).is_none()
        && settings.memory_limit_bytes.is_none()
        && settings.overflow != Overflow::FlowToDisk
        && settings.hold_timeout_ms.is_none()
        && settings.message_ttl_ms.is_none()
}

impl GateState {
    fn new(settings: &QueueSettings) -> Self {
        Self {
            fullness: Fullness::new(CapacityLimits::of(settings)),
            known: KnownSize::default(),
            under_way_at: Timestamp::default(),
            lines: Lines::default(),
            turns: Turns::default(),
            guilty: false,
            is_out_of_memory: false,
            memory: MemoryLimit::of(settings),
            hold_timeout_ms: settings.hold_timeout_ms,
            message_ttl_ms: settings.message_ttl_ms,
            releasing: false,
            closed: false,
        }
    }

    /// Returns the held channels, each with the number and bytes of the messages it has parked
    /// here.
    pub(crate) fn held(&self) -> impl Iterator<Item = (&Arc<Holder>, u64, u64)> {
        self.lines.iter().map(|line| {
            let bytes = line.parked.iter().map(|parked| u64::from(parked.bytes));
            (&line.holder, line.parked.len() as u64, bytes.sum())
        })
    }

    /// Returns the queue's own memory limit, and the high-water mark above which it pages out.
    pub(crate) fn memory_limit(&self) -> Option<(u64, u64)> {
        let MemoryLimit {
            limit_bytes,
            mark_bytes,
            ..
        } = self.memory;
        Some((limit_bytes?, mark_bytes))
    }

    /// Returns whether the queue holds its publishers because of its memory use.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.guilty || self.memory.is_full
    }

    /// Returns why the queue holds its publishers, or `None` if it has no cause of its own, as
    /// during an alarm.
    pub(crate) fn cause<'a>(&self, queue: &'a QueueName) -> Option<Cause<'a>> {
        if self.lacks_memory() || self.is_out_of_memory {
            return Some(Cause::Memory(queue));
        }
        let overfull = self.fullness.is_overfull();
        overfull.then_some(Cause::Capacity(queue))
    }

    fn size(&self) -> (u64, u64) {
        let ((bytes, messages), reserved) = (self.known.total(), self.turns.remote.reserved());
        (bytes + reserved.bytes, messages + reserved.messages)
    }

    fn is_closed_for_new(&self, context: &QueueContext, now: Timestamp) -> bool {
        self.fullness.is_overfull()
            || self.lines.any_parked()
            || self.turns.is_contended(now)
            || self.releasing
            || self.lacks_memory()
            || context.flow.alarms.any()
    }

    fn depart(&mut self, now: Timestamp, load: Load) {
        if self.memory.resident_bytes + self.known.under_way().memory_bytes == 0 {
            // An empty queue admits even a message that is larger than the limit.
            self.memory.beyond_bytes += load.memory_bytes;
        }
        self.known.depart(load);
        self.under_way_at = now;
    }

    /// Returns whether a published message fits in memory. If it exceeds the queue's own limit,
    /// records that and requests a page-out.
    fn has_memory(&mut self, context: &QueueContext, queue: &Queue, load: Load) -> bool {
        let own = self
            .memory
            .takes(self.known.under_way().memory_bytes, load.memory_bytes);
        if !own {
            self.memory.is_full = true;
            if let Some(keep_bytes) = self.memory.page_out_for(load.memory_bytes) {
                context.page_out(queue, keep_bytes);
            }
        }
        let has = own
            && context.has_memory_for(
                queue,
                queue.gate.resident_bytes.load(Ordering::Relaxed),
                load.memory_bytes,
            );
        self.is_out_of_memory = !has;
        has
    }

    /// Returns whether channels without parked messages may be released.
    fn holds_nobody(&self, context: &QueueContext) -> bool {
        !self.fullness.is_overfull()
            && !self.fullness.is_told_overfull()
            && !self.lacks_memory()
            && !context.flow.alarms.any()
    }
}

impl Gate {
    pub(crate) fn new(settings: &QueueSettings) -> Self {
        let gate = Self {
            flags: AtomicU8::new(0),
            resident_bytes: AtomicU64::new(0),
            state: Mutex::new(None),
        };
        if !is_plain(settings) {
            let state = GateState::new(settings);
            gate.set_flags(&state);
            *gate.state.lock() = Some(Box::new(state));
        }
        gate
    }

    fn state(&self) -> MappedMutexGuard<'_, GateState> {
        MutexGuard::map(self.state.lock(), |state| {
            &mut **state.get_or_insert_with(|| Box::new(GateState::new(&QueueSettings::default())))
        })
    }

    /// Returns whether publishers may skip admission control.
    pub(crate) fn is_free(&self) -> bool {
        self.flags.load(Ordering::Relaxed) == 0
    }

    /// Records the bytes that the queue has in memory.
    pub(crate) fn note_resident(&self, bytes: u64) {
        self.resident_bytes.store(bytes, Ordering::Relaxed);
    }

    fn set_flags(&self, state: &GateState) {
        let limited = state.fullness.limits().is_some() || state.memory.limit_bytes.is_some();
        let busy = state.lacks_memory() || !state.lines.is_empty() || state.fullness.owes_a_turn();
        let flags = (u8::from(limited) * LIMITED) | (u8::from(busy) * BUSY);
        self.flags.store(flags, Ordering::Relaxed);
    }

    /// Reads the state, for listings.
    pub(crate) fn with_state<R>(&self, look: impl FnOnce(&GateState) -> R) -> R {
        match &*self.state.lock() {
            Some(state) => look(state),
            None => look(&GateState::new(&QueueSettings::default())),
        }
    }

    /// Decides whether a channel's publish is admitted. The message that makes the queue overfull
    /// is admitted, but its channel is held.
    pub(crate) fn admit(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        load: Load,
    ) -> Admission {
        let now = clock::now();
        let mut state = self.state();
        if state.closed {
            return Admission::In;
        }
        if state.is_closed_for_new(context, now) || !state.has_memory(context, queue, load) {
            self.hold(context, queue, &mut state, holder);
            return Admission::Wait;
        }
        state.depart(now, load);
        state.turns.note_admitted(now);
        self.note(context, queue, now, &mut state);
        if state.fullness.is_overfull() {
            self.hold(context, queue, &mut state, holder);
        }
        Admission::In
    }

    /// Admits one of the broker's own messages, such as a dead letter, regardless of the queue's
    /// size. Bytes over the capacity are counted in the statistics.
    pub(crate) fn admit_internal(&self, context: &QueueContext, queue: &Arc<Queue>, load: Load) {
        let now = clock::now();
        let mut state = self.state();
        state.memory.beyond_bytes += load.memory_bytes;
        state.depart(now, load);
        self.note(context, queue, now, &mut state);
        if state.fullness.is_overfull() {
            let overshoot = &context.flow.tally.internal_overshoot_bytes;
            count(overshoot, load.bytes);
        }
    }

    fn hold(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        state: &mut GateState,
        holder: &Arc<Holder>,
    ) -> bool {
        let cause = match context.flow.alarms.reason() {
            Some(reason) if !state.fullness.is_overfull() => Cause::Alarm(reason),
            // Without another cause, the channel is held because others are waiting for capacity.
            _ => state
                .cause(&queue.name)
                .unwrap_or(Cause::Capacity(&queue.name)),
        };
        let held = holder.hold(&context.flow, queue.id, cause);
        if held {
            state.lines.hold(holder.id, holder.clone());
            context.flow.watch(queue.id);
            self.set_flags(state);
        }
        held
    }

    /// Parks a message. Gives it back if the queue was deleted or the channel closed meanwhile.
    pub(crate) fn park(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        mut parked: Parked,
    ) -> Option<Parked> {
        let mut state = self.state();
        // Hold the channel again, because it may have been released since `admit`.
        if state.closed || !self.hold(context, queue, &mut state, holder) {
            return Some(parked);
        }
        let waiting = state.lines.parked_of(holder.id).len();
        parked.ticket = state.turns.issue_ticket(holder.id, waiting);
        state.lines.park(holder.id, parked)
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
            .min(state.known.under_way().memory_bytes);
        state.memory.beyond_bytes +=
            resident_bytes.saturating_sub(state.memory.resident_bytes + let_in);
        let from_other_nodes = arrived
            .messages
            .saturating_sub(state.known.under_way().messages);
        state.turns.remote.arrived(from_other_nodes);
        state.known.landed(arrived);
        state
            .memory
            .note(resident_bytes, state.known.under_way().memory_bytes);
        state.known.set(counts.messages(), counts.bytes());
        if let Some(keep_bytes) = state.memory.page_out() {
            context.page_out(queue, keep_bytes);
            context.flow.watch(queue.id);
        }
        self.note(context, queue, now, state);
        let is_awaited = !state.lines.is_empty() || state.turns.remote.waiting_channels() > 0;
        let has_capacity = !state.fullness.is_overfull() && !state.lacks_memory();
        is_awaited && has_capacity || state.has_delayed_reports()
    }

    /// Like `size_changed`, for a queue on another node. That node reports its size as (messages,
    /// bytes), or that messages have arrived.
    pub(crate) fn told(
        &self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        size: Option<(u64, u64)>,
        arrived: Load,
    ) {
        let mut state = self.state();
        state.known.landed(arrived);
        let under_way_bytes = state.known.under_way().memory_bytes;
        state.memory.note(0, under_way_bytes);
        if let Some((messages, bytes)) = size {
            state.known.told(messages, bytes);
        }
        self.note(context, queue, now, &mut state);
    }

    fn note(&self, context: &QueueContext, queue: &Queue, now: Timestamp, state: &mut GateState) {
        let (bytes, messages) = state.size();
        let turn = state.fullness.note(now, bytes, messages);
        let subject = QueueSubject {
            vhost: &queue.vhost,
            queue: &queue.name,
        };
        match (turn, state.fullness.limits()) {
            (Some(Turn::Overfull), Some(limits)) => {
                let line = Overfull {
                    bytes,
                    messages,
                    limits,
                };
                tracing::info!("{subject} {line}");
                context.incident(queue, IncidentKind::QueueOverfull { bytes, messages });
            }
            (Some(Turn::Underfull), limits) => {
                let line = Underfull {
                    bytes,
                    messages,
                    limits,
                };
                tracing::info!("{subject} {line}");
                context.incident(queue, IncidentKind::QueueUnderfull { bytes, messages });
            }
            _ => {}
        }
        if state.fullness.owes_a_turn() {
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
        if is_plain(settings) && self.state.lock().is_none() {
            return;
        }
        let mut state = self.state();
        state.fullness.set_limits(CapacityLimits::of(settings));
        let under_way_bytes = state.known.under_way().memory_bytes;
        // The state is not updated while the queue is unrestricted.
        state.memory.resident_bytes = self.resident_bytes.load(Ordering::Relaxed);
        state.memory.reconfigure(settings, under_way_bytes);
        if let Some(keep_bytes) = state.memory.page_out() {
            context.page_out(queue, keep_bytes);
        }
        state.hold_timeout_ms = settings.hold_timeout_ms;
        state.message_ttl_ms = settings.message_ttl_ms;
        self.note(context, queue, clock::now(), &mut state);
    }

    /// Sets whether the queue exceeds its share of a full memory pool.
    pub(crate) fn set_guilty(&self, context: &QueueContext, queue: &Queue, guilty: bool) {
        let mut state = self.state();
        // A queue without flow control accepts everything and pages out instead.
        let guilty = guilty && state.memory.holds;
        if state.guilty != guilty {
            state.guilty = guilty;
            self.set_flags(&state);
            context.flow.watch(queue.id);
        }
    }

    /// Handles a closed channel whose parked messages are still to be enqueued.
    pub(crate) fn outlive(&self, holder: &Holder) {
        let mut state = self.state();
        state.lines.end(holder.id);
        self.set_flags(&state);
    }

    /// Discards the parked messages of a closed channel.
    pub(crate) fn forget(&self, holder: &Holder) {
        let gone = {
            let mut state = self.state();
            let gone = state.lines.forget(holder.id);
            self.set_flags(&state);
            gone
        };
        // Drop them outside the lock, because that releases their memory and disk space.
        drop(gone);
    }

    /// Releases all channels because the queue is deleted. Its parked messages will never be
    /// enqueued.
    ///
    /// Returns the parked messages of each channel, which the caller completes.
    pub(crate) fn close(&self, context: &QueueContext, queue: &Queue) -> Vec<Vec<Parked>> {
        let lines = {
            let mut state = self.state();
            state.closed = true;
            let lines = std::mem::take(&mut state.lines);
            state.turns = Turns::default();
            state.fullness.set_limits(None);
            self.set_flags(&state);
            for line in lines.iter() {
                line.holder.let_go(&context.flow, queue.id);
            }
            lines
        };
        lines.into_lines().map(|line| line.parked.into()).collect()
    }

    /// Takes the parked messages that may be enqueued now, in order. No other thread gets a batch
    /// until `end_batch` is called, which preserves the order of each channel.
    pub(crate) fn next_batch(
        &self,
        context: &QueueContext,
        queue: &Queue,
        has_leader: bool,
    ) -> Released {
        let (now, mut released) = (clock::now(), Released::default());
        let mut state = self.state();
        if state.releasing || state.closed {
            return released;
        }
        let can_publish = !state.lacks_memory() && !context.flow.alarms.any();
        let needs_grants = has_leader && state.fullness.limits().is_some();
        if !needs_grants {
            state.forget_leader();
        }
        if can_publish && needs_grants {
            state.take_granted(context, queue, now, &mut released);
            released.reports = state.take_reports(now);
        } else if can_publish {
            state.take_round_robin(context, queue, now, &mut released);
        }
        state.releasing = !released.messages.is_empty();
        if released.messages.is_empty() {
            self.let_go(context, queue, &mut state);
        }
        released
    }

    pub(crate) fn end_batch(&self) {
        self.state().releasing = false;
    }

    /// Releases the channels without parked messages, unless the queue still has a cause to hold
    /// them.
    fn let_go(&self, context: &QueueContext, queue: &Queue, state: &mut GateState) {
        if state.holds_nobody(context) {
            let let_go = |holder: &Arc<Holder>| holder.let_go(&context.flow, queue.id);
            state.lines.let_go_idle(let_go);
        }
        self.set_flags(state);
    }

    /// Runs the checks that depend only on time, and removes the messages that have waited too
    /// long.
    pub(crate) fn patrol(&self, context: &QueueContext, queue: &Queue, now: Timestamp) -> Expired {
        let mut state = self.state();
        if now.since(state.under_way_at) > Millis(UNDER_WAY_MAX_MS) {
            let lost = state.known.under_way();
            state.known.landed(lost);
            let resident_bytes = state.memory.resident_bytes;
            state.memory.note(resident_bytes, 0);
        }
        state.turns.remote.expire(now);
        state.repeat_reports();
        self.note(context, queue, now, &mut state);
        let rest = state.memory.page_out_rest();
        if let Some(keep_bytes) = rest {
            context.page_out(queue, keep_bytes);
        }
        let (overdue, late) = state.overdue(context, queue.id, now);
        for holder in &late {
            // This resumes a client that obeys `channel.flow`, before its publishes are refused.
            holder.time_out(&context.flow, queue.id);
        }
        self.set_flags(&state);
        let again = !state.lines.is_empty()
            || state.fullness.owes_a_turn()
            || !state.turns.remote.is_empty()
            || state.guilty
            || rest.is_some();
        Expired {
            messages: overdue,
            channels: late,
            needs_another_check: again,
        }
    }

    /// Returns the queue's message TTL.
    pub(crate) fn message_ttl_ms(&self) -> Option<u64> {
        self.with_state(|state| state.message_ttl_ms)
    }
}

impl GateState {
    /// Removes the messages that have waited too long. Returns them, and the channels that have.
    fn overdue(
        &mut self,
        context: &QueueContext,
        queue: QueueId,
        now: Timestamp,
    ) -> (Vec<Parked>, Vec<Arc<Holder>>) {
        let timeout_ms = self
            .hold_timeout_ms
            .unwrap_or(context.flow.options.hold_timeout_ms);
        let alarms = &context.flow.alarms;
        if alarms.any() && !self.fullness.is_overfull() && !self.lacks_memory() {
            // An alarm is not a cycle between clients. As in RabbitMQ, publishers wait until it
            // clears, and their timeout starts then.
            return (Vec::new(), Vec::new());
        }
        let over_since = alarms.over_since();
        let is_late = |since: Timestamp| now.since(since.max(over_since)) >= Millis(timeout_ms);
        // Only the queue's own capacity may time out a part of a commit. A memory shortage ends by
        // paging.
        let is_for_memory = !self.fullness.is_overfull()
            && (self.lacks_memory() || self.is_out_of_memory || alarms.any());
        let may_time_out = |head: &Parked| !(is_for_memory && head.is_of_commit());
        let overdue = self
            .lines
            .take_heads(|head| is_late(head.since) && may_time_out(head));
        let late = self.lines.iter().map(|line| &line.holder);
        let late = late.filter(|holder| holder.held_since(queue).is_some_and(is_late));
        (overdue, late.cloned().collect())
    }
}
