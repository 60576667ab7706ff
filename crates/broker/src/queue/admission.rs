//! A queue's gate: who may come in, and who waits in front of it, channel by channel.
//!
//! A message that tips the queue comes in; those behind it wait with their channels, in the order
//! of each channel, and are let in round robin as room comes. While anybody waits, newcomers line
//! up as well. A gate with nothing to watch costs a publisher one relaxed load.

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

/// The queue has a capacity.
const LIMITED: u8 = 1;
/// Somebody waits or is held, or memory is short: look before you publish.
const BUSY: u8 = 2;

/// Most messages, and bytes, that are let in between two looks at the queue's size.
const BATCH_MESSAGES_MAX: usize = 256;
/// See [`BATCH_MESSAGES_MAX`].
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Messages under way that did not arrive for so long were abandoned, in milliseconds.
const UNDER_WAY_MAX_MS: u64 = 30_000;

/// See the module.
pub(crate) struct Gate {
    flags: AtomicU8,
    /// What the queue keeps in memory, also while there is nothing to watch.
    resident_bytes: AtomicU64,
    /// `None` until there is something to watch: most queues have no limits and hold nobody.
    state: Mutex<Option<Box<GateState>>>,
}

/// Messages on their way to a queue, or that have just come in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) messages: u64,
    /// What the queue's capacity counts.
    pub(crate) bytes: u64,
    /// What they take in memory.
    pub(crate) memory_bytes: u64,
}

impl Load {
    /// One message.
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

/// What the lock guards.
pub(crate) struct GateState {
    pub(crate) fullness: Fullness,
    known: KnownSize,
    /// When something was let in last.
    under_way_at: Timestamp,
    /// Channels that the queue holds, those that wait and those that only tipped it.
    lines: Lines<Arc<Holder>, Parked>,
    turns: Turns,
    /// Memory is full and the queue has more than its share of it.
    guilty: bool,
    /// The last message that was looked at found no room in memory.
    is_out_of_memory: bool,
    /// The queue has its own limit of memory full. One that holds nobody for its capacity by its
    /// overflow mode holds nobody for this either.
    memory: MemoryLimit,
    hold_timeout_ms: Option<u64>,
    message_ttl_ms: Option<u64>,
    releasing: bool,
    closed: bool,
}

/// What a queue holds.
#[derive(Clone, Copy)]
pub(crate) struct QueueSize<'a> {
    pub(crate) counts: &'a QueueCounts,
    /// Bytes of its messages in memory.
    pub(crate) resident_bytes: u64,
}

/// Whether a message comes in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It does.
    In,
    /// It waits, or is refused if it cannot.
    Wait,
}

/// What has waited too long for a queue.
pub(crate) struct Expired {
    /// The caller rejects them.
    pub(crate) messages: Vec<Parked>,
    pub(crate) channels: Vec<Arc<Holder>>,
    /// Whether the queue has more that depends on time.
    pub(crate) needs_another_check: bool,
}

