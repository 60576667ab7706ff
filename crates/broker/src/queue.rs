//! A queue of the running node: the machine that decides, behind a lock, and what follows from
//! its decisions.
//!
//! Whoever has work for a queue runs it inline; there is no task per queue. One queue lock at a
//! time, never across an await; lock order queue, then staging, then holder, then outbox. What
//! needs another queue (dead letters) or the metadata (deletion) is handed back in [`After`].

mod ack_timeout;
pub(crate) mod admission;
mod consumers;
pub(crate) mod context;
pub(crate) mod dead_letter;
pub(crate) mod deliver;
mod delivery_watermark;
mod dispatch;
mod effects;
mod enqueue;
pub(crate) mod get;
mod lazy_load;
mod leadership;
mod log_throttle;
mod memory_limit;
pub(crate) mod parked;
pub(crate) mod peer_events;
mod persist;
mod preload_progress;
mod purge;
pub(crate) mod remote_wait_list;
pub(crate) mod resident;
mod scratch;
mod size_estimate;
pub(crate) mod timers;
mod unreadable;
mod wait_list;

use std::sync::Arc;

use broker_core::metadata::{QueueGone, QueueId, QueueRecord};
use broker_core::queue::{
    DispatchBudget, DispatchEnd, Effects, EntryId, HolderId, QueueCounts, QueueMachine, Settlement,
    TimedOut,
};
use broker_core::settings::{QueueKind, QueueSettings};
use broker_core::{ExchangeName, Millis, QueueName, Timestamp, VhostName};
use storage::{Location, Run, StoreId, Tier};

use self::admission::{Gate, Load, QueueSize};
use self::consumers::LazyClients;
use self::context::QueueContext;
use self::dead_letter::Departing;
use self::delivery_watermark::Uncommitted;
use self::lazy_load::{Cold, StateLock};
use self::log_throttle::Storms;
use self::scratch::Scratch;
use crate::base::clock;
use crate::base::limits::{DISPATCH_SLICE, DISPATCH_SLICE_BYTES, METADATA_MS_MAX};
use crate::client::channel_state::Holder;
use crate::client::trace::TraceCopy;
use crate::client::unacked_quota::Counts;
use crate::format::batch::Lengths;
use crate::format::checkpoint::Ledger;
use crate::format::message_ref::{Batch, Content};
use crate::resources::memory::QueueMemory;
use crate::stats::deaths::QueueDeaths;
use crate::stats::incidents::IncidentKind;

pub(crate) use self::enqueue::Arrivals;
pub(crate) use self::unreadable::Unreadable;

/// Which driver a queue has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Transient: effects at once, nothing is logged.
    Inline,
    /// Durable on this node only: commands go through this group first.
    Group(u32),
    /// Kept by the members of this replica group, which commands go through first.
    Replicated(u32),
    /// It lives on another node, which this lane leads to.
    Away(u32),
}

impl Lane {
    /// The group whose log has the queue's commands, replicated or not.
    #[inline]
    pub(crate) fn group(self) -> Option<u32> {
        match self {
            Self::Group(group) | Self::Replicated(group) => Some(group),
            Self::Inline | Self::Away(_) => None,
        }
    }

    #[inline]
    pub(crate) fn is_replicated(self) -> bool {
        matches!(self, Self::Replicated(_))
    }
}

/// A queue and its standing in the node.
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) vhost: VhostName,
    pub(crate) name: QueueName,
    pub(crate) kind: QueueKind,
    pub(crate) lane: Lane,
    /// The node of a classic queue.
    pub(crate) home: broker_core::metadata::NodeId,
    pub(crate) auto_delete: bool,
    /// Who may come in.
    pub(crate) gate: Gate,
    /// The delayed exchange whose messages wait here; then it is no queue that clients see.
    pub(crate) holds_for: Option<ExchangeName>,
    state: StateLock,
}

