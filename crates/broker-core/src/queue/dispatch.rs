//! Delivering messages: round robin to consumers, or to a channel that calls `basic.get`.

use super::batch_delivery::{
    BatchDispatcher, manual_ack_delivery, no_ack_delivery, update_next_timeout,
};
use super::consumer::ack_latency::AckLatency;
use super::consumer::slots::{ConsumerSlot, NO_LIMIT, SlotRole};
use super::counts::Amount;
use super::effect::{Effects, FetchedMessage, QueueError};
use super::entry::{ChannelId, ConsumerId, EntryId};
use super::handle::ContentHandle;
use super::machine::{NO_DEAD_LETTER, QueueMachine, take_history};
use super::message::State;
use super::table::TablePosition;
use super::unacked::UnackedList;
use super::{CONSUMERS_PER_QUEUE_MAX, Pause};
use crate::dead_letter::DeathReason;
use crate::settings::QueueKind;
use crate::time::{Millis, Timestamp};

/// The most that one dispatch call may deliver. The call subtracts what it delivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DispatchBudget {
    /// Number of messages. Expired messages count too.
    pub messages: u32,
    /// Number of bytes. The last message may exceed it.
    pub bytes: u64,
}

/// A delivery that is about to be made, and that the caller of a dispatch may still decline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The consumer that is next.
    pub consumer: ConsumerId,
    /// Its channel.
    pub channel: ChannelId,
    /// The message.
    pub entry: EntryId,
    /// See [`ContentHandle::disk_address`].
    pub disk_address: Option<[u32; 3]>,
    /// The size of the message, as the length limits count it.
    pub bytes: u32,
    /// Whether the delivery needs no ack.
    pub no_ack: bool,
}

/// Why a dispatch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DispatchEnd {
    /// No message is ready.
    Empty,
    /// No consumer can receive a message.
    NoCredit,
    /// The budget is used up. Call again.
    Budget,
}

/// An id bound that every message is below.
pub(super) const NO_END: EntryId = EntryId(u64::MAX);

/// One message, of any size.
pub(super) const ONE: Amount = Amount {
    messages: 1,
    bytes: u64::MAX,
};

/// What happened to the next ready message.
#[derive(Clone, Copy)]
pub(super) enum DispatchStep {
    /// It was delivered, possibly with messages that follow it.
    Delivered(Amount),
    Expired,
    /// Another message has become the next one. The driver must know that before its delivery.
    NextChanged,
    NoCredit,
    Empty,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Delivers ready messages to consumers that can receive them, within the budget.
    // rabbitmq: queues, consumers
    pub fn dispatch(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
    ) -> DispatchEnd {
        self.dispatch_with_quota(now, budget, out, &mut no_quota)
    }

