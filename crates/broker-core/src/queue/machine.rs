//! The `QueueMachine` struct, and the state transitions of a single message.
//!
//! A message changes state by `unlink`, which removes it from the structure of its old state,
//! followed by one of the `mark_*` methods. This keeps the ready queue, the unacked lists and the
//! totals consistent. Only the batched paths for deliveries and acks make the same updates
//! themselves. The rules that decide on a transition are in the sibling modules.

use std::ops::Range;

use super::consumer::round_robin::RoundRobin;
use super::consumer::single_active::Candidates;
use super::consumer::slots::ConsumerSlots;
use super::counts::{Amount, Amounts};
use super::dead_letters::PendingDeadLetters;
use super::delayed::DelayQueue;
use super::delivery_history::DeliveryHistories;
use super::dispatch::no_quota;
use super::effect::{Effect, Effects};
use super::entry::EntryId;
use super::expiry_heap::ExpiryHeap;
use super::failures::Failures;
use super::handle::ContentHandle;
use super::hold_back::ALL_IDS;
use super::message::{Message, State};
use super::ready::ReadyQueue;
use super::removal::RemovalReason;
use super::rules::QueueRules;
use super::table::{MessageTable, TablePosition};
use super::unacked::UnackedSlab;
use super::work::WorkState;
use crate::dead_letter::{DeadLetterCause, DeadLetterWay, DeathReason, DeliveryHistory};
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};

/// The state of one queue: its messages, consumers and rules. See the [module
/// documentation](crate::queue).
///
/// Methods take amortised O(1) time per message unless they say otherwise. Memory use is
/// proportional to the number of live messages.
#[derive(Debug)]
pub struct QueueMachine<C: ContentHandle> {
    pub(super) rules: QueueRules,
    pub(super) table: MessageTable<C>,
    pub(super) ready: ReadyQueue,
    pub(super) unacked_slab: UnackedSlab,
    pub(super) slots: ConsumerSlots,
    pub(super) round_robin: RoundRobin,
    pub(super) delayed: Option<Box<DelayQueue>>,
    pub(super) dead_letters: Option<Box<PendingDeadLetters>>,
    /// Delivery histories. Allocated only while some live message has one.
    pub(super) histories: Option<Box<DeliveryHistories>>,
    /// Present only if messages expire at any position in the queue.
    pub(super) expiry_heap: Option<Box<ExpiryHeap>>,
    /// Present only with work queue settings or scheduled messages.
    pub(super) work: Option<Box<WorkState>>,
    /// Present only after a failed delivery in a quorum queue.
    pub(super) failures: Option<Box<Failures>>,
    pub(super) amounts: Amounts,
    /// See `entered`.
    pub(super) entered: u64,
    /// The slot of the single active consumer.
    pub(super) active: Option<u32>,
    /// The consumers that may become the single active consumer.
    pub(super) candidates: Option<Box<Candidates>>,
    /// The earliest time at which a delivery may time out. Settling does not update it, so it may
    /// be too early. [`NO_TIMEOUT`] if there is none.
    pub(super) next_timeout: Timestamp,
    pub(super) last_used: Timestamp,
    /// See `set_wall_ahead`.
    pub(super) wall_ahead_ms: i64,
    pub(super) late_settles: u32,
    /// See `set_byte_credit`. It shares a word with `late_settles`, and `u32::MAX` means no limit.
    pub(super) byte_credit: u32,
    /// Set when more messages are over the length limit than one call may drop.
    pub(super) trimming: bool,
    /// See `set_suspended`.
    pub(super) is_suspended: bool,
    /// See `set_replicated`.
    pub(super) is_replicated: bool,
    /// See `set_deliverable`.
    pub(super) deliverable: Range<EntryId>,
    /// Since when a consumer has waited for a message that is not deliverable, or [`NO_TIMEOUT`].
    pub(super) held_back_since: Timestamp,
    /// Whether the single active consumer is on a node that has not reported yet (`absent`).
    pub(super) awaits_active: bool,
    pub(super) expiry_reported: bool,
    pub(super) had_consumers: bool,
    /// The first dead letter from another queue that has arrived since the last complete dispatch,
    /// or [`NO_DEAD_LETTER`].
    pub(super) first_new_dead_letter: EntryId,
}

