//! Settling deliveries. The module `requeue` has the rules for those that go back.

use rustc_hash::FxHashSet;

use super::consumer::round_robin::RoundRobin;
use super::consumer::slots::ConsumerSlots;
use super::counts::Amount;
use super::effect::{Effect, Effects};
use super::entry::{ChannelId, EntryId};
use super::handle::ContentHandle;
use super::machine::{QueueMachine, take_history};
use super::message::State;
use super::removal::RemovalReason;
use super::table::TablePosition;
use super::unacked::UnackedDelivery;
use crate::dead_letter::{Attempt, AttemptOutcome, DeathReason};
use crate::push_in_place;
use crate::settings::QueueKind;
use crate::settlement::{DiscardCause, Requeue, ReturnCause, Settlement};
use crate::time::{Millis, Timestamp};

impl<C: ContentHandle> QueueMachine<C> {
    /// Counts settlements of deliveries that the queue had already requeued. They have no other
    /// effect.
    // rabbitmq: consumer timeout, late acks
    pub fn count_late_settles(&mut self, deliveries: u64) {
        self.late_settles = self
            .late_settles
            .saturating_add(u32::try_from(deliveries).unwrap_or(u32::MAX));
    }

    /// Settles this channel's deliveries in the given order, and returns how many of them the
    /// channel held. The other ids are counted as late and otherwise ignored. Credit is returned at
    /// once, but this method does not dispatch.
    // amqp 1.8.3.13, 1.8.3.14; rabbitmq: basic.nack
    pub fn settle(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        ids: &[EntryId],
        how: Settlement,
        out: &mut Effects<C>,
    ) -> u32 {
        if let Settlement::Requeue(requeue) = how
            && requeue.cause == ReturnCause::ChannelClosed
        {
            return self.requeue_before_close(now, (channel, ids), requeue, out);
        }
        let (mut settled, mut rest) = (0, ids);
        while let Some(id) = rest.first() {
            let done = match how {
                Settlement::Ack if self.tracks_messages() => self.ack_one(now, channel, *id, out),
                Settlement::Ack => self.ack(now, channel, rest, out),
                Settlement::AutoAck => self.find_unacked(channel, *id).map(|(place, hold)| {
                    let slot = self.unacked_slab.get(hold).slot;
                    self.remove_at(place, RemovalReason::AutoAcked, out);
                    self.refresh_slot(slot);
                    1
                }),
                Settlement::Discard(cause) => self.find_unacked(channel, *id).map(|(place, _)| {
                    self.discard(now, place, cause, out);
                    1
                }),
                Settlement::Requeue(requeue) => {
                    self.find_unacked(channel, *id).map(|(place, _)| {
                        self.requeue(now, (place, requeue), out);
                        1
                    })
                }
            };
            match done {
                Some(count) => settled += count as u32,
                None if how == Settlement::Ack && self.ack_scheduled(channel, *id, out) => {
                    settled += 1
                }
                None => {
                    self.count_late_settles(1);
                    self.end_superseded(*id, |holder| holder == channel);
                }
            }
            rest = &rest[done.unwrap_or(1)..];
        }
        self.after_settle(now, how, out);
        settled
    }

    /// Requeues what a closing channel gives up while it waits for its deferred acks.
    #[cold]
    fn requeue_before_close(
        &mut self,
        now: Timestamp,
        (channel, ids): (ChannelId, &[EntryId]),
        requeue: Requeue,
        out: &mut Effects<C>,
    ) -> u32 {
        let mut known = FxHashSet::default();
        let ids = ids.iter().filter(|id| known.insert(**id));
        let held = ids.filter_map(|id| Some((self.find_unacked(channel, *id)?.0, requeue)));
        let held = Vec::from_iter(held);
        self.keep_rejects(channel, out);
        self.requeue_ended(now, &held, out);
        self.isolate_suspects(now);
        self.after_settle(now, Settlement::Requeue(requeue), out);
        held.len() as u32
    }

    /// Applies settlements that clients sent to an earlier leader, which failed before logging
    /// them. They apply whichever channel holds the messages now. Messages that no longer exist are
    /// skipped, and so are requeues, which need [`Self::requeue_after_failover`].
    ///
    /// `is_other_client` selects the channels that cannot have sent them. Such a channel still works on
    /// its delivery (see the module `work::superseded`).
    pub fn settle_after_failover(
        &mut self,
        now: Timestamp,
        ids: &[EntryId],
        how: Settlement,
        is_other_client: impl Fn(ChannelId) -> bool,
        out: &mut Effects<C>,
    ) {
        let is_other_client = |channel| channel != super::ABSENT && is_other_client(channel);
        for id in ids {
            self.end_superseded(*id, |holder| !is_other_client(holder));
            let Some(place) = self.table.find(*id) else {
                continue;
            };
            let is_dead = matches!(
                self.table.get(place).map(|message| message.state),
                Some(State::Dead(_))
            );
            match how {
                Settlement::Ack | Settlement::AutoAck => {
                    self.supersede((*id, place), is_other_client);
                    let lease = self.slot_of(place);
                    let why = if how == Settlement::Ack {
                        self.hold_until_committed(now, *id, place);
                        RemovalReason::Acked
                    } else {
                        RemovalReason::AutoAcked
                    };
                    self.remove_at(place, why, out);
                    if let Some(at) = lease {
                        self.refresh_slot(at);
                    }
                }
                Settlement::Discard(cause) if !is_dead => {
                    self.supersede((*id, place), is_other_client);
                    self.discard(now, place, cause, out);
                }
                Settlement::Discard(_) | Settlement::Requeue(_) => {}
            }
        }
        self.after_settle(now, how, out);
    }