    /// Like [`Self::dispatch`], but calls `may_take` before each delivery. If that returns a
    /// reason, the consumer is paused for it and the message is offered to the next one.
    pub fn dispatch_with_quota(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> DispatchEnd {
        self.catch_up(now, out);
        self.send_dead_letters(out);
        while budget.messages > 0 && budget.bytes > 0 {
            if let Some(end) = self.step_within_budget(now, (NO_END, budget), out, may_take) {
                return end;
            }
        }
        DispatchEnd::Budget
    }

    /// Returns the next message to be delivered. It may turn out to have expired.
    pub fn next_ready(&self) -> Option<EntryId> {
        self.table.id_at(self.next_position()?)
    }

    /// Returns the size of the next message to be delivered, as the length limits count it.
    pub fn next_ready_bytes(&self) -> Option<u32> {
        Some(self.table.get(self.next_position()?)?.bytes)
    }

    /// Returns whether a quorum queue has ready messages that were returned. They are next.
    #[inline]
    pub fn has_returned(&self) -> bool {
        self.ready.returned() > 0
    }

    /// Returns whether any consumer can receive a message now.
    pub fn has_waiting_consumer(&mut self) -> bool {
        self.round_robin.first(&mut self.slots).is_some()
    }

    /// Returns whether a federated queue should take messages from its upstreams: none is ready,
    /// and a consumer could receive one. Links consume with a negative priority and do not count,
    /// so two queues that federate each other do not pass messages back and forth.
    // rabbitmq docs: federated queues
    pub fn wants_upstream_messages(&mut self) -> bool {
        // A message that waits in an endless loop stands for a delivery, and takes its credit.
        let waiting = self.waiting_count();
        if self.amounts.ready.messages > waiting
            || self.rules.is_paused
            || waiting > 0 && self.consumer_credit() <= waiting
        {
            return false;
        }
        let first = self.round_robin.first(&mut self.slots);
        first.is_some_and(|at| self.slots.get(at).priority >= 0)
    }

    /// Runs one dispatch step for messages below `end` and charges it to the budget. Returns the
    /// reason if no step was possible.
    #[inline(always)]
    pub(super) fn step_within_budget(
        &mut self,
        now: Timestamp,
        (end, budget): (EntryId, &mut DispatchBudget),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> Option<DispatchEnd> {
        let most = Amount {
            messages: budget.messages.into(),
            bytes: budget.bytes,
        };
        if self.awaits_reads() {
            let next = self.next_position().and_then(|next| self.table.get(next));
            if next.is_some_and(|next| next.expired(self.expiry_time(now))) {
                return Some(DispatchEnd::NoCredit);
            }
        }
        let spent = match self.dispatch_run(now, (end, most), out, may_take) {
            DispatchStep::Delivered(amount) => amount,
            DispatchStep::Expired | DispatchStep::NextChanged => Amount { bytes: 0, ..ONE },
            DispatchStep::NoCredit => {
                self.first_new_dead_letter = NO_DEAD_LETTER;
                return Some(DispatchEnd::NoCredit);
            }
            DispatchStep::Empty => {
                self.first_new_dead_letter = NO_DEAD_LETTER;
                return Some(DispatchEnd::Empty);
            }
        };
        budget.messages -= spent.messages as u32;
        budget.bytes = budget.bytes.saturating_sub(spent.bytes);
        None
    }

    /// Delivers or expires the next ready message.
    pub(super) fn dispatch_one(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        self.dispatch_run(now, (NO_END, ONE), out, may_take)
    }

    /// Delivers or expires the next ready message. After a delivery, continues with the adjacent
    /// ready messages below `end`, until the amount `most` is reached.
    #[inline(always)]
    fn dispatch_run(
        &mut self,
        now: Timestamp,
        (end, most): (EntryId, Amount),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        if self.is_slowed() {
            return self.dispatch_slowed(now, out, may_take);
        }
        if self.tracks_messages() {
            return self.dispatch_work(now, out, may_take);
        }
        let Some(head) = self.ready.head() else {
            return DispatchStep::Empty;
        };
        let most = Amount {
            messages: self.ready.contiguous_len(head).min(most.messages),
            ..most
        };
        let step = self.deliver_from(head.position, now, (end, most), out, may_take);
        match step {
            DispatchStep::Delivered(given) => {
                self.amounts.ready.sub_all(given);
                self.ready.take(head, given.messages, &self.table);
            }
            DispatchStep::Expired => {
                self.dead_letter_or_drop(head.position, DeathReason::Expired, out)
            }
            DispatchStep::NextChanged | DispatchStep::NoCredit | DispatchStep::Empty => {}
        }
        step
    }

    /// Delivers the message at `first` and those that follow it in the table, as `deliver_range` does.
    #[inline(always)]
    pub(super) fn deliver_from(
        &mut self,
        first: TablePosition,
        now: Timestamp,
        bounds: (EntryId, Amount),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        let Some(cell_index) = self.table.locate(first) else {
            return DispatchStep::Empty;
        };
        let mut receivers = BatchDispatcher {
            expiry_time: self.expiry_time(now),
            round_robin: &mut self.round_robin,
            slots: &mut self.slots,
            unacked_slab: &mut self.unacked_slab,
            histories: &mut self.histories,
            next_timeout: &mut self.next_timeout,
            unacked: &mut self.amounts.unacked,
            kind: self.rules.kind,
            first_new_dead_letter: self.first_new_dead_letter,
            now,
            out,
        };
        self.table.with_cursor(
            cell_index,
            #[inline(always)]
            |cursor| receivers.deliver_range((cursor, first), bounds, may_take),
        )
    }

    /// Makes an unlinked message an unacked delivery of slot `at`.
    pub(super) fn mark_unacked(&mut self, place: TablePosition, at: u32, now: Timestamp) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        let lease = self.slots.get_mut(at);
        let held = (place, message.bytes);
        let state = State::Unacked(self.unacked_slab.push(&mut lease.unacked, at, held, now));
        message.state = state;
        self.amounts.unacked.add(message.bytes);
        update_next_timeout(&mut self.next_timeout, lease.timeout_ms, now);
        self.on_linked(place, state);
    }

    /// Handles `basic.get`: delivers the next message to this channel. Expired messages ahead of it
    /// are removed first. Delivers nothing if the queue is paused, that message's id is held back,
    /// or a work queue rule or the isolation of suspects forbids it.
    // rabbitmq: basic.get
    pub fn get(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        no_ack: bool,
        out: &mut Effects<C>,
    ) -> Result<Option<FetchedMessage<C>>, QueueError> {
        self.get_if(now, channel, no_ack, out, |_, _| true)
    }

    /// Like [`Self::get`], but leaves the message in its place unless `may_take` accepts it.
    pub fn get_if(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        no_ack: bool,
        out: &mut Effects<C>,
        may_take: impl FnOnce(EntryId, &C) -> bool,
    ) -> Result<Option<FetchedMessage<C>>, QueueError> {
        if self.rules.single_active && self.rules.kind == QueueKind::Quorum {
            return Err(QueueError::SingleActiveConsumerGet);
        }
        self.touch(now);
        // The client would take a queue that waits for a commit for an empty one.
        self.stop_awaiting_acks();
        self.catch_up(now, out);
        if self.rules.is_paused || self.has_undecided() {
            return Ok(None);
        }
        self.end_isolation_without_suspects();
        // A TTL of 0 has one millisecond of grace, which applies only to waiting consumers.
        let Some(place) = self.unexpired_head(now + Millis(1), out) else {
            return Ok(None);
        };
        let needs_trial = !no_ack && self.needs_trial(place);
        if self.is_next_id_held_back()
            || self.allowed_deliveries() == 0
            || needs_trial && self.is_trial_running(channel.0)
        {
            return Ok(None);
        }
        let next = self.table.cell_mut(place);
        if !next.is_some_and(|(id, message)| may_take(id, &message.content)) {
            return Ok(None);
        }
        let lease = if no_ack {
            None
        } else {
            Some(self.fetch_slot(channel)?)
        };
        self.on_served(place);
        let to = (None, channel);
        let delivery = match lease {
            None => {
                self.unlink_for_removal(place);
                take_history(&mut self.histories, place);
                let taken = self.table.remove(place);
                taken.map(|(entry, message)| no_ack_delivery(entry, message, to))
            }
            Some(at) => {
                self.unlink(place);
                self.mark_unacked(place, at, now);
                if needs_trial {
                    self.begin_trial(now, place);
                }
                let held = self.table.cell_mut(place);
                held.map(|(entry, message)| manual_ack_delivery(entry, message, to))
            }
        };
        let ready_left = self.amounts.ready.messages;
        Ok(delivery.map(|delivery| FetchedMessage {
            delivery,
            ready_left,
        }))
    }

    fn unexpired_head(&mut self, now: Timestamp, out: &mut Effects<C>) -> Option<TablePosition> {
        loop {
            let place = self.next_position()?;
            if !self.table.get(place)?.expired(now) || self.ignores_expiry() {
                return Some(place);
            }
            self.dead_letter_or_drop(place, DeathReason::Expired, out);
        }
    }

    /// Returns the slot for this channel's `basic.get` deliveries, creating it if necessary.
    pub(super) fn fetch_slot(&mut self, channel: ChannelId) -> Result<u32, QueueError> {
        if let Some(at) = self.slots.fetch_slot_of(channel) {
            return Ok(at);
        }
        if self.slots.len() >= CONSUMERS_PER_QUEUE_MAX {
            return Err(QueueError::TooManyConsumers);
        }
        let joined = self.slots.next_seq();
        Ok(self.slots.add(ConsumerSlot {
            channel,
            unacked: UnackedList::EMPTY,
            role: SlotRole::Fetch,
            credit: NO_LIMIT,
            byte_credit: NO_LIMIT,
            timeout_ms: self.rules.timeout_of(None),
            is_reservation: false,
            consumer_seq: joined,
            slot_seq: joined,
            priority: 0,
            paused: Pause::NO_CONSUMER,
            consumer: None,
            identity: None,
            no_ack: false,
            ring_links: None,
            is_held_back: false,
            ack_latency: AckLatency::default(),
            connection: channel.0,
            exempt_until: Timestamp::default(),
            unsent: Vec::new(),
        }))
    }
}

/// A `may_take` callback that accepts every delivery.
#[inline]
pub(super) fn no_quota(_: Offer) -> Pause {
    Pause::NONE
}