/// What the lock guards.
pub(crate) struct QueueState {
    pub(crate) machine: QueueMachine<Content>,
    pub(crate) clients: LazyClients,
    /// What the log must know of entries that are in segments or were returned.
    pub(crate) ledger: Ledger,
    /// Neighbours of the last messages that were read from segments, while it has messages and consumers.
    pub(crate) read_ahead: Option<Box<ReadAhead>>,
    /// Boxed as all that most queues never need.
    pub(crate) deaths: Option<Box<QueueDeaths>>,
    pub(crate) storms: Option<Box<Storms>>,
    /// Dead letters on their way out.
    pub(crate) letters: Option<Box<Departing>>,
    scratch: Scratch,
    uncommitted: Option<Box<Uncommitted>>,
    next_inline_id: u64,
    deadline: Option<Timestamp>,
    /// What came in since the gate was told.
    pub(crate) arrived: Load,
    /// What it keeps in memory.
    pub(crate) memory: QueueMemory,
    deleted: bool,
    /// Since when its deletion is decided: nobody new comes in.
    ending_since: Option<Timestamp>,
    /// It is deleted on condition that it is empty: what comes now is refused, since it would be lost.
    ends_empty: bool,
    /// Whether it is noted that other nodes do not know its figures yet.
    pub(crate) has_news: bool,
    /// What is on disk and not taken in yet.
    cold: Option<Box<Cold>>,
}

/// What was read from the segments of each tier and may be wanted next.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    stored: Option<Run>,
    paged: Option<Run>,
}

impl ReadAhead {
    pub(crate) fn of(&mut self, tier: Tier) -> &mut Option<Run> {
        match tier {
            Tier::Durable => &mut self.stored,
            Tier::Paged => &mut self.paged,
        }
    }
}

/// What must happen once the queue's lock is free again.
#[derive(Default)]
pub(crate) struct After {
    /// Whether dead letters are to be published.
    pub(crate) has_letters: bool,
    /// What the firehose tells of deliveries.
    pub(crate) trace_copies: Vec<TraceCopy>,
    /// Entries that the queue refused, for the nacks.
    pub(crate) refused: Vec<EntryId>,
    pub(crate) timed_out: Vec<(Arc<Holder>, TimedOut, IncidentKind)>,
    /// Messages that wait may come in, or channels may be let go.
    pub(crate) room: bool,
    /// What consumers were asked for that may have room again.
    pub(crate) full_hands: Counts,
    /// The queue must go: unused for too long, or its last consumer has left.
    pub(crate) gone: Option<QueueGone>,
}

/// A deletion that is decided comes about within this time, or the metadata could not be changed.
const ENDING_MAX: Millis = Millis(METADATA_MS_MAX + 1_000);

/// How soon a queue goes on that has let others have its lock.
const MOMENT: Millis = Millis(10);

impl Queue {
    pub(crate) fn new(record: &QueueRecord, lane: Lane, memory: QueueMemory) -> Self {
        let state = QueueState {
            machine: QueueMachine::new(record.kind, &record.settings, clock::now()),
            clients: LazyClients::default(),
            ledger: Ledger::default(),
            read_ahead: None,
            storms: None,
            deaths: None,
            letters: None,
            scratch: Scratch::default(),
            uncommitted: None,
            next_inline_id: 1,
            deadline: None,
            arrived: Load::default(),
            memory,
            deleted: false,
            ending_since: None,
            ends_empty: false,
            has_news: false,
            cold: None,
        };
        Self {
            id: record.id,
            vhost: record.vhost.clone(),
            name: record.name.clone(),
            kind: record.kind,
            lane,
            home: record.home,
            auto_delete: record.auto_delete,
            gate: Gate::new(&record.settings),
            holds_for: None,
            state: StateLock::new(state),
        }
    }

    /// Where its items live on disk.
    pub(crate) fn store(&self) -> StoreId {
        StoreId(self.id.0)
    }

    pub(crate) fn counts(&self) -> QueueCounts {
        self.state.lock().machine.counts()
    }

    /// As `counts`, for whoever declares the queue: ready messages and consumers.
    pub(crate) fn declared_counts(&self) -> (u64, u64) {
        self.state.lock().machine.declared_counts()
    }

    /// Reads or repairs the state without rules: recovery, checkpoints, relocation, listings.
    pub(crate) fn with_state<R>(&self, f: impl FnOnce(&mut QueueState) -> R) -> R {
        f(&mut self.state.lock())
    }

    /// Repairs the state while the node recovers, without taking in what nobody has asked for.
    pub(crate) fn while_cold<R>(&self, f: impl FnOnce(&mut QueueState) -> R) -> R {
        f(&mut self.state.lock_cold())
    }

    /// Bytes that the length limits of this kind of queue count.
    // rabbitmq: classic queues count bodies, quorum queues properties and bodies.
    pub(crate) fn logical_bytes(&self, Lengths { properties, body }: Lengths) -> u32 {
        match self.kind {
            QueueKind::Classic => body,
            QueueKind::Quorum => properties.saturating_add(body),
        }
    }

