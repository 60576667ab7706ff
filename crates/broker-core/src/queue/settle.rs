//! Settling deliveries: ack, discard and requeue.

use super::consumer_slots::Leases;
use super::counts::Amount;
use super::effect::{Effect, Effects, Gone};
use super::entry::{EntryId, HolderId};
use super::handle::Handle;
use super::machine::{QueueMachine, forget_past};
use super::message::State;
use super::round_robin::Rotation;
use super::table::Place;
use super::unacked::Hold;
use crate::dead_letter::{Attempt, AttemptEnd, DeathReason};
use crate::in_place;
use crate::settings::QueueKind;
use crate::settlement::{DiscardCause, ReturnCause, Settlement};
use crate::time::{Millis, Timestamp};

impl<C: Handle> QueueMachine<C> {
    /// Counts settlements of deliveries that the queue had already requeued. They have no other
    /// effect.
    // rabbitmq: consumer timeout, late acks
    pub fn settled_late(&mut self, deliveries: u64) {
        self.late_settles += deliveries;
    }

    /// Settles this channel's deliveries in the given order, and returns how many of them the
    /// channel held. The other ids are counted as late and otherwise ignored. Credit is returned at
    /// once, but this method does not dispatch.
    // amqp 1.8.3.13, 1.8.3.14; rabbitmq: basic.nack
    pub fn settle(
        &mut self,
        now: Timestamp,
        holder: HolderId,
        ids: &[EntryId],
        how: Settlement,
        out: &mut Effects<C>,
    ) -> u32 {
        let (mut settled, mut rest) = (0, ids);
        while let Some(id) = rest.first() {
            let done = match how {
                Settlement::Ack => self.ack(holder, rest, out),
                Settlement::Discard(cause) => self.held_by(holder, *id).map(|(place, _)| {
                    self.discard(now, place, cause, out);
                    1
                }),
                Settlement::Requeue(cause) => self.held_by(holder, *id).map(|(place, _)| {
                    self.give_back(now, place, cause, out);
                    1
                }),
            };
            match done {
                Some(count) => settled += count as u32,
                None => self.late_settles += 1,
            }
            rest = &rest[done.unwrap_or(1)..];
        }
        self.after_settle(now, how, out);
        settled
    }

    /// Applies settlements that clients sent to an earlier leader, which failed before logging
    /// them. They apply whichever channel holds the messages now. Messages that no longer exist are
    /// skipped, and so are requeues, because the failover has already requeued those messages.
    pub fn settled_before(
        &mut self,
        now: Timestamp,
        ids: &[EntryId],
        how: Settlement,
        out: &mut Effects<C>,
    ) {
        for id in ids {
            let Some(place) = self.table.find(*id) else {
                continue;
            };
            let is_dead = matches!(
                self.table.get(place).map(|message| message.state),
                Some(State::Dead(_))
            );
            match how {
                Settlement::Ack => {
                    let lease = self.lease_of(place);
                    self.forget_place(place, Gone::Acked, out);
                    if let Some(at) = lease {
                        self.after_release(at);
                    }
                }
                Settlement::Discard(cause) if !is_dead => self.discard(now, place, cause, out),
                Settlement::Discard(_) | Settlement::Requeue(_) => {}
            }
        }
        self.after_settle(now, how, out);
    }

    /// Undoes a delivery that was never sent because the driver could not read the message. The
    /// message is delayed until `until`, and its counts do not change. Returns whether the channel
    /// held it.
    pub fn set_aside(
        &mut self,
        holder: HolderId,
        id: EntryId,
        until: Timestamp,
        out: &mut Effects<C>,
    ) -> bool {
        let Some((place, hold)) = self.held_by(holder, id) else {
            return false;
        };
        let lease = self.holds.get(hold).lease;
        self.take_out(place);
        self.place_delayed(place, until);
        if let Some(message) = self.table.get(place) {
            out.push(Effect::Returned {
                id,
                delivery_count: message.delivery_count,
                acquired_count: message.acquired_count,
                until: Some(until),
            });
        }
        self.after_release(lease);
        self.elect_after_settle(out);
        true
    }

