//! Delivers a run of messages that are adjacent in the table to consumers, round robin.
//!
//! This module makes every state change of a delivery except updating the ready queue and its
//! totals. The caller, `dispatch`, does that and decides which messages are next.

use super::Pause;
use super::consumer_slots::{Leases, NO_LIMIT};
use super::counts::Amount;
use super::delivery_history::Pasts;
use super::dispatch::Step;
use super::effect::{Delivery, Effect, Effects};
use super::entry::{ConsumerId, EntryId, HolderId};
use super::handle::Handle;
use super::machine::forget_past;
use super::message::{Message, State};
use super::round_robin::Rotation;
use super::table::{Place, Stretch};
use super::unacked::Holds;
use crate::in_place;
use crate::settings::QueueKind;
use crate::time::Timestamp;

/// The parts of a queue that a delivery changes, borrowed for one dispatch step.
pub(super) struct Receivers<'a, C> {
    pub(super) rotation: &'a mut Rotation,
    pub(super) leases: &'a mut Leases,
    pub(super) holds: &'a mut Holds,
    pub(super) pasts: &'a mut Option<Box<Pasts>>,
    pub(super) late_from: &'a mut Option<Timestamp>,
    pub(super) unacked: &'a mut Amount,
    pub(super) kind: QueueKind,
    pub(super) letters_from: EntryId,
    pub(super) now: Timestamp,
    pub(super) out: &'a mut Effects<C>,
}

impl<C: Handle> Receivers<'_, C> {
    /// Delivers the message at position `first` and those that follow it with ids below `end`,
    /// until the amount `most` is reached. Returns the amount delivered, or why the first message
    /// was not delivered.
    #[inline(always)]
    pub(super) fn serve(
        &mut self,
        (stretch, first): (&mut Stretch<'_, C>, Place),
        (end, most): (EntryId, Amount),
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Step {
        let (mut given, mut again) = (Amount::default(), None);
        let hindrance = loop {
            let Some((entry, message)) = stretch.peek() else {
                break Step::Empty;
            };
            if message.expired(self.now) {
                break Step::Expired;
            }
            if entry >= end && given.messages > 0 {
                return Step::Delivered(given);
            }
            let Some(at) = self.next(again, may_take) else {
                break Step::NoCredit;
            };
            let place = first.plus(given.messages);
            given.add(message.bytes);
            again = self.give(at, stretch, place).then_some(at);
            if given.messages == most.messages || given.bytes >= most.bytes {
                return Step::Delivered(given);
            }
        };
        match given.messages {
            0 => hindrance,
            _ => Step::Delivered(given),
        }
    }

    /// Returns the next consumer slot that `may_take` accepts, trying `known` first if it is given.
    /// Consumers that `may_take` refuses are paused.
    #[inline(always)]
    fn next(
        &mut self,
        mut known: Option<u32>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Option<u32> {
        loop {
            let at = match known.take() {
                Some(at) => at,
                None => self.rotation.first(self.leases)?,
            };
            let lease = self.leases.get_mut(at);
            let asked = lease.consumer.filter(|_| !lease.no_ack);
            if asked.is_none_or(|consumer| may_take(consumer, lease.holder)) {
                return Some(at);
            }
            lease.paused |= Pause::TENANT;
        }
    }

    /// Delivers the cursor's next message, which is at `place`, to the consumer in slot `at`.
    /// Returns whether the same consumer is next again.
    #[inline(always)]
    fn give(&mut self, at: u32, stretch: &mut Stretch<'_, C>, place: Place) -> bool {
        let Some((entry, message)) = stretch.peek() else {
            return false;
        };
        let lease = self.leases.get_mut(at);
        let to = (lease.consumer, lease.holder);
        // rabbitmq: classic queues, a dead letter that goes straight to a waiting consumer is not
        // flagged as redelivered
        let is_handed_on = self.letters_from <= entry && message.state == State::Ready;
        let redelivered = message.acquired_count > 0 && !is_handed_on;
        if !lease.no_ack {
            in_place::push(self.out, || {
                Effect::Deliver(Delivery {
                    redelivered,
                    ..delivery(entry, message, to)
                })
            });
            let held = (place, message.bytes);
            message.state = State::Held(self.holds.push(&mut lease.holds, at, held, self.now));
            note_late(self.late_from, lease.timeout_ms, self.now);
            self.unacked.add(message.bytes);
            stretch.pass();
        } else if let Some((entry, message)) = stretch.take() {
            in_place::push(self.out, || {
                Effect::Deliver(Delivery {
                    redelivered,
                    ..last_delivery(entry, message, to)
                })
            });
            forget_past(self.pasts, place);
        }
        let has_credit = lease.has_credit();
        if has_credit && lease.neighbours.is_some_and(|own| own.are_only(at)) {
            return true;
        }
        // rabbitmq: a classic queue notices that a consumer is out of credit only when it has the
        // next message for it
        let stays = has_credit || self.kind == QueueKind::Classic;
        self.rotation.turn(stays, self.leases);
        false
    }
}

/// The consumer (`None` for `basic.get`) and the channel that get a delivery.
type Receiver = (Option<ConsumerId>, HolderId);

/// Builds a delivery that the client has to settle. The message stays in the queue.
#[inline]
pub(super) fn delivery<C: Clone>(
    entry: EntryId,
    message: &Message<C>,
    to: Receiver,
) -> Delivery<C> {
    Delivery {
        consumer: to.0,
        holder: to.1,
        entry,
        content: message.content.clone(),
        bytes: message.bytes,
        delivery_count: message.delivery_count,
        acquired_count: message.acquired_count,
        redelivered: message.acquired_count > 0,
        no_ack: false,
    }
}

/// Builds a no-ack delivery from a message that has been removed from the queue.
#[inline]
pub(super) fn last_delivery<C>(entry: EntryId, message: Message<C>, to: Receiver) -> Delivery<C> {
    Delivery {
        consumer: to.0,
        holder: to.1,
        entry,
        content: message.content,
        bytes: message.bytes,
        delivery_count: message.delivery_count,
        acquired_count: message.acquired_count,
        redelivered: message.acquired_count > 0,
        no_ack: true,
    }
}

/// Moves the queue's next consumer timeout earlier if a delivery that starts at `now` would time
/// out before it.
#[inline]
pub(super) fn note_late(late_from: &mut Option<Timestamp>, timeout_ms: u64, now: Timestamp) {
    if timeout_ms != NO_LIMIT {
        let late_at = Timestamp(now.0.saturating_add(timeout_ms));
        *late_from = Some(late_from.map_or(late_at, |at| at.min(late_at)));
    }
}