/// An id that no message has.
pub(super) const NO_DEAD_LETTER: EntryId = EntryId(u64::MAX);
/// A time that is never reached.
pub(super) const NO_TIMEOUT: Timestamp = Timestamp(u64::MAX);

impl<C: ContentHandle> QueueMachine<C> {
    /// Creates an empty queue.
    pub fn new(kind: QueueKind, settings: &QueueSettings, now: Timestamp) -> Self {
        let mut machine = Self {
            work: None,
            failures: None,
            rules: QueueRules::new(kind, settings),
            table: MessageTable::new(),
            ready: ReadyQueue::new(),
            unacked_slab: UnackedSlab::new(),
            slots: ConsumerSlots::default(),
            round_robin: RoundRobin::default(),
            delayed: None,
            dead_letters: None,
            histories: None,
            expiry_heap: settings.expire_anywhere.then(Box::default),
            amounts: Amounts::default(),
            entered: 0,
            active: None,
            candidates: None,
            next_timeout: NO_TIMEOUT,
            last_used: now,
            wall_ahead_ms: 0,
            late_settles: 0,
            byte_credit: u32::MAX,
            trimming: false,
            is_suspended: false,
            is_replicated: false,
            deliverable: ALL_IDS,
            held_back_since: NO_TIMEOUT,
            awaits_active: false,
            expiry_reported: false,
            had_consumers: false,
            first_new_dead_letter: NO_DEAD_LETTER,
        };
        machine.set_work_settings(now, settings);
        machine
    }

    /// Returns whether the driver must add acks to the removal history.
    #[inline]
    pub fn records_acks(&self) -> bool {
        self.rules.records_acks
    }

    /// Returns the queue's type.
    pub fn kind(&self) -> QueueKind {
        self.rules.kind
    }

    /// Returns the way of a dead letter under the queue's present settings.
    pub fn way_of(&self, cause: DeadLetterCause) -> DeadLetterWay {
        self.rules.dead_letters.way(cause)
    }

    /// Returns the number and the size of the pending dead letters that have exceeded the delivery limit.
    pub fn exhausted_dead_letters(&self) -> (u64, u64) {
        let dead = self.dead_letters.as_ref();
        dead.map_or((0, 0), |dead| {
            (dead.exhausted.messages, dead.exhausted.bytes)
        })
    }

    /// Returns when a message that arrives at `now` with this `expiration` expires. The time is
    /// fixed on arrival: later changes to the queue's TTL do not affect it.
    // rabbitmq: queues, ttl and expiry
    pub fn expiry(&self, now: Timestamp, expiration: Option<Millis>) -> Option<Timestamp> {
        self.rules.expiry(now, expiration.map(|span| now + span))
    }

    /// Returns whether these two priorities map to the same level.
    pub fn same_priority_level(&self, one: Option<u8>, other: Option<u8>) -> bool {
        self.rules.level(one) == self.rules.level(other)
    }

    /// Records that the queue was used, by a redeclaration or a `basic.get`, which postpones its
    /// expiry.
    pub fn touch(&mut self, now: Timestamp) {
        self.last_used = self.last_used.max(now);
    }

    /// Applies changed settings. Limits, timeouts and the dead-letter strategy take effect at once.
    /// Messages that are already in the queue keep their expiry times.
    pub fn reconfigure(&mut self, now: Timestamp, settings: &QueueSettings, out: &mut Effects<C>) {
        self.set_rules(now, settings);
        self.enforce_rules(now, out);
    }