    /// Undoes a delivery that was never sent because the driver could not read the message. The
    /// message is delayed until `until`, and its counts do not change. Returns whether the channel
    /// held it.
    pub fn delay_unreadable(
        &mut self,
        channel: ChannelId,
        id: EntryId,
        until: Timestamp,
        out: &mut Effects<C>,
    ) -> bool {
        let Some((place, hold)) = self.find_unacked(channel, id) else {
            return false;
        };
        let lease = self.unacked_slab.get(hold).slot;
        self.unlink(place);
        self.mark_delayed(place, until);
        if self.is_outdated(place) {
            self.remove_at(place, RemovalReason::Replaced, out);
        } else if let Some(message) = self.table.get(place) {
            out.push(Effect::Returned {
                id,
                delivery_count: message.delivery_count,
                acquired_count: message.acquired_count,
                until: Some(until),
            });
        }
        self.refresh_slot(lease);
        self.elect_after_settle(out);
        true
    }

    /// The fast path for acks. Acks the first id, and the following ids for as long as they are
    /// adjacent in the table. Returns how many were acked, or `None` if the channel does not hold
    /// the first.
    fn ack(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        ids: &[EntryId],
        out: &mut Effects<C>,
    ) -> Option<usize> {
        let cell_index = self.table.locate_id(*ids.first()?)?;
        let (mut acked, mut last) = (Amount::default(), None);
        let has_failed = self.histories.is_some();
        self.table.with_cursor(cell_index, |cursor| {
            for id in ids {
                let (next, message) = cursor.peek()?;
                if next.0 != id.0 {
                    return None;
                }
                let State::Unacked(hold) = message.state else {
                    return None;
                };
                let UnackedDelivery {
                    slot: at,
                    position: place,
                    since,
                    ..
                } = *self.unacked_slab.get(hold);
                let lease = self.slots.get_mut(at);
                if lease.channel != channel {
                    return None;
                }
                self.unacked_slab.remove(&mut lease.unacked, hold);
                lease.ack_latency.record(now, since);
                if !lease.is_in_ring() {
                    refresh_slot(&mut self.slots, &mut self.round_robin, at);
                }
                if has_failed {
                    take_history(&mut self.histories, place);
                }
                let (id, message) = cursor.take()?;
                acked.add(message.bytes);
                last = Some(place);
                push_in_place::push(out, || Effect::Removed {
                    id,
                    content: message.content,
                    expiry: message.expiry,
                    why: RemovalReason::Acked,
                });
            }
            Some(())
        });
        self.table.set_search_hint(last?);
        self.amounts.unacked.sub_all(acked);
        Some(acked.messages as usize)
    }

    /// Like `ack` for one id, and updates the indexes of a work queue.
    #[inline(never)]
    fn ack_one(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        id: EntryId,
        out: &mut Effects<C>,
    ) -> Option<usize> {
        let (place, hold) = self.find_unacked(channel, id)?;
        let UnackedDelivery { slot, since, .. } = *self.unacked_slab.get(hold);
        self.slots.get_mut(slot).ack_latency.record(now, since);
        if self.slots.get(slot).is_reservation {
            // An operator has moved it, and nobody has processed it.
            self.forget_key(place);
        } else if self.slots.get(slot).consumer.is_some() {
            self.hold_until_committed(now, id, place);
        }
        self.remove_at(place, RemovalReason::Acked, out);
        self.refresh_slot(slot);
        Some(1)
    }

    pub(super) fn find_unacked(
        &mut self,
        channel: ChannelId,
        id: EntryId,
    ) -> Option<(TablePosition, u32)> {
        let place = self.table.find(id)?;
        let State::Unacked(hold) = self.table.get(place)?.state else {
            return None;
        };
        let lease = self.unacked_slab.get(hold).slot;
        (self.slots.get(lease).channel == channel).then_some((place, hold))
    }