    /// Ends deliveries of a channel that the machine knows, one way or the other.
    pub(crate) fn settle_here(
        self: &Arc<Self>,
        context: &QueueContext,
        holder: HolderId,
        entries: &[EntryId],
        how: Settlement,
        after: &mut After,
    ) {
        self.act(context, after, |machine, now, effects| {
            let held = machine.settle(now, holder, entries, how, effects);
            // The others were taken from a node that was out of reach, and their client does not know: it has done
            // the work. Only a replicated log gives numbers that are sure to mean the same messages still.
            if (held as usize) < entries.len() && self.lane.is_replicated() {
                machine.settled_before(now, entries, how, effects);
            }
        });
    }

    /// Clients settled these under an earlier leader, which may not have lived to log it.
    pub(crate) fn settled_before(
        self: &Arc<Self>,
        context: &QueueContext,
        entries: &[EntryId],
        how: Settlement,
        after: &mut After,
    ) {
        self.act(context, after, |machine, now, effects| {
            machine.settled_before(now, entries, how, effects);
        });
    }

    /// Runs one call of the machine, its effects, and a dispatch.
    fn act(
        self: &Arc<Self>,
        context: &QueueContext,
        after: &mut After,
        call: impl FnOnce(&mut QueueMachine<Content>, Timestamp, &mut Effects<Content>),
    ) {
        // What a follower decided would be one rule too many: the leader's log says what happens.
        if !context.leads(self.lane) {
            return;
        }
        let now = clock::now();
        let mut state = self.state.lock();
        if state.deleted {
            return;
        }
        self.suspend_if_unsure(context, &mut state);
        let (machine, effects) = state.machine_and_effects();
        call(machine, now, effects);
        self.run(context, now, &mut state, after);
    }

    /// The queue was declared again or asked for a message: it is in use. Answers whether it stays.
    pub(crate) fn touch(&self) -> bool {
        let (now, mut state) = (clock::now(), self.state.lock());
        state.machine.touch(now);
        !state.is_ending(now)
    }

    /// What its settings have no room for leaves, and deadlines begin to count. A node that starts does so afterwards.
    pub(crate) fn enforce_rules(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        if context.is_starting() {
            return;
        }
        self.act(context, after, QueueMachine::enforce_rules);
    }

    /// Messages that come from here on are taken in under these settings.
    pub(crate) fn set_rules(&self, settings: &QueueSettings) {
        self.while_cold(|state| state.machine.set_rules(clock::now(), settings));
    }

    /// Nobody is late, and no queue unused, because somebody has set the clock.
    pub(crate) fn clock_was_set(self: &Arc<Self>, context: &QueueContext) {
        let mut state = self.state.lock_cold();
        state.machine.clock_was_set(clock::now());
        self.schedule(context, &mut state);
    }

    /// A deadline of the queue has come.
    pub(crate) fn on_deadline(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        self.state.lock().deadline = None;
        self.act(context, after, |machine, now, effects| {
            // Bounded work a call: once more while something is due.
            while machine.next_deadline().is_some_and(|at| at <= now) {
                machine.on_deadline(now, effects);
                if effects.len() >= DISPATCH_SLICE {
                    break;
                }
            }
        });
    }

    /// Dispatches while there is credit, and carries out what the machine wants.
    fn run(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        after: &mut After,
    ) {
        let mut set_aside = 0;
        loop {
            let mut budget = DispatchBudget {
                messages: DISPATCH_SLICE as u32,
                bytes: DISPATCH_SLICE_BYTES as u64,
            };
            let end = self.dispatch(context, now, state, &mut budget, after);
            let unreadable = self.perform(context, state, after);
            self.set_aside(context, state, now, &unreadable);
            self.tell_gone(context, state);
            set_aside += unreadable.len();
            if set_aside >= DISPATCH_SLICE {
                // The lock is not held for all of a disk that cannot be read.
                self.go_on_soon(context, state, now);
                break;
            }
            if end != DispatchEnd::Budget && unreadable.is_empty() {
                break;
            }
        }
        state.give_room_back();
        self.schedule(context, state);
        after.room |= self.tell_size(context, now, state);
    }

    /// Tells the memory tree and the gate what the queue holds now. Answers whether somebody who waits
    /// may be let in.
    pub(crate) fn tell_size(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) -> bool {
        if !state.has_news
            && let Some(peers) = context.peers()
        {
            peers.note_news(self.id);
            state.has_news = true;
        }
        let arrived = std::mem::take(&mut state.arrived);
        let counts = state.machine.counts();
        state.memory.tell(&counts);
        self.gate.note_resident(state.memory.resident_bytes());
        if self.gate.is_free() {
            return false;
        }
        let size = QueueSize {
            counts: &counts,
            resident_bytes: state.memory.resident_bytes(),
        };
        self.gate.size_changed(context, self, now, size, arrived)
    }