    /// The first half of `reconfigure`: stores the settings without removing any message. Use it
    /// when applying decisions that were made on another node or before a restart.
    pub fn set_rules(&mut self, now: Timestamp, settings: &QueueSettings) {
        let (single_active, was_paused) = (self.rules.single_active, self.rules.is_paused);
        if let Some(dead) = &mut self.dead_letters {
            dead.has_outlived_rules |= self.rules.may_keep_dead_letters();
        }
        let max_prefetch = self.rules.max_prefetch;
        self.rules = QueueRules::new(self.rules.kind, settings);
        if let Some(dead) = &mut self.dead_letters
            && self.rules.way_of_death(DeathReason::Expired).is_kept()
        {
            dead.keep_unread();
        }
        // rabbitmq: any policy change restarts the idle time of a queue
        self.last_used = self.last_used.max(now);
        // This is a queue argument, not a policy key, and the existing consumers were added under
        // it.
        self.rules.single_active = single_active;
        if self.rules.is_paused != was_paused {
            self.sync_queue_pause();
        }
        if self.rules.max_prefetch != max_prefetch {
            self.sync_max_prefetch();
        }
        if !self.rules.isolates {
            self.forget_failures();
        }
        self.reset_timeouts();
        self.sync_expiry_heap();
        self.set_work_settings(now, settings);
    }

    /// Suspends or resumes removals by length limit and by time. Suspend while it is unknown which
    /// of the ready messages are really unacked. Call `enforce_rules` after resuming.
    #[inline]
    pub fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    /// Says that the caller waits for commits. The length limits then deliver no returned message, and
    /// an ordered group waits for the commit of each ack.
    pub fn set_replicated(&mut self) {
        self.is_replicated = true;
    }

    pub(super) fn is_on_disk(&self, place: TablePosition) -> bool {
        let message = self.table.get(place);
        message.is_some_and(|message| message.content.disk_address().is_some())
    }

    /// The second half of `reconfigure`: removes the messages that the current rules do not allow.
    pub fn enforce_rules(&mut self, now: Timestamp, out: &mut Effects<C>) {
        // Those that `decide_dead_letter` has kept wait for their repair, and others for their read.
        let is_repairing = |dead: &PendingDeadLetters| {
            (self.is_replicated || self.has_unread_dead_letters())
                && self.has_dead_letter_exchange()
                && !dead.has_outlived_rules
        };
        if !self.rules.may_keep_dead_letters()
            && !self.dead_letters.as_deref().is_some_and(is_repairing)
        {
            self.drop_dead_letters(out);
        }
        self.enforce_limits(now, out, &mut no_quota);
    }

    /// Removes at most `max` messages: ready ones first, then delayed and scheduled ones, then
    /// pending dead letters. Returns the number removed. If that is less than `max`, none are left.
    /// Dead letters that only wait for a read stay.
    /// Only the deduplication keys of unacked messages stay known.
    // rabbitmq: queue.purge
    pub fn purge(&mut self, max: u32, out: &mut Effects<C>) -> u32 {
        self.forget_remembered_keys();
        let mut purged = 0;
        while purged < max {
            let Some(place) = self.next_to_purge() else {
                break;
            };
            self.remove_at(place, RemovalReason::Purged, out);
            purged += 1;
        }
        if self.dead_letters.is_some() {
            self.send_dead_letters(out);
        }
        purged
    }