    fn discard(
        &mut self,
        now: Timestamp,
        place: TablePosition,
        cause: DiscardCause,
        out: &mut Effects<C>,
    ) {
        let lease = self.slot_of(place);
        self.record_attempt(now, place, AttemptOutcome::Discarded(cause), 0);
        if let Some(message) = self.table.get_mut(place) {
            // Count the delivery that has just ended.
            message.acquired_count = message.acquired_count.saturating_add(1);
            if cause == DiscardCause::Reject {
                message.delivery_count = message.delivery_count.saturating_add(1);
            }
        }
        if self.work.is_some()
            && let Some(id) = self.table.id_at(place)
        {
            self.hold_until_committed(now, id, place);
        }
        self.dead_letter_or_drop(place, DeathReason::Rejected, out);
        if let Some(at) = lease {
            self.refresh_slot(at);
        }
    }

    pub(super) fn slot_of(&self, place: TablePosition) -> Option<u32> {
        match self.table.get(place)?.state {
            State::Unacked(hold) => Some(self.unacked_slab.get(hold).slot),
            _ => None,
        }
    }

    /// Records a delivery that ended without an ack, for the headers of a later dead letter.
    pub(super) fn record_attempt(
        &mut self,
        now: Timestamp,
        place: TablePosition,
        end: AttemptOutcome,
        suspects: u32,
    ) {
        let Some((since, lease)) = self.delivery_of(place) else {
            return;
        };
        let consumer = self.slots.get(lease).identity.as_ref();
        let consumer = consumer.map(|(_, tag)| tag.clone());
        let attempt = Attempt {
            since,
            until: now,
            outcome: end,
            suspects,
        };
        let histories = self.histories.get_or_insert_default();
        histories.add(place, attempt, consumer);
    }

    /// Returns whether the client may have had no chance to process this delivery in time.
    pub(super) fn is_exempt_from_timeout(&self, place: TablePosition) -> bool {
        self.delivery_of(place).is_some_and(|(since, slot)| {
            let exempt_until = self.slots.get(slot).exempt_until;
            exempt_until != Timestamp::default() && since <= exempt_until
        })
    }

    pub(super) fn delivery_of(&self, place: TablePosition) -> Option<(Timestamp, u32)> {
        let State::Unacked(hold) = self.table.get(place)?.state else {
            return None;
        };
        let hold = self.unacked_slab.get(hold);
        Some((hold.since, hold.slot))
    }

    /// Stores the application's reason for a delivery that it holds, for the headers of a later
    /// dead letter. Returns false if the channel does not hold the delivery or the history limit is
    /// reached.
    pub fn set_application_reason(
        &mut self,
        channel: ChannelId,
        id: EntryId,
        reason: &str,
    ) -> bool {
        let Some((place, _)) = self.find_unacked(channel, id) else {
            return false;
        };
        self.histories
            .get_or_insert_default()
            .set_reason(place, reason)
    }

    /// Stores the name of the client whose delivery has made a message a pending dead letter.
    pub fn set_failing_client(&mut self, id: EntryId, client: &str) {
        if let (Some(place), Some(histories)) = (self.table.find(id), &mut self.histories) {
            histories.set_client(place, client);
        }
    }

    /// Updates a slot after one of its deliveries has ended: it may rejoin the round robin, or be
    /// freed.
    pub(super) fn refresh_slot(&mut self, at: u32) {
        refresh_slot(&mut self.slots, &mut self.round_robin, at);
    }

    pub(super) fn after_settle(&mut self, now: Timestamp, how: Settlement, out: &mut Effects<C>) {
        self.elect_after_settle(out);
        if self.failures.is_some() {
            if !matches!(how, Settlement::Requeue(_)) {
                self.note_success();
            }
            self.review_failures(now, out);
        }
        if self.rules.kind == QueueKind::Quorum {
            // A quorum queue counts as used for as long as it has unacked messages.
            self.last_used = self.last_used.max(now);
        }
        if matches!(how, Settlement::Requeue(_)) {
            self.enforce_limits_on_returns(now, out);
            // A TTL of 0 has one millisecond of grace, which applies only to the first delivery.
            self.expire(now + Millis(1), out);
        }
        self.compact_unacked();
    }

    /// Frees slab memory after a burst of deliveries. The cost is amortised over the preceding
    /// settlements.
    pub(super) fn compact_unacked(&mut self) {
        if !self.unacked_slab.is_sparse() {
            return;
        }
        let lists = self.slots.iter_mut().map(|lease| &mut lease.unacked);
        self.unacked_slab.compact(lists, |place, hold| {
            if let Some(message) = self.table.get_mut(place) {
                message.state = State::Unacked(hold);
            }
        });
    }
}

fn refresh_slot(leases: &mut ConsumerSlots, rotation: &mut RoundRobin, at: u32) {
    let lease = leases.get(at);
    if lease.consumer().is_none() {
        leases.remove_if_idle(at);
    } else if !lease.is_in_ring() {
        rotation.join(at, leases);
    }
}