    /// The fast path for acks. Acks the first id, and the following ids for as long as they are
    /// adjacent in the table. Returns how many were acked, or `None` if the channel does not hold
    /// the first.
    fn ack(&mut self, holder: HolderId, ids: &[EntryId], out: &mut Effects<C>) -> Option<usize> {
        let spot = self.table.spot(*ids.first()?)?;
        let (mut acked, mut last) = (Amount::default(), None);
        self.table.stretch(spot, |stretch| {
            for id in ids {
                let (_, message) = stretch.peek().filter(|(next, _)| next == id)?;
                let State::Held(hold) = message.state else {
                    return None;
                };
                let Hold {
                    lease: at, place, ..
                } = *self.holds.get(hold);
                let lease = self.leases.get_mut(at);
                if lease.holder != holder {
                    return None;
                }
                self.holds.remove(&mut lease.holds, hold);
                if !lease.is_queued() {
                    after_release(&mut self.leases, &mut self.rotation, at);
                }
                forget_past(&mut self.pasts, place);
                let (id, message) = stretch.take()?;
                acked.add(message.bytes);
                last = Some(place);
                in_place::push(out, || Effect::Forget {
                    id,
                    content: message.content,
                    why: Gone::Acked,
                });
            }
            Some(())
        });
        self.table.look_behind(last?);
        self.amounts.unacked.sub_all(acked);
        Some(acked.messages as usize)
    }

    pub(super) fn held_by(&mut self, holder: HolderId, id: EntryId) -> Option<(Place, u32)> {
        let place = self.table.find(id)?;
        let State::Held(hold) = self.table.get(place)?.state else {
            return None;
        };
        let lease = self.holds.get(hold).lease;
        (self.leases.get(lease).holder == holder).then_some((place, hold))
    }

    fn discard(&mut self, now: Timestamp, place: Place, cause: DiscardCause, out: &mut Effects<C>) {
        let lease = self.lease_of(place);
        self.note_attempt(now, place, AttemptEnd::Discarded(cause));
        if let Some(message) = self.table.get_mut(place) {
            // Count the delivery that has just ended.
            message.acquired_count = message.acquired_count.saturating_add(1);
            if cause == DiscardCause::Reject {
                message.delivery_count = message.delivery_count.saturating_add(1);
            }
        }
        self.die(place, DeathReason::Rejected, out);
        if let Some(at) = lease {
            self.after_release(at);
        }
    }

    pub(super) fn lease_of(&self, place: Place) -> Option<u32> {
        match self.table.get(place)?.state {
            State::Held(hold) => Some(self.holds.get(hold).lease),
            _ => None,
        }
    }

    /// Requeues an unacked message. It becomes ready or delayed, or is dead-lettered or dropped if
    /// it exceeds the delivery limit.
    // rabbitmq: quorum, delivery counting; queues, requeued
    pub(super) fn give_back(
        &mut self,
        now: Timestamp,
        place: Place,
        cause: ReturnCause,
        out: &mut Effects<C>,
    ) {
        let lease = self.lease_of(place);
        self.note_attempt(now, place, AttemptEnd::Returned(cause));
        self.watch_for_poison(now, place, out);
        let counts = self.rules.counts(cause);
        let Some((id, message)) = self.table.cell_mut(place) else {
            return;
        };
        message.acquired_count = message.acquired_count.saturating_add(1);
        if counts {
            message.delivery_count = message.delivery_count.saturating_add(1);
        }
        let (delivery_count, acquired_count) = (message.delivery_count, message.acquired_count);
        if self.rules.over_delivery_limit(delivery_count) {
            self.die(place, DeathReason::DeliveryLimit, out);
        } else {
            let until = self.rules.retry_at(now, cause, delivery_count, id);
            self.take_out(place);
            match until {
                Some(due) => self.place_delayed(place, due),
                None => self.place_ready(place),
            }
            out.push(Effect::Returned {
                id,
                delivery_count,
                acquired_count,
                until,
            });
        }
        if let Some(at) = lease {
            self.after_release(at);
        }
    }