/// Whether a gate has nothing to know of these settings.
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

    /// The channels that the queue holds, with what each has parked here.
    pub(crate) fn held(&self) -> impl Iterator<Item = (&Arc<Holder>, u64, u64)> {
        self.lines.iter().map(|line| {
            let bytes = line.parked.iter().map(|parked| u64::from(parked.bytes));
            (&line.holder, line.parked.len() as u64, bytes.sum())
        })
    }

    /// The queue's own limit of memory, and the mark from which on it pages.
    pub(crate) fn memory_limit(&self) -> Option<(u64, u64)> {
        let MemoryLimit {
            limit_bytes,
            mark_bytes,
            ..
        } = self.memory;
        Some((limit_bytes?, mark_bytes))
    }

    /// Whether the queue holds its publishers for the memory that it takes.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.guilty || self.memory.is_full
    }

    /// For what the queue holds its publishers now; nothing when it holds them for the node's sake only.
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
            // It may be one that is larger than the limit.
            self.memory.beyond_bytes += load.memory_bytes;
        }
        self.known.depart(load);
        self.under_way_at = now;
    }

    /// Whether memory has room for a publisher's message; notes when the queue's own has not.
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

    /// Whether a channel that has nothing parked is let go.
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

    /// Whether publishers may pass without a look.
    pub(crate) fn is_free(&self) -> bool {
        self.flags.load(Ordering::Relaxed) == 0
    }

    /// The queue keeps so many bytes in memory.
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

    /// A channel's message wants in. The one that tips the queue does come in.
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

    /// A message of the broker's own (a dead letter) comes in whatever the queue holds; what goes
    /// beyond the capacity is counted.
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
            // Others wait for it, if there is nothing else.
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

    /// A message waits from here on. Answers it when the queue or the channel has gone meanwhile.
    pub(crate) fn park(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        mut parked: Parked,
    ) -> Option<Parked> {
        let mut state = self.state();
        // It may have been let go since it was told to wait.
        if state.closed || !self.hold(context, queue, &mut state, holder) {
            return Some(parked);
        }
        let waiting = state.lines.parked_of(holder.id).len();
        parked.ticket = state.turns.issue_ticket(holder.id, waiting);
        state.lines.park(holder.id, parked)
    }

    /// The queue's size has changed; `arrived` came in meanwhile. Answers whether somebody may be
    /// let in. Called under the queue's lock.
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
        // More than this gate has let in: other nodes' messages, those that a start brings back.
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

    /// As `size_changed`, for a queue of another node: that node says how many messages and bytes it has, or
    /// that something has arrived.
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

    /// Arguments or policies say something else. The caller lets in what may come in.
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
        // Not told while there was nothing to watch.
        state.memory.resident_bytes = self.resident_bytes.load(Ordering::Relaxed);
        state.memory.reconfigure(settings, under_way_bytes);
        if let Some(keep_bytes) = state.memory.page_out() {
            context.page_out(queue, keep_bytes);
        }
        state.hold_timeout_ms = settings.hold_timeout_ms;
        state.message_ttl_ms = settings.message_ttl_ms;
        self.note(context, queue, clock::now(), &mut state);
    }

    /// Memory is full and the queue has more than its share of it, or not any more.
    pub(crate) fn set_guilty(&self, context: &QueueContext, queue: &Queue, guilty: bool) {
        let mut state = self.state();
        // A queue without flow control takes everything, and pages.
        let guilty = guilty && state.memory.holds;
        if state.guilty != guilty {
            state.guilty = guilty;
            self.set_flags(&state);
            context.flow.watch(queue.id);
        }
    }

    /// The channel has ended, and what it has parked here comes in without it.
    pub(crate) fn outlive(&self, holder: &Holder) {
        let mut state = self.state();
        state.lines.end(holder.id);
        self.set_flags(&state);
    }

    /// The channel has ended: what it had parked here is forgotten.
    pub(crate) fn forget(&self, holder: &Holder) {
        let gone = {
            let mut state = self.state();
            let gone = state.lines.forget(holder.id);
            self.set_flags(&state);
            gone
        };
        // Dropped without the lock: parked messages give their bytes back.
        drop(gone);
    }

    /// The queue is deleted: its messages are gone with it, and nobody is held by it.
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

    /// What may come in now, in the order of coming in. While a batch is on its way nobody else
    /// takes one: the order of each channel is kept.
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

    /// Channels with nothing parked are let go when nothing else holds them here.
    fn let_go(&self, context: &QueueContext, queue: &Queue, state: &mut GateState) {
        if state.holds_nobody(context) {
            let let_go = |holder: &Arc<Holder>| holder.let_go(&context.flow, queue.id);
            state.lines.let_go_idle(let_go);
        }
        self.set_flags(state);
    }

    /// Looks after what only time decides, and takes out the messages that have waited too long.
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
            // An obedient client is woken before it is refused.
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

    /// The queue's own time to live for messages.
    pub(crate) fn message_ttl_ms(&self) -> Option<u64> {
        self.with_state(|state| state.message_ttl_ms)
    }
}

impl GateState {
    /// Takes out what waited too long, and names the channels that did.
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
            // Nobody's cycle: all wait for its end, as with RabbitMQ, and have their time from there on.
            return (Vec::new(), Vec::new());
        }
        let over_since = alarms.over_since();
        let is_late = |since: Timestamp| now.since(since.max(over_since)) >= Millis(timeout_ms);
        // Only a queue's own capacity may break a commit apart; memory comes back by paging.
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