    fn schedule(self: &Arc<Self>, context: &QueueContext, state: &mut QueueState) {
        let Some(next) = state.machine.next_deadline() else {
            return;
        };
        if state.deadline.is_none_or(|at| next < at) {
            state.deadline = Some(next);
            context.timers.schedule(next, self.id);
        }
    }

    /// Dispatches again after a moment in which others can have the lock.
    fn go_on_soon(&self, context: &QueueContext, state: &mut QueueState, now: Timestamp) {
        let soon = now + MOMENT;
        state.deadline = Some(soon);
        context.timers.schedule(soon, self.id);
    }
}

impl QueueState {
    /// The machine, and where its effects gather until they are carried out.
    #[inline]
    fn machine_and_effects(&mut self) -> (&mut QueueMachine<Content>, &mut Effects<Content>) {
        (&mut self.machine, self.scratch.effects())
    }

    /// A turn is over: the queue keeps no memory that may lie unused for days.
    fn give_room_back(&mut self) {
        self.scratch.give_back();
        self.read_ahead.take_if(|_| {
            let counts = self.machine.counts();
            counts.messages() == 0 || counts.consumers == 0
        });
    }

    /// Forgets which targets have its messages: it is deleted, or no longer sees them leave.
    fn forget_progress(&mut self) {
        if let Some(letters) = &mut self.letters {
            letters.progress = Default::default();
        }
    }

    /// Whether the queue was deleted while somebody still had it in hand.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted
    }

    /// Whether the queue is deleted, or about to be, on condition that it is empty.
    pub(crate) fn ends_empty(&self) -> bool {
        self.ends_empty
    }

    /// Whether the queue is gone or about to go. A deletion that has not come about in its time never will.
    pub(crate) fn is_ending(&self, now: Timestamp) -> bool {
        let is_decided = |since: Timestamp| now < since + ENDING_MAX;
        self.deleted || self.ending_since.is_some_and(is_decided)
    }

    /// Whether what is in segments is not taken in yet.
    pub(crate) fn is_cold(&self) -> bool {
        self.cold.is_some()
    }

    /// Makes what is remembered of dead entries as short as what lives allows.
    pub(crate) fn join_ledger(&mut self) {
        let Self {
            machine, ledger, ..
        } = self;
        ledger.join(|id| {
            machine
                .live_from(EntryId(id))
                .next()
                .map(|entry| entry.id.0)
        });
    }

    /// An item lies in a segment from here on. Answers false when nobody wants it any more.
    pub(crate) fn relocate(&mut self, tier: Tier, id: EntryId, location: Location) -> bool {
        // A store that was empty in between numbers its segments from the start again: what was
        // read ahead may be of another segment with the same number.
        if let Some(ahead) = &mut self.read_ahead {
            *ahead.of(tier) = None;
        }
        if self.deleted {
            return false;
        }
        let content = match tier {
            Tier::Durable => Content::Stored(location),
            Tier::Paged => Content::Paged(location),
        };
        match self.machine.moved(id, content) {
            Some(before) => {
                self.memory.leaves(&before);
                if tier == Tier::Durable {
                    // An earlier copy may count as dead: an interrupted snapshot wrote it, and an
                    // older snapshot replaced it before the log brought the message again. Only now
                    // may that be undone, since all older live messages are in segments too.
                    self.ledger.lives(id);
                }
                true
            }
            None => false,
        }
    }
}

/// A resident content in a batch.
pub(crate) fn resident(batch: &Arc<Batch>, at: u32, len: u32) -> Content {
    Content::Resident {
        batch: batch.clone(),
        at,
        len,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten thousand queues that nobody uses should take ten megabytes. What most of them never need is
    /// boxed and made when it is.
    #[test]
    fn a_queue_that_nobody_uses_takes_a_kibibyte_beside_its_definition() {
        // The counts of its `Arc`, the allocator's word, and its rows in the node's table and in the statistics.
        const ELSEWHERE_BYTES: usize = 112;
        let bytes = size_of::<Queue>() + ELSEWHERE_BYTES;
        assert!(bytes <= 1_024, "{bytes} bytes");
    }
}
