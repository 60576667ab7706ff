//! The time-driven rules of a queue: message expiry, delayed retry, consumer timeouts, dead-letter
//! retries and the expiry of an unused queue.
//!
//! The machine has no timers. The driver reads `next_deadline` and calls `on_deadline` at that
//! time.

use std::collections::BTreeMap;

use super::consumer::slots::{ConsumerSlot, NO_LIMIT, SlotRole};
use super::dispatch::no_quota;
use super::effect::{CancelCause, Effect, Effects, TimedOut, TimeoutAction};
use super::entry::{ChannelId, EntryId};
use super::failures::verdict;
use super::handle::ContentHandle;
use super::machine::{NO_TIMEOUT, QueueMachine};
use super::message::State;
use super::ready::Head;
use super::removal::RemovalReason;
use super::table::{MessageTable, TablePosition};
use super::{AT_MOST_ONCE_IN_FLIGHT_MAX, DEAD_LETTERS_IN_FLIGHT_MAX, Pause, WORK_PER_CALL_MAX};
use crate::dead_letter::{DeadLetterWay, DeathReason};
use crate::settings::{ConsumerTimeoutAction, QueueKind};
use crate::settlement::{ReturnCause, Settlement};
use crate::time::{Millis, Timestamp};

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns when `on_deadline` should be called next. The time is in the past if work remains.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        if self.is_suspended {
            return None;
        }
        if self.trimming && !self.awaits_reads() {
            return Some(Timestamp(0));
        }
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.next_due());
        let dead = self.dead_letters.as_ref().and_then(|dead| dead.next_due());
        let moments = [
            self.next_expiry()
                .filter(|_| !self.awaits_reads())
                .map(|at| self.expiry_deadline(at)),
            delayed,
            dead,
            (self.next_timeout != NO_TIMEOUT).then_some(self.next_timeout),
            self.queue_expires_at(),
            self.next_failure_deadline(),
            self.work.as_ref().and_then(|work| work.next_deadline()),
            self.next_scheduled().map(|(due, _)| due),
        ];
        moments.into_iter().flatten().min()
    }

    /// Does the work that is due, for at most `WORK_PER_CALL_MAX` messages of each kind. Does not
    /// dispatch.
    pub fn on_deadline(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.failures.is_some() {
            self.review_failures(now, out);
        }
        self.requeue_due_delayed(now);
        self.requeue_timed_out(now, out);
        self.enforce_limits(now, out, &mut no_quota);
        self.expire(now, out);
        if let Some(dead) = &mut self.dead_letters {
            dead.retry_due(now);
        }
        self.send_dead_letters(out);
        if !self.expiry_reported && self.queue_expires_at().is_some_and(|end| end <= now) {
            self.expiry_reported = true;
            out.push(Effect::QueueExpired);
        }
    }

    /// Returns whether the queue is deleted when it has been unused for some time.
    pub fn can_expire(&self) -> bool {
        self.rules.expires_after().is_some()
    }

    /// Lets the queue report its expiry again, because it was not deleted.
    pub fn forget_expiry_report(&mut self) {
        self.expiry_reported = false;
    }

    /// Returns when the queue expires for being unused.
    // rabbitmq: x-expires
    fn queue_expires_at(&self) -> Option<Timestamp> {
        // rabbitmq: a quorum queue does not expire while it has unacked messages
        let is_held = self.rules.kind == QueueKind::Quorum && self.amounts.unacked.messages > 0;
        // Pending dead letters would be lost only because the broker waits for their targets.
        let is_held = is_held || self.amounts.dead.messages > 0;
        // No consumer could have fetched a scheduled message.
        let is_held = is_held || self.scheduled_amount().messages > 0;
        if self.slots.consumer_count() > 0 || self.expiry_reported || is_held {
            return None;
        }
        Some(self.last_used + self.rules.expires_after()?)
    }

    /// Returns whether no message expires, as in a default dead-letter queue without an age limit. The
    /// stored times stay as they were logged, so replicas agree whenever they learn of the settings.
    pub fn ignores_expiry(&self) -> bool {
        self.rules.ignores_expiry
    }

    fn next_expiry(&self) -> Option<Timestamp> {
        if self.ignores_expiry() {
            return None;
        }
        if let Some(expiring) = &self.expiry_heap {
            return expiring.next();
        }
        let heads = self.ready.heads();
        heads
            .filter_map(|head| self.table.get(head.position)?.expires_at())
            .min()
    }

    /// Dead-letters or drops expired messages. Only the heads of the ready queue are checked,
    /// unless the settings enable `expire_anywhere`.
    // rabbitmq: queues, ttl and expiry
    pub fn expire(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.is_suspended || self.awaits_reads() {
            return;
        }
        for _ in 0..WORK_PER_CALL_MAX {
            let Some(place) = self.next_expired(self.expiry_time(now)) else {
                return;
            };
            self.dead_letter_or_drop(place, DeathReason::Expired, out);
        }
    }

    fn next_expired(&mut self, now: Timestamp) -> Option<TablePosition> {
        let table = &self.table;
        match &mut self.expiry_heap {
            None => self.expired_head(now).map(|head| head.position),
            Some(expiring) => {
                expiring.take_due(now, |place, at| is_ready_with_expiry(table, place, at))
            }
        }
    }

    /// Adds a message that has become ready to the expiry heap, if the queue has one and the
    /// message expires.
    pub(super) fn track_expiry(&mut self, place: TablePosition, expires_at: Option<Timestamp>) {
        let (Some(expiring), Some(at)) = (&mut self.expiry_heap, expires_at) else {
            return;
        };
        let table = &self.table;
        if expiring.is_stale(self.amounts.ready.messages) {
            expiring.clean_up(|place, at| is_ready_with_expiry(table, place, at));
        }
        expiring.add(at, place);
    }

    /// Builds or drops the expiry heap if the `expire_anywhere` setting has changed. Building it
    /// costs a pass over the messages.
    pub(super) fn sync_expiry_heap(&mut self) {
        if self.rules.expire_anywhere == self.expiry_heap.is_some() {
            return;
        }
        self.expiry_heap = self.rules.expire_anywhere.then(Box::default);
        let Some(expiring) = &mut self.expiry_heap else {
            return;
        };
        for (place, message) in self.table.positions() {
            if let (true, Some(at)) = (message.state.is_ready(), message.expires_at()) {
                expiring.add(at, place);
            }
        }
    }

    fn expired_head(&self, now: Timestamp) -> Option<Head> {
        let mut heads = self.ready.heads();
        heads.find(|head| {
            self.table
                .get(head.position)
                .is_some_and(|message| message.expired(now))
        })
    }

    /// Makes delayed messages ready once their retry time has come.
    // rabbitmq: quorum, delayed retry
    fn requeue_due_delayed(&mut self, now: Timestamp) {
        for _ in 0..WORK_PER_CALL_MAX {
            let due = self
                .delayed
                .as_ref()
                .and_then(|delayed| delayed.first_due(now));
            let Some(place) = due else { break };
            self.unlink(place);
            self.mark_ready(place);
        }
        if self
            .delayed
            .as_ref()
            .is_some_and(|delayed| delayed.len() == 0)
        {
            self.delayed = None;
        }
    }

    // --- Consumer timeouts. ---

    /// Restarts the consumer timeout of one delivery. Returns whether the channel holds that
    /// delivery.
    pub fn extend_timeout(&mut self, now: Timestamp, channel: ChannelId, id: EntryId) -> bool {
        let Some((place, hold)) = self.find_unacked(channel, id) else {
            return false;
        };
        let at = self.unacked_slab.get(hold).slot;
        let lease = self.slots.get_mut(at);
        let bytes = self.unacked_slab.get(hold).bytes();
        self.unacked_slab.remove(&mut lease.unacked, hold);
        let held = (place, bytes);
        let hold = self.unacked_slab.push(&mut lease.unacked, at, held, now);
        if let Some(message) = self.table.get_mut(place) {
            message.state = State::Unacked(hold);
        }
        true
    }

    /// Gives a channel's deliveries the start times that they had under an earlier leader. Their
    /// timeouts do not count towards the delivery limit, because the client has waited for the failover.
    pub fn restore_delivery_times(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        ages: &BTreeMap<EntryId, Millis>,
    ) {
        for at in self.slots.of_channel(channel) {
            let mut deliveries = Vec::new();
            while let Some(first) = self.slots.get(at).unacked.first() {
                let own = *self.unacked_slab.get(first);
                let age = self.table.id_at(own.position).and_then(|id| ages.get(&id));
                let since = age.map_or(own.since, |age| Timestamp(now.0.saturating_sub(age.0)));
                deliveries.push((since.min(own.since), own.position, own.bytes()));
                self.unacked_slab
                    .remove(&mut self.slots.get_mut(at).unacked, first);
            }
            deliveries.sort_by_key(|(since, ..)| *since);
            let slot = self.slots.get_mut(at);
            for (since, place, bytes) in deliveries {
                let hold = self
                    .unacked_slab
                    .push(&mut slot.unacked, at, (place, bytes), since);
                if let Some(message) = self.table.get_mut(place) {
                    message.state = State::Unacked(hold);
                }
            }
            slot.exempt_until = now;
        }
        self.next_timeout = self.earliest_timeout();
    }

    /// Exempts what this channel holds without a consumer from the timeout. A message that an
    /// operator is moving would otherwise return to the queue while its copy is under way.
    pub fn mark_reserved(&mut self, channel: ChannelId) {
        if let Some(at) = self.slots.fetch_slot_of(channel) {
            let slot = self.slots.get_mut(at);
            (slot.is_reservation, slot.timeout_ms) = (true, NO_LIMIT);
        }
    }

    /// Records that the broker is blocking this channel's client. The deliveries that it holds now
    /// do not count towards the delivery limit if they time out.
    pub fn mark_blocked(&mut self, now: Timestamp, channel: ChannelId) {
        for at in self.slots.of_channel(channel) {
            self.slots.get_mut(at).exempt_until = now;
        }
    }

    /// Handles a jump of the time: consumer timeouts and the queue's idle time restart from
    /// `now`. Costs a pass over the unacked deliveries.
    pub fn on_clock_jump(&mut self, now: Timestamp) {
        self.unacked_slab.restart_timeouts(now);
        self.forget_failures();
        if let Some(work) = &mut self.work {
            work.on_clock_jump(now);
        }
        self.last_used = now;
        self.next_timeout = self.earliest_timeout();
    }

    /// Applies a changed queue timeout to the slots that have none of their own, and recomputes the
    /// next timeout.
    pub(super) fn reset_timeouts(&mut self) {
        for lease in self.slots.iter_mut().filter(|slot| !slot.is_reservation) {
            let own = lease.consumer().and_then(|consumer| consumer.timeout_ms);
            lease.timeout_ms = self.rules.timeout_of(own);
        }
        self.next_timeout = self.earliest_timeout();
    }

    fn earliest_timeout(&self) -> Timestamp {
        self.slots
            .iter()
            .filter_map(|(_, lease)| self.oldest_timeout_at(lease))
            .min()
            .unwrap_or(NO_TIMEOUT)
    }

    /// Returns when the slot's oldest delivery times out.
    fn oldest_timeout_at(&self, lease: &ConsumerSlot) -> Option<Timestamp> {
        if lease.timeout_ms == NO_LIMIT {
            return None;
        }
        let oldest = self.unacked_slab.get(lease.unacked.first()?);
        Some(oldest.since + Millis(lease.timeout_ms))
    }

    // rabbitmq: quorum, consumer timeout
    fn requeue_timed_out(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.next_timeout > now {
            return;
        }
        let late: Vec<u32> = self
            .slots
            .iter()
            .filter(|(_, lease)| self.oldest_timeout_at(lease).is_some_and(|at| at <= now))
            .map(|(at, _)| at)
            .collect();
        let mut work = WORK_PER_CALL_MAX;
        for at in late {
            if work == 0 {
                break;
            }
            self.time_out_slot(now, at, &mut work, out);
        }
        self.next_timeout = self.earliest_timeout();
        self.after_settle(now, Settlement::requeue(ReturnCause::Timeout), out);
    }

    fn time_out_slot(&mut self, now: Timestamp, at: u32, work: &mut u32, out: &mut Effects<C>) {
        let lease = self.slots.get(at);
        let action = self.timeout_action(lease);
        let Some(first) = lease.unacked.first() else {
            return;
        };
        let was_timed_out = lease.is_timed_out();
        let oldest = *self.unacked_slab.get(first);
        let Some(entry) = self.table.id_at(oldest.position) else {
            return;
        };
        let is_attempt = !self.is_exempt_from_timeout(oldest.position);
        let mean = lease.ack_latency.mean();
        let has_slow_acks = mean.is_some_and(|mean| mean.0 >= lease.timeout_ms / 3);
        let mut report = TimedOut {
            channel: lease.channel,
            consumer: lease.consumer,
            tag: lease.identity.as_ref().map(|(_, tag)| tag.clone()),
            entry,
            entries: Vec::new(),
            overdue: 0,
            since: oldest.since,
            timeout_ms: lease.timeout_ms,
            action,
            backlog: Some(lease.unacked.len())
                .filter(|held| *held > 1 && has_slow_acks && is_attempt),
        };
        if is_attempt && verdict::counts(&self.rules, ReturnCause::Timeout.into())
            || !is_attempt && action == TimeoutAction::CancelConsumer
        {
            // The newer deliveries have waited behind this one, unlike a redelivery at `now`.
            let slot = self.slots.get_mut(at);
            slot.exempt_until = slot.exempt_until.max(Timestamp(now.0.saturating_sub(1)));
        }
        // Stop deliveries to the offender before requeuing, so that it does not get the messages
        // again.
        self.apply_timeout_action(at, action, out);
        let late = self.timed_out_positions(at, now, *work);
        *work -= late.len() as u32;
        report.overdue = late.len() as u32;
        let ids = late.iter().filter_map(|place| self.table.id_at(*place));
        report.entries = ids.collect();
        for place in late {
            let is_excused =
                !(is_attempt && place == oldest.position) && self.is_exempt_from_timeout(place);
            let requeue = ReturnCause::Timeout.excused_if(is_excused);
            self.requeue(now, (place, requeue), out);
        }
        if action != TimeoutAction::CloseChannel || !was_timed_out {
            out.push(Effect::TimedOut(Box::new(report)));
        }
    }

    /// Chooses the reaction to a timeout. As in RabbitMQ, the channel is closed if there is no
    /// consumer that can be cancelled.
    fn timeout_action(&self, lease: &ConsumerSlot) -> TimeoutAction {
        match (self.rules.timeout_action, &lease.role) {
            (ConsumerTimeoutAction::Return, _) => TimeoutAction::ReturnOnly,
            // An earlier timeout has already cancelled the consumer.
            (ConsumerTimeoutAction::Cancel, SlotRole::Cancelled { by_timeout: true }) => {
                TimeoutAction::ReturnOnly
            }
            (ConsumerTimeoutAction::Cancel, SlotRole::Consumer(consumer))
                if consumer.cancel_notify =>
            {
                TimeoutAction::CancelConsumer
            }
            _ => TimeoutAction::CloseChannel,
        }
    }

    fn apply_timeout_action(&mut self, at: u32, action: TimeoutAction, out: &mut Effects<C>) {
        let lease = self.slots.get(at);
        let channel = lease.channel;
        match action {
            TimeoutAction::ReturnOnly => {}
            TimeoutAction::CancelConsumer => {
                let Some(consumer) = lease.consumer else {
                    return;
                };
                self.cancel_consumer(at, true);
                out.push(Effect::ConsumerCancelled {
                    consumer,
                    channel,
                    why: CancelCause::Timeout,
                });
            }
            TimeoutAction::CloseChannel => {
                for of_channel in self.slots.of_channel(channel) {
                    self.slots.get_mut(of_channel).paused |= Pause::TIMED_OUT;
                }
            }
        }
    }

    fn timed_out_positions(&self, at: u32, now: Timestamp, most: u32) -> Vec<TablePosition> {
        let lease = self.slots.get(at);
        let mut places = Vec::new();
        let mut hold = lease.unacked.first();
        while let Some(current) = hold {
            let Some(late_at) = self.timeout_at(lease, current) else {
                break;
            };
            if late_at > now || places.len() >= most as usize {
                break;
            }
            places.push(self.unacked_slab.get(current).position);
            hold = self.unacked_slab.next(current);
        }
        places
    }

    pub(super) fn timeout_at(&self, lease: &ConsumerSlot, hold: u32) -> Option<Timestamp> {
        (lease.timeout_ms != NO_LIMIT)
            .then(|| self.unacked_slab.get(hold).since + Millis(lease.timeout_ms))
    }

    // --- Pending dead letters. ---

    /// Removes dead letters that all their targets have confirmed.
    // rabbitmq: quorum, at-least-once
    pub fn dead_letter_confirmed(&mut self, ids: &[EntryId], out: &mut Effects<C>) {
        self.remove_dead_letters(ids, RemovalReason::DeadLettered, out);
    }

    /// Removes pending dead letters whose outcome is `why`.
    pub fn remove_dead_letters(
        &mut self,
        ids: &[EntryId],
        why: RemovalReason,
        out: &mut Effects<C>,
    ) {
        for id in ids {
            if let Some(place) = self.dead_letter_position(*id) {
                self.remove_at(place, why, out);
            }
        }
        self.send_dead_letters(out);
    }

    /// Publishes dead letters that are in flight again, in the given order.
    pub fn resend_dead_letters(&mut self, ids: &[EntryId], out: &mut Effects<C>) {
        for id in ids.iter().rev() {
            if let Some(place) = self.dead_letter_position(*id)
                && let Some(dead) = &mut self.dead_letters
            {
                dead.send_again(place);
            }
        }
        self.send_dead_letters(out);
    }

    /// Schedules a retry, after `DEAD_LETTER_RETRY_MS`, of dead letters that at least one target
    /// did not accept.
    // rabbitmq: dead_letter_worker_publisher_confirm_timeout
    pub fn dead_letter_failed(&mut self, now: Timestamp, ids: &[EntryId], out: &mut Effects<C>) {
        for id in ids {
            if let Some(place) = self.dead_letter_position(*id)
                && let Some(dead) = &mut self.dead_letters
            {
                dead.schedule_retry(place, now);
            }
        }
        self.send_dead_letters(out);
    }

    fn dead_letter_position(&mut self, id: EntryId) -> Option<TablePosition> {
        let place = self.table.find(id)?;
        matches!(self.table.get(place)?.state, State::Dead(_)).then_some(place)
    }

    pub(super) fn dead_letters_in_flight_max(&self) -> usize {
        match self.rules.strongest_way() {
            DeadLetterWay::KeepUntilConfirmed => DEAD_LETTERS_IN_FLIGHT_MAX,
            _ => AT_MOST_ONCE_IN_FLIGHT_MAX,
        }
    }

    pub(super) fn send_dead_letters(&mut self, out: &mut Effects<C>) {
        self.send_dead_letters_after_read(None, out);
    }

    /// Publishes the waiting dead letters, up to one that is on disk and is not `read`.
    pub(super) fn send_dead_letters_after_read(
        &mut self,
        read: Option<TablePosition>,
        out: &mut Effects<C>,
    ) {
        let in_flight_max = self.dead_letters_in_flight_max();
        let Some(dead) = &mut self.dead_letters else {
            return;
        };
        while let Some(place) = dead.next_to_send(in_flight_max) {
            let next = self.table.get(place);
            let is_on_disk = next.is_some_and(|next| next.content.disk_address().is_some());
            if is_on_disk && read != Some(place) {
                break;
            }
            dead.send_next();
            let Some((id, message)) = self.table.cell_mut(place) else {
                continue;
            };
            let State::Dead(reason) = message.state else {
                continue;
            };
            let history = self
                .histories
                .as_ref()
                .and_then(|histories| histories.get(place))
                .cloned();
            out.push(Effect::DeadLetter {
                id,
                content: message.content.clone(),
                expiry: message.expiry,
                reason,
                delivery_count: message.delivery_count,
                acquired_count: message.delivery_count,
                kept: true,
                history: history
                    .filter(|_| self.rules.reports_history())
                    .map(Box::new),
            });
        }
        if dead.len() == 0 {
            self.dead_letters = None;
        }
    }

    /// Returns whether any dead letter failed and is waiting for a retry.
    pub fn has_failed_dead_letters(&self) -> bool {
        self.dead_letters
            .as_ref()
            .is_some_and(|dead| dead.next_due().is_some())
    }

    /// Retries all failed dead letters now. Call this when the targets may accept what they did not
    /// before.
    pub fn retry_dead_letters(&mut self, out: &mut Effects<C>) {
        if let Some(dead) = &mut self.dead_letters {
            dead.retry_due(Timestamp(u64::MAX));
        }
        self.send_dead_letters(out);
    }

    /// Like `retry_dead_letters`, for those among `ids`.
    pub fn retry_dead_letters_among(&mut self, ids: &[EntryId], out: &mut Effects<C>) {
        for id in ids {
            if let Some(place) = self.dead_letter_position(*id)
                && let Some(dead) = &mut self.dead_letters
            {
                dead.retry(place);
            }
        }
        self.send_dead_letters(out);
    }

    /// Drops all pending dead letters, because the settings ask neither for at-least-once
    /// dead-lettering nor for the default dead-letter queue.
    // rabbitmq: quorum, policy change to at-most-once
    pub(super) fn drop_dead_letters(&mut self, out: &mut Effects<C>) {
        while let Some(place) = self.dead_letters.as_ref().and_then(|dead| dead.first()) {
            self.remove_at(place, RemovalReason::DeadLetterDropped, out);
        }
        self.dead_letters = None;
    }
}

/// Returns whether the message at this position is still ready and expires at `at`, which makes its
/// expiry heap entry valid.
fn is_ready_with_expiry<C: ContentHandle>(
    table: &MessageTable<C>,
    place: TablePosition,
    at: Timestamp,
) -> bool {
    table
        .get(place)
        .is_some_and(|message| message.state.is_ready() && message.expires_at() == Some(at))
}