    /// Records a delivery that ended without an ack, for the headers of a later dead letter.
    fn note_attempt(&mut self, now: Timestamp, place: Place, end: AttemptEnd) {
        let Some((since, lease)) = self.hold_of(place) else {
            return;
        };
        let consumer = self.leases.get(lease).who.as_ref();
        let consumer = consumer.map(|(_, tag)| tag.clone());
        let attempt = Attempt {
            since,
            until: now,
            end,
        };
        let pasts = self.pasts.get_or_insert_default();
        pasts.add(place, attempt, consumer);
    }

    fn watch_for_poison(&mut self, now: Timestamp, place: Place, out: &mut Effects<C>) {
        let (Some(limit), Some((_, at))) = (self.rules.poison_loop_returns, self.hold_of(place))
        else {
            return;
        };
        let lease = self.leases.get(at);
        let by = (lease.holder, lease.who.as_ref().map(|(id, _)| *id));
        let pasts = self.pasts.get_or_insert_default();
        if let Some(returns) = pasts.returned(place, now, by, limit)
            && let Some(id) = self.table.id_at(place)
        {
            out.push(Effect::PoisonLoop {
                id,
                holder: lease.holder,
                consumer: lease.who.as_ref().map(|(_, tag)| tag.clone()),
                returns,
            });
        }
    }

    fn hold_of(&self, place: Place) -> Option<(Timestamp, u32)> {
        let State::Held(hold) = self.table.get(place)?.state else {
            return None;
        };
        let hold = self.holds.get(hold);
        Some((hold.since, hold.lease))
    }

    /// Stores the application's reason for a delivery that it holds, for the headers of a later
    /// dead letter. Returns false if the channel does not hold the delivery or the history limit is
    /// reached.
    pub fn note_reason(&mut self, holder: HolderId, id: EntryId, reason: &str) -> bool {
        let Some((place, _)) = self.held_by(holder, id) else {
            return false;
        };
        self.pasts.get_or_insert_default().say(place, reason)
    }

    /// Updates a slot after one of its deliveries has ended: it may rejoin the round robin, or be
    /// freed.
    pub(super) fn after_release(&mut self, at: u32) {
        after_release(&mut self.leases, &mut self.rotation, at);
    }

    pub(super) fn after_settle(&mut self, now: Timestamp, how: Settlement, out: &mut Effects<C>) {
        self.elect_after_settle(out);
        if self.rules.kind == QueueKind::Quorum {
            // A quorum queue counts as used for as long as it has unacked messages.
            self.last_used = self.last_used.max(now);
        }
        if matches!(how, Settlement::Requeue(_)) {
            self.enforce_limits_on_returns(now, out);
            // A TTL of 0 has one millisecond of grace, which applies only to the first delivery.
            self.expire(now + Millis(1), out);
        }
        self.repack_holds();
    }

    /// Frees slab memory after a burst of deliveries. The cost is amortised over the preceding
    /// settlements.
    pub(super) fn repack_holds(&mut self) {
        if !self.holds.is_sparse() {
            return;
        }
        let lists = self.leases.iter_mut().map(|lease| &mut lease.holds);
        self.holds.repack(lists, |place, hold| {
            if let Some(message) = self.table.get_mut(place) {
                message.state = State::Held(hold);
            }
        });
    }
}

fn after_release(leases: &mut Leases, rotation: &mut Rotation, at: u32) {
    let lease = leases.get(at);
    if lease.consumer().is_none() {
        leases.end_if_idle(at);
    } else if !lease.is_queued() {
        rotation.join(at, leases);
    }
}
