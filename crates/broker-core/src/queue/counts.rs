//! Message and byte counts of a queue, maintained incrementally.

use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::message::State;
use crate::settings::QueueKind;
use crate::time::Timestamp;

/// A snapshot of a queue's counters. All are maintained incrementally, so reading them needs no
/// scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// Messages that are waiting for a consumer, including returned ones.
    pub ready: u64,
    /// Bytes of ready messages, as the length limits count them.
    pub ready_bytes: u64,
    /// Messages that are delivered and not yet settled.
    pub unacked: u64,
    /// Bytes of unacked messages.
    pub unacked_bytes: u64,
    /// Ready messages that were returned and are delivered first (quorum queues).
    pub returned: u64,
    /// Messages that are waiting for their retry delay to end, or for their delivery time.
    pub delayed: u64,
    /// Bytes of delayed messages.
    pub delayed_bytes: u64,
    /// Pending dead letters, which are waiting for their targets to confirm.
    pub dead_lettering: u64,
    /// Bytes of pending dead letters.
    pub dead_lettering_bytes: u64,
    /// Persistent messages, in any state.
    pub persistent: u64,
    /// Bytes of persistent messages.
    pub persistent_bytes: u64,
    /// Consumers, including those waiting to become the single active consumer.
    pub consumers: u64,
    /// Whether the queue has ever had a consumer. Auto-delete depends on this.
    pub had_consumers: bool,
    /// Settlements of deliveries that the channel did not hold, mostly because they had timed out.
    pub late_settles: u64,
}

impl QueueCounts {
    /// Returns the number of messages in all states.
    pub fn messages(&self) -> u64 {
        self.ready + self.unacked + self.delayed + self.dead_lettering
    }

    /// Returns the bytes of messages in all states. This is what `capacity` is compared with.
    pub fn bytes(&self) -> u64 {
        self.ready_bytes + self.unacked_bytes + self.delayed_bytes + self.dead_lettering_bytes
    }
}

/// A number of messages and their total bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amount {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Amount {
    pub(super) fn add(&mut self, bytes: u32) {
        self.messages += 1;
        self.bytes += u64::from(bytes);
    }

    pub(super) fn add_all(&mut self, others: Amount) {
        self.messages += others.messages;
        self.bytes += others.bytes;
    }

    pub(super) fn sub(&mut self, bytes: u32) {
        self.messages -= 1;
        self.bytes -= u64::from(bytes);
    }

    pub(super) fn sub_all(&mut self, others: Amount) {
        self.messages -= others.messages;
        self.bytes -= others.bytes;
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amounts {
    pub(super) ready: Amount,
    pub(super) unacked: Amount,
    pub(super) delayed: Amount,
    pub(super) dead: Amount,
}

impl Amounts {
    pub(super) fn for_state(&mut self, state: State) -> &mut Amount {
        match state {
            State::Ready | State::Requeued | State::Returned => &mut self.ready,
            State::Unacked(_) => &mut self.unacked,
            State::Delayed | State::Scheduled => &mut self.delayed,
            State::Dead(_) => &mut self.dead,
        }
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the queue's counters.
    pub fn counts(&self) -> QueueCounts {
        let persistent = self.table.persistent();
        QueueCounts {
            persistent: persistent.messages,
            persistent_bytes: persistent.bytes,
            ready: self.amounts.ready.messages,
            ready_bytes: self.amounts.ready.bytes,
            unacked: self.amounts.unacked.messages,
            unacked_bytes: self.amounts.unacked.bytes,
            returned: self.ready.returned(),
            delayed: self.amounts.delayed.messages,
            delayed_bytes: self.amounts.delayed.bytes,
            dead_lettering: self.amounts.dead.messages,
            dead_lettering_bytes: self.amounts.dead.bytes,
            consumers: self.slots.consumer_count() as u64,
            had_consumers: self.had_consumers,
            late_settles: self.late_settles.into(),
        }
    }

    /// Returns the number of messages that wait for the time that their publisher gave.
    pub fn scheduled_count(&self) -> u64 {
        self.scheduled_amount().messages
    }

    /// Returns the number of messages that were enqueued, refused at a length limit or restored.
    /// Those that `remove_entries` took out do not count: they left under an earlier leader or
    /// before a restart.
    pub fn entered(&self) -> u64 {
        self.entered
    }

    /// Returns the ready message count and the consumer count for `queue.declare-ok`.
    // rabbitmq: a quorum queue with a single active consumer does not count waiting consumers
    pub fn declare_ok_counts(&self) -> (u64, u64) {
        let counts = self.counts();
        let one_counts = self.rules.kind == QueueKind::Quorum && self.rules.single_active;
        let consumers_max = if one_counts { 1 } else { u64::MAX };
        (counts.ready, counts.consumers.min(consumers_max))
    }

    /// Returns whether messages are ready and every consumer is at its prefetch. With a single
    /// active consumer, only that one counts. Call it after a dispatch, which takes the consumers
    /// that cannot receive out of the round robin. A paused queue is not limited by its consumers.
    #[inline]
    pub fn is_limited_by_prefetch(&self) -> bool {
        if self.amounts.ready.messages == 0
            || self.slots.consumer_count() == 0
            || self.rules.is_paused
            || self.is_held_by_work_rules()
        {
            return false;
        }
        if self.rules.single_active {
            let is_full = |at| self.slots.is_consumer(at) && self.slots.get(at).is_at_prefetch();
            return self.active.is_some_and(is_full);
        }
        self.round_robin.is_empty() && !self.slots.has_held_back()
    }

    /// Returns the times at which the first and the last delayed or scheduled message become ready.
    pub fn delayed_until(&self) -> Option<(Timestamp, Timestamp)> {
        let retries = self
            .delayed
            .as_ref()
            .and_then(|delayed| delayed.next_due().zip(delayed.last_due()));
        let scheduled = self.work.as_ref().and_then(|work| {
            Some((
                self.next_scheduled()?.0,
                self.due_at(work.scheduled.last_due()?),
            ))
        });
        retries
            .into_iter()
            .chain(scheduled)
            .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
    }

    /// Returns the number of ready messages for each priority that has any, highest first. A quorum
    /// queue's returned messages are not included.
    pub fn ready_by_priority(&self) -> impl Iterator<Item = (u8, u64)> {
        self.ready.by_priority()
    }

    /// Returns the bytes of memory that the machine uses, excluding what content handles point to.
    /// Costs a pass over the chunks.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.table.memory_bytes()
            + self.ready.memory_bytes()
            + self.unacked_slab.memory_bytes()
            + self.slots.memory_bytes()
            + self.index_bytes() as usize
            + self
                .histories
                .as_ref()
                .map_or(0, |histories| histories.memory_bytes())
            + self
                .expiry_heap
                .as_ref()
                .map_or(0, |heap| heap.memory_bytes())
    }
}