    fn next_to_purge(&self) -> Option<TablePosition> {
        if let Some(head) = self.ready.head() {
            return Some(head.position);
        }
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.first());
        delayed
            .or_else(|| self.oldest_scheduled())
            .or_else(|| self.next_dead_letter_to_purge())
    }

    // --- State transitions of one message. ---

    /// Removes a message from the structure and the totals of its current state. It stays in the
    /// table.
    pub(super) fn unlink(&mut self, place: TablePosition) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        let (state, level, bytes) = (message.state, message.level, message.bytes);
        self.amounts.for_state(state).sub(bytes);
        match state {
            State::Ready | State::Requeued | State::Returned => {
                self.unlink_ready(state, level, place);
                if let Some(failures) = &mut self.failures {
                    failures.waits.remove(place);
                }
            }
            State::Delayed => {
                if let Some(delayed) = &mut self.delayed {
                    delayed.remove(place);
                }
            }
            State::Dead(reason) => {
                if let Some(dead) = &mut self.dead_letters {
                    dead.remove(place);
                    if reason == DeathReason::DeliveryLimit {
                        dead.exhausted.sub(bytes);
                    }
                }
            }
            State::Unacked(hold) => {
                self.unlink_unacked(hold);
            }
            State::Scheduled => {}
        }
        self.on_unlinked(place, state, bytes);
    }

    fn unlink_ready(&mut self, state: State, level: u8, place: TablePosition) {
        let rank = self.rank_of(place);
        match self.ready.head() {
            Some(head) if head.position == place && rank.is_none() => {
                self.ready.take(head, 1, &self.table)
            }
            _ => {
                // The FIFO detects stale positions by their state in the table, so the message must
                // not look ready.
                if let Some(message) = self.table.get_mut(place) {
                    message.state = State::Delayed;
                }
                self.ready
                    .remove_out_of_order(state, level, (place, rank), &self.table);
            }
        }
    }

    /// Like `unlink_ready`, for a message whose state in the table has changed already.
    pub(super) fn unlink_ready_position(&mut self, state: State, level: u8, place: TablePosition) {
        let rank = self.rank_of(place);
        match self.ready.head() {
            Some(head) if head.position == place && rank.is_none() => {
                self.ready.take(head, 1, &self.table)
            }
            _ => self
                .ready
                .remove_out_of_order(state, level, (place, rank), &self.table),
        }
    }

    /// Removes an unacked delivery from its consumer slot and returns the slot, which may now be
    /// idle.
    pub(super) fn unlink_unacked(&mut self, hold: u32) -> u32 {
        let at = self.unacked_slab.get(hold).slot;
        self.unacked_slab
            .remove(&mut self.slots.get_mut(at).unacked, hold);
        at
    }

    /// Makes an unlinked message ready again.
    pub(super) fn mark_ready(&mut self, place: TablePosition) {
        let state = match self.rules.kind {
            QueueKind::Classic => State::Requeued,
            QueueKind::Quorum | QueueKind::Stream => State::Returned,
        };
        self.mark_ready_as(place, state);
    }

    /// Makes an unlinked message `Requeued` or `Returned`.
    pub(super) fn mark_ready_as(&mut self, place: TablePosition, state: State) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = state;
        self.amounts.ready.add(message.bytes);
        let (level, expires_at) = (message.level, message.expires_at());
        self.track_expiry(place, expires_at);
        let rank = self.rank_of(place);
        match state {
            State::Requeued => self.ready.requeue(level, (place, rank)),
            _ => self.ready.push_returned(place),
        }
        self.on_linked(place, state);
    }

    /// Delays an unlinked message until `due`.
    pub(super) fn mark_delayed(&mut self, place: TablePosition, due: Timestamp) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = State::Delayed;
        self.amounts.delayed.add(message.bytes);
        self.delayed.get_or_insert_default().insert(place, due);
        self.on_linked(place, State::Delayed);
    }

    /// Makes an unlinked message a pending dead letter.
    pub(super) fn mark_dead(&mut self, place: TablePosition, reason: DeathReason) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = State::Dead(reason);
        self.amounts.dead.add(message.bytes);
        let dead = self.dead_letters.get_or_insert_default();
        if reason == DeathReason::DeliveryLimit {
            dead.exhausted.add(message.bytes);
        }
        dead.push(place);
    }

    /// Unlinks a message that a rule is about to remove from the table.
    #[inline]
    pub(super) fn unlink_for_removal(&mut self, place: TablePosition) {
        if self.work.is_none() {
            return self.unlink(place);
        }
        let origin = self.durable_id(place);
        if let Some(id) = origin {
            self.keep_records(id, place);
        }
        self.unlink(place);
        self.on_removed(place, origin);
    }

    /// Removes a message from the queue and emits `Effect::Removed`.
    pub(super) fn remove_at(
        &mut self,
        place: TablePosition,
        why: RemovalReason,
        out: &mut Effects<C>,
    ) {
        if !matches!(why, RemovalReason::Acked | RemovalReason::AutoAcked) {
            self.forget_key(place);
        } else if self.has_undecided() {
            self.note_acked_value(place);
        }
        self.unlink_for_removal(place);
        take_history(&mut self.histories, place);
        if let Some((id, message)) = self.table.remove(place) {
            out.push(Effect::Removed {
                id,
                content: message.content,
                expiry: message.expiry,
                why,
            });
        }
    }

    /// Drops the message, dead-letters it at most once, or keeps it as a pending dead letter, as
    /// the rules say.
    pub(super) fn dead_letter_or_drop(
        &mut self,
        place: TablePosition,
        reason: DeathReason,
        out: &mut Effects<C>,
    ) {
        let cause = match reason {
            DeathReason::MaxLength if self.is_flooded() => DeadLetterCause::Flood,
            _ => DeadLetterCause::Died(reason),
        };
        match self.way_of(cause) {
            DeadLetterWay::Drop => self.remove_at(place, RemovalReason::of_death(reason), out),
            DeadLetterWay::PublishOnce | DeadLetterWay::PublishWithSpare => {
                self.dead_letter_in_order(place, reason, out)
            }
            DeadLetterWay::KeepWhileRoom
            | DeadLetterWay::Keep
            | DeadLetterWay::KeepUntilConfirmed => self.keep_dead_letter(place, reason, out),
        }
    }

    fn keep_dead_letter(
        &mut self,
        place: TablePosition,
        reason: DeathReason,
        out: &mut Effects<C>,
    ) {
        self.unlink(place);
        self.mark_dead(place, reason);
        if let Some((id, message)) = self.table.cell_mut(place) {
            out.push(Effect::DeadLetterPending {
                id,
                reason,
                delivery_count: message.delivery_count,
                acquired_count: message.acquired_count,
            });
        }
        self.send_dead_letters(out);
    }

    pub(super) fn dead_letter_once(
        &mut self,
        place: TablePosition,
        reason: DeathReason,
        out: &mut Effects<C>,
    ) {
        self.forget_key(place);
        self.unlink_for_removal(place);
        let history = take_history(&mut self.histories, place);
        if let Some((id, message)) = self.table.remove(place) {
            out.push(dead_letter_effect(
                &self.rules,
                id,
                message,
                reason,
                history,
            ));
        }
    }

    /// Returns whether the pending dead letters exceed a burst, and have themselves reached the length
    /// limit.
    fn is_flooded(&self) -> bool {
        let Amount { messages, bytes } = self.amounts.dead;
        (messages >= BURST.messages || bytes >= BURST.bytes)
            && (messages >= self.rules.max_length || bytes >= self.rules.max_bytes)
    }
}

/// The pending dead letters that are no flood, however low the length limit is. One batch of publishes
/// can push many times the limit out of a short queue.
const BURST: Amount = Amount {
    messages: 65_536,
    bytes: 64 << 20,
};

/// Builds the dead-letter effect for a message that is no longer in the queue.
pub(super) fn dead_letter_effect<C>(
    rules: &QueueRules,
    id: EntryId,
    message: Message<C>,
    reason: DeathReason,
    history: Option<DeliveryHistory>,
) -> Effect<C> {
    Effect::DeadLetter {
        id,
        content: message.content,
        expiry: message.expiry,
        reason,
        delivery_count: message.delivery_count,
        // rabbitmq: only the returns that count towards the delivery limit survive dead-lettering
        acquired_count: message.delivery_count,
        kept: false,
        history: history.filter(|_| rules.reports_history()).map(Box::new),
    }
}

/// Removes and returns the delivery history of a message that is leaving the queue.
#[inline]
pub(super) fn take_history(
    histories: &mut Option<Box<DeliveryHistories>>,
    place: TablePosition,
) -> Option<DeliveryHistory> {
    let known = histories.as_mut()?;
    let history = known.take(place);
    if known.is_empty() {
        *histories = None;
    }
    history
}
