//! Delivering messages: round robin to consumers, or to a channel that calls `basic.get`.

use super::batch_delivery::{Receivers, delivery, last_delivery, note_late};
use super::consumer_slots::{Lease, NO_LIMIT, Role};
use super::counts::Amount;
use super::effect::{Effects, Got, QueueFault};
use super::entry::{ConsumerId, EntryId, HolderId};
use super::handle::Handle;
use super::machine::{NO_LETTER, QueueMachine, forget_past};
use super::message::State;
use super::ready::Head;
use super::table::Place;
use super::unacked::HoldList;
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
const NO_END: EntryId = EntryId(u64::MAX);

/// One message, of any size.
const ONE: Amount = Amount {
    messages: 1,
    bytes: u64::MAX,
};

/// What happened to the next ready message.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// It was delivered, possibly with messages that follow it.
    Delivered(Amount),
    Expired,
    NoCredit,
    Empty,
}

impl<C: Handle> QueueMachine<C> {
    /// Delivers ready messages to consumers that can receive them, within the budget.
    // rabbitmq: queues, consumers
    pub fn dispatch(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
    ) -> DispatchEnd {
        self.dispatch_asking(now, budget, out, &mut anyone)
    }

    /// Like [`Self::dispatch`], but calls `may_take` before each delivery that needs an ack. A
    /// consumer for which it returns false is paused with [`Pause::TENANT`].
    pub fn dispatch_asking(
        &mut self,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> DispatchEnd {
        self.send_dead_letters(out);
        while budget.messages > 0 && budget.bytes > 0 {
            if let Some(end) = self.step_within(now, (NO_END, budget), out, may_take) {
                return end;
            }
        }
        DispatchEnd::Budget
    }

    /// Like [`Self::dispatch_with_quota`], but delivers only messages with ids below `end`.
    ///
    /// # Errors
    /// Returns the id of the next message if it is not below `end` and a consumer is waiting for
    /// it.
    pub fn dispatch_below(
        &mut self,
        end: EntryId,
        now: Timestamp,
        budget: &mut DispatchBudget,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Result<DispatchEnd, EntryId> {
        if self.table.last_id() < Some(end) {
            return Ok(self.dispatch_asking(now, budget, out, may_take));
        }
        self.send_dead_letters(out);
        while budget.messages > 0 && budget.bytes > 0 {
            if let Some(next) = self.next_ready().filter(|next| *next >= end)
                && self.rotation.first(&mut self.leases).is_some()
            {
                return Err(next);
            }
            if let Some(end) = self.step_within(now, (end, budget), out, may_take) {
                return Ok(end);
            }
        }
        Ok(DispatchEnd::Budget)
    }

    /// Returns the next message to be delivered. It may turn out to have expired.
    pub fn next_ready(&self) -> Option<EntryId> {
        self.table.id_at(self.ready.head()?.place)
    }

    /// Runs one dispatch step for messages below `end` and charges it to the budget. Returns the
    /// reason if no step was possible.
    #[inline(always)]
    fn step_within(
        &mut self,
        now: Timestamp,
        (end, budget): (EntryId, &mut DispatchBudget),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Option<DispatchEnd> {
        let most = Amount {
            messages: budget.messages.into(),
            bytes: budget.bytes,
        };
        let spent = match self.stride(now, (end, most), out, may_take) {
            Step::Delivered(amount) => amount,
            Step::Expired => Amount { bytes: 0, ..ONE },
            Step::NoCredit => {
                self.letters_from = NO_LETTER;
                return Some(DispatchEnd::NoCredit);
            }
            Step::Empty => {
                self.letters_from = NO_LETTER;
                return Some(DispatchEnd::Empty);
            }
        };
        budget.messages -= spent.messages as u32;
        budget.bytes = budget.bytes.saturating_sub(spent.bytes);
        None
    }

    /// Delivers or expires the next ready message.
    pub(super) fn step(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Step {
        self.stride(now, (NO_END, ONE), out, may_take)
    }

    /// Delivers or expires the next ready message. After a delivery, continues with the adjacent
    /// ready messages below `end`, until the amount `most` is reached.
    #[inline(always)]
    fn stride(
        &mut self,
        now: Timestamp,
        (end, most): (EntryId, Amount),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Step {
        let Some(head) = self.ready.head() else {
            return Step::Empty;
        };
        let Some(spot) = self.table.locate(head.place) else {
            return Step::Empty;
        };
        let most = Amount {
            messages: self.ready.in_a_row(head).min(most.messages),
            ..most
        };
        let mut receivers = Receivers {
            rotation: &mut self.rotation,
            leases: &mut self.leases,
            holds: &mut self.holds,
            pasts: &mut self.pasts,
            late_from: &mut self.late_from,
            unacked: &mut self.amounts.unacked,
            kind: self.rules.kind,
            letters_from: self.letters_from,
            now,
            out,
        };
        let step = self.table.stretch(
            spot,
            #[inline(always)]
            |stretch| receivers.serve((stretch, head.place), (end, most), may_take),
        );
        match step {
            Step::Delivered(given) => {
                self.amounts.ready.sub_all(given);
                self.ready.take(head, given.messages, &self.table);
            }
            Step::Expired => self.die(head.place, DeathReason::Expired, out),
            Step::NoCredit | Step::Empty => {}
        }
        step
    }

    /// Makes an unlinked message an unacked delivery of slot `at`.
    pub(super) fn place_held(&mut self, place: Place, at: u32, now: Timestamp) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        let lease = self.leases.get_mut(at);
        let held = (place, message.bytes);
        message.state = State::Held(self.holds.push(&mut lease.holds, at, held, now));
        self.amounts.unacked.add(message.bytes);
        note_late(&mut self.late_from, lease.timeout_ms, now);
    }

    /// Handles `basic.get`: delivers the next message to this channel. Expired messages ahead of it
    /// are removed first.
    // rabbitmq: basic.get
    pub fn get(
        &mut self,
        now: Timestamp,
        holder: HolderId,
        no_ack: bool,
        out: &mut Effects<C>,
    ) -> Result<Option<Got<C>>, QueueFault> {
        if self.rules.single_active && self.rules.kind == QueueKind::Quorum {
            return Err(QueueFault::SingleActiveConsumerGet);
        }
        self.touch(now);
        // A TTL of 0 has one millisecond of grace, which applies only to waiting consumers.
        let Some(head) = self.unexpired_head(now + Millis(1), out) else {
            return Ok(None);
        };
        let lease = match no_ack {
            true => None,
            false => Some(self.fetch_lease(holder)?),
        };
        self.take_out(head.place);
        let to = (None, holder);
        let delivery = match lease {
            None => {
                forget_past(&mut self.pasts, head.place);
                let taken = self.table.remove(head.place);
                taken.map(|(entry, message)| last_delivery(entry, message, to))
            }
            Some(at) => {
                self.place_held(head.place, at, now);
                let held = self.table.cell_mut(head.place);
                held.map(|(entry, message)| delivery(entry, message, to))
            }
        };
        let ready_left = self.amounts.ready.messages;
        Ok(delivery.map(|delivery| Got {
            delivery,
            ready_left,
        }))
    }

    fn unexpired_head(&mut self, now: Timestamp, out: &mut Effects<C>) -> Option<Head> {
        loop {
            let head = self.ready.head()?;
            if !self.table.get(head.place)?.expired(now) {
                return Some(head);
            }
            self.die(head.place, DeathReason::Expired, out);
        }
    }

    /// Returns the slot for this channel's `basic.get` deliveries, creating it if necessary.
    pub(super) fn fetch_lease(&mut self, holder: HolderId) -> Result<u32, QueueFault> {
        if let Some(at) = self.leases.fetches_of(holder) {
            return Ok(at);
        }
        if self.leases.len() >= CONSUMERS_PER_QUEUE_MAX {
            return Err(QueueFault::TooManyConsumers);
        }
        let joined = self.leases.next_age();
        Ok(self.leases.add(Lease {
            holder,
            holds: HoldList::EMPTY,
            role: Role::Fetch,
            credit: NO_LIMIT,
            byte_credit: NO_LIMIT,
            timeout_ms: self.rules.timeout_of(None),
            joined,
            begun: joined,
            priority: 0,
            paused: Pause::ENDED,
            consumer: None,
            who: None,
            no_ack: false,
            neighbours: None,
        }))
    }
}

/// A `may_take` callback that puts no quota on unacked deliveries.
#[inline]
pub(super) fn anyone(_: ConsumerId, _: HolderId) -> bool {
    true
}
