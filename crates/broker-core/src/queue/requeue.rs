//! Requeuing deliveries: gathers the circumstances for `failures::verdict`, and carries out its result.

use super::effect::{Effect, Effects};
use super::entry::{ChannelId, EntryId};
use super::failures::verdict::{self, Blame, Circumstances, Outcome};
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::message::State;
use super::removal::RemovalReason;
use super::rules::retry_delay_ms;
use super::table::TablePosition;
use crate::dead_letter::{AttemptOutcome, DeathReason};
use crate::settings::QueueKind;
use crate::settlement::{Requeue, ReturnCause};
use crate::time::{Millis, Timestamp};

impl<C: ContentHandle> QueueMachine<C> {
    /// Requeues a delivery that has not ended with its client's channel.
    pub(super) fn requeue(
        &mut self,
        now: Timestamp,
        (place, requeue): (TablePosition, Requeue),
        out: &mut Effects<C>,
    ) {
        let is_behind_older = matches!(requeue.cause, ReturnCause::Nack | ReturnCause::Reject)
            && self.is_at_limit(place)
            && self.older_delivery(place).is_some();
        let blame = if is_behind_older {
            Blame::BehindOlder
        } else {
            Blame::Sole
        };
        self.requeue_among(now, (place, requeue), (blame, 0), out);
    }

    /// Requeues an unacked message. It becomes ready, waits for a retry, or is dead-lettered or
    /// dropped if it exceeds the delivery limit. `together` is for its [`Attempt`](super::Attempt).
    // rabbitmq: quorum, delivery counting; queues, requeued
    pub(super) fn requeue_among(
        &mut self,
        now: Timestamp,
        (place, requeue): (TablePosition, Requeue),
        (blame, together): (Blame, u32),
        out: &mut Effects<C>,
    ) {
        let delivery = self.delivery_of(place);
        let unsent = self.take_unsent(place);
        if requeue.is_clients() && self.rules.kind == QueueKind::Quorum {
            self.note_failure(now, place, requeue.cause);
        }
        let histories = self.histories.as_mut();
        let chosen_time = histories.and_then(|histories| histories.take_retry_time(place));
        self.record_attempt(
            now,
            place,
            AttemptOutcome::Returned(requeue.cause),
            together,
        );
        if requeue.is_clients() {
            self.detect_poison_loop(now, place, out);
        }
        let retry = self.rules.delayed_retry(requeue);
        let could_loop =
            |at| chosen_time.is_none() && retry.is_none() && self.slots.is_consumer(at);
        let held = (delivery.filter(|(_, at)| could_loop(*at))).map(|(since, _)| now.since(since));
        let Some((id, message)) = self.table.cell_mut(place) else {
            return;
        };
        let circumstances = Circumstances {
            requeue,
            blame,
            delivery_count: message.delivery_count,
            acquired_count: message.acquired_count,
            held,
        };
        let (counts, outcome) = verdict::judge(&self.rules, &circumstances);
        message.acquired_count = message.acquired_count.saturating_add(1);
        message.delivery_count = message.delivery_count.saturating_add(counts.into());
        let until = chosen_time.or(retry.map(|retry| {
            // rabbitmq: delays grow with the delivery count, and there is no multiplier
            let nth = match retry.multiplier_permille {
                None => message.delivery_count.max(1),
                Some(_) => message.acquired_count,
            };
            now + Millis(retry_delay_ms(retry, nth, id))
        }));
        self.update_suspects((place, requeue.cause), (counts, outcome));
        match outcome {
            _ if self.is_outdated(place) => self.remove_at(place, RemovalReason::Replaced, out),
            Outcome::GiveUp => self.give_up(now, place, out),
            Outcome::Return | Outcome::Suspect => self.put_back(place, until, out),
            Outcome::Slow(wait) => {
                self.put_back(place, None, out);
                self.slow_down(place, now + wait);
            }
            Outcome::AwaitOlder => {
                let older = self.older_delivery(place);
                let until = older.map(|older| self.await_older(now, older, (place, until)));
                self.put_back(place, until, out);
            }
        }
        for place in unsent {
            self.move_behind_returned_at(place);
        }
        if let Some((_, at)) = delivery {
            self.refresh_slot(at);
        }
    }

    /// Returns whether one more count takes a message beyond the delivery limit.
    pub(super) fn is_at_limit(&self, place: TablePosition) -> bool {
        let count = self.table.get(place).map(|message| message.delivery_count);
        count.is_some_and(|count| self.rules.over_delivery_limit(count.saturating_add(1)))
    }

    /// Dead-letters or drops a message that is beyond the delivery limit.
    pub(super) fn give_up(&mut self, now: Timestamp, place: TablePosition, out: &mut Effects<C>) {
        if let Some(id) = self.table.id_at(place) {
            self.hold_until_committed(now, id, place);
        }
        self.dead_letter_or_drop(place, DeathReason::DeliveryLimit, out);
    }

    /// Makes a message ready or delays it, and has that logged with its counts.
    pub(super) fn put_back(
        &mut self,
        place: TablePosition,
        until: Option<Timestamp>,
        out: &mut Effects<C>,
    ) {
        let Some((id, message)) = self.table.cell_mut(place) else {
            return;
        };
        out.push(Effect::Returned {
            id,
            delivery_count: message.delivery_count,
            acquired_count: message.acquired_count,
            until,
        });
        // A lost delivery was restored among the returned messages, and keeps its position there.
        if until.is_some() || message.state != State::Returned {
            self.unlink(place);
            match until {
                Some(due) => self.mark_delayed(place, due),
                None => self.mark_ready(place),
            }
        }
    }

    /// Makes at most `max` delayed messages ready, and ends the waits of an endless loop. Scheduled
    /// messages stay. Returns how many messages that concerns; does not dispatch.
    pub fn retry_now(&mut self, now: Timestamp, max: u32, out: &mut Effects<C>) -> u32 {
        self.give_up_rejects(now, Timestamp(u64::MAX), out);
        let mut retried = 0;
        while retried < max
            && let Some(place) = self.delayed.as_ref().and_then(|delayed| delayed.first())
        {
            self.put_back(place, None, out);
            retried += 1;
        }
        retried.saturating_add(u32::try_from(self.end_waits()).unwrap_or(u32::MAX))
    }

    /// Makes the next requeue of a delivery wait until this time, in place of any other delay.
    /// Returns false if the channel does not hold the delivery.
    pub fn set_retry_time(&mut self, channel: ChannelId, id: EntryId, until: Timestamp) -> bool {
        let held = self.find_unacked(channel, id);
        if let Some((place, _)) = held {
            let histories = self.histories.get_or_insert_default();
            histories.set_retry_time(place, until);
        }
        held.is_some()
    }

    fn detect_poison_loop(&mut self, now: Timestamp, place: TablePosition, out: &mut Effects<C>) {
        let (Some(limit), Some((_, at))) =
            (self.rules.poison_loop_returns, self.delivery_of(place))
        else {
            return;
        };
        let lease = self.slots.get(at);
        let by = (lease.channel, lease.identity.as_ref().map(|(id, _)| *id));
        let histories = self.histories.get_or_insert_default();
        if let Some(returns) = histories.record_return(place, now, by, limit)
            && let Some(id) = self.table.id_at(place)
        {
            out.push(Effect::PoisonLoop {
                id,
                channel: lease.channel,
                consumer: lease.identity.as_ref().map(|(_, tag)| tag.clone()),
                returns,
            });
        }
    }
}
