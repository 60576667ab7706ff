//! The `QueueMachine` struct, and the state transitions of a single message.
//!
//! A message changes state by `unlink`, which removes it from the structure of its old state,
//! followed by one of the `mark_*` methods. This keeps the ready queue, the unacked lists and the
//! totals consistent. Only the batched paths for deliveries and acks make the same updates
//! themselves. The rules that decide on a transition are in the sibling modules.

use super::consumer_slots::Leases;
use super::counts::Amounts;
use super::dead_letters::DeadLetters;
use super::delayed::Delayed;
use super::delivery_history::Pasts;
use super::dispatch::anyone;
use super::effect::{Effect, Effects, Gone};
use super::entry::EntryId;
use super::expiry_heap::Expiring;
use super::handle::Handle;
use super::message::{Message, State};
use super::ready::Ready;
use super::round_robin::Rotation;
use super::rules::{OnDeath, Rules};
use super::single_active::Candidates;
use super::table::{Place, Table};
use super::unacked::Holds;
use crate::dead_letter::{DeathReason, Past};
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};

/// The state of one queue: its messages, consumers and rules. See the [module
/// documentation](crate::queue).
///
/// Methods take amortised O(1) time per message unless they say otherwise. Memory use is
/// proportional to the number of live messages.
#[derive(Debug)]
pub struct QueueMachine<C: Handle> {
    pub(super) rules: Rules,
    pub(super) table: Table<C>,
    pub(super) ready: Ready,
    pub(super) holds: Holds,
    pub(super) leases: Leases,
    pub(super) rotation: Rotation,
    pub(super) delayed: Option<Box<Delayed>>,
    pub(super) dead: Option<Box<DeadLetters>>,
    /// Delivery histories. Allocated only while some live message has one.
    pub(super) pasts: Option<Box<Pasts>>,
    /// Present only if messages expire at any position in the queue.
    pub(super) expiring: Option<Box<Expiring>>,
    pub(super) amounts: Amounts,
    /// The slot of the single active consumer.
    pub(super) active: Option<u32>,
    /// The consumers that may become the single active consumer.
    pub(super) candidates: Option<Box<Candidates>>,
    /// The earliest time at which a delivery may time out. Settling does not update it, so it may
    /// be too early.
    pub(super) late_from: Option<Timestamp>,
    pub(super) last_used: Timestamp,
    pub(super) late_settles: u64,
    /// See `set_byte_credit`.
    pub(super) byte_credit: u64,
    /// Set when more messages are over the length limit than one call may drop.
    pub(super) trimming: bool,
    /// See `set_suspended`.
    pub(super) is_suspended: bool,
    pub(super) expiry_told: bool,
    pub(super) had_consumers: bool,
    /// The first dead letter from another queue that has arrived since the last complete dispatch,
    /// or [`NO_DEAD_LETTER`].
    pub(super) letters_from: EntryId,
}

/// An id that no message has.
pub(super) const NO_LETTER: EntryId = EntryId(u64::MAX);

impl<C: Handle> QueueMachine<C> {
    /// Creates an empty queue.
    pub fn new(kind: QueueKind, settings: &QueueSettings, now: Timestamp) -> Self {
        Self {
            rules: Rules::new(kind, settings),
            table: Table::new(),
            ready: Ready::new(),
            holds: Holds::new(),
            leases: Leases::default(),
            rotation: Rotation::default(),
            delayed: None,
            dead: None,
            pasts: None,
            expiring: settings.expire_anywhere.then(Box::default),
            amounts: Amounts::default(),
            active: None,
            candidates: None,
            late_from: None,
            last_used: now,
            late_settles: 0,
            byte_credit: super::consumer_slots::NO_LIMIT,
            trimming: false,
            is_suspended: false,
            expiry_told: false,
            had_consumers: false,
            letters_from: NO_LETTER,
        }
    }

    /// Returns the queue's type.
    pub fn kind(&self) -> QueueKind {
        self.rules.kind
    }

    /// Returns when a message that arrives at `now` with this `expiration` expires. The time is
    /// fixed on arrival: later changes to the queue's TTL do not affect it.
    // rabbitmq: queues, ttl and expiry
    pub fn expiry(&self, now: Timestamp, expiration: Option<Millis>) -> Option<Timestamp> {
        self.rules.expiry(now, expiration.map(|span| now + span))
    }

    /// Returns whether these two priorities map to the same level.
    pub fn rank_alike(&self, one: Option<u8>, other: Option<u8>) -> bool {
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
        let single_active = self.rules.single_active;
        self.rules = Rules::new(self.rules.kind, settings);
        // rabbitmq: any policy change restarts the idle time of a queue
        self.last_used = self.last_used.max(now);
        // This is a queue argument, not a policy key, and the existing consumers were added under
        // it.
        self.rules.single_active = single_active;
        self.reset_timeouts();
        self.reset_expiring();
    }

    /// Suspends or resumes removals by length limit and by time. Suspend while it is unknown which
    /// of the ready messages are really unacked. Call `enforce_rules` after resuming.
    #[inline]
    pub fn suspend(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    /// The second half of `reconfigure`: removes the messages that the current rules do not allow.
    pub fn enforce_rules(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.rules.on_death != OnDeath::KeepUntilConfirmed {
            self.drop_dead_letters(out);
        }
        self.enforce_limits(now, out, &mut anyone);
    }

    /// Removes at most `max` messages: ready ones first, then delayed ones, then pending dead
    /// letters. Returns the number removed. If that is less than `max`, none are left.
    // rabbitmq: queue.purge
    pub fn purge(&mut self, max: u32, out: &mut Effects<C>) -> u32 {
        let mut purged = 0;
        while purged < max {
            let Some(place) = self.next_to_purge() else {
                break;
            };
            self.forget_place(place, Gone::Purged, out);
            purged += 1;
        }
        if self.dead.is_some() {
            self.send_dead_letters(out);
        }
        purged
    }

    fn next_to_purge(&self) -> Option<Place> {
        if let Some(head) = self.ready.head() {
            return Some(head.place);
        }
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.first());
        delayed.or_else(|| self.dead.as_ref().and_then(|dead| dead.first()))
    }

    // --- State transitions of one message. ---

    /// Removes a message from the structure and the totals of its current state. It stays in the
    /// table.
    pub(super) fn take_out(&mut self, place: Place) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        let (state, level, bytes) = (message.state, message.level, message.bytes);
        self.amounts.of(state).sub(bytes);
        match state {
            State::Ready | State::Requeued | State::Returned => {
                self.take_ready(state, level, place);
            }
            State::Delayed => {
                if let Some(delayed) = &mut self.delayed {
                    delayed.remove(place);
                }
            }
            State::Dead(_) => {
                if let Some(dead) = &mut self.dead {
                    dead.remove(place);
                }
            }
            State::Held(hold) => {
                self.release(hold);
            }
        }
    }

    fn take_ready(&mut self, state: State, level: u8, place: Place) {
        match self.ready.head() {
            Some(head) if head.place == place => self.ready.take(head, 1, &self.table),
            _ => {
                // The FIFO detects stale positions by their state in the table, so the message must
                // not look ready.
                if let Some(message) = self.table.get_mut(place) {
                    message.state = State::Delayed;
                }
                self.ready.leave(state, level, place, &self.table);
            }
        }
    }

    /// Removes an unacked delivery from its consumer slot and returns the slot, which may now be
    /// idle.
    pub(super) fn release(&mut self, hold: u32) -> u32 {
        let at = self.holds.get(hold).lease;
        self.holds.remove(&mut self.leases.get_mut(at).holds, hold);
        at
    }

    /// Makes an unlinked message ready again.
    pub(super) fn place_ready(&mut self, place: Place) {
        let state = match self.rules.kind {
            QueueKind::Classic => State::Requeued,
            QueueKind::Quorum => State::Returned,
        };
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = state;
        self.amounts.ready.add(message.bytes);
        let (level, expires_at) = (message.level, message.expires_at());
        self.watch_expiry(place, expires_at);
        match state {
            State::Requeued => self.ready.requeue(level, place),
            _ => self.ready.give_back(place),
        }
    }

    /// Delays an unlinked message until `due`.
    pub(super) fn place_delayed(&mut self, place: Place, due: Timestamp) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = State::Delayed;
        self.amounts.delayed.add(message.bytes);
        self.delayed.get_or_insert_default().insert(place, due);
    }

    /// Makes an unlinked message a pending dead letter.
    pub(super) fn place_dead(&mut self, place: Place, reason: DeathReason) {
        let Some(message) = self.table.get_mut(place) else {
            return;
        };
        message.state = State::Dead(reason);
        self.amounts.dead.add(message.bytes);
        self.dead.get_or_insert_default().push(place);
    }

    /// Removes a message from the queue and emits `Effect::Removed`.
    pub(super) fn forget_place(&mut self, place: Place, why: Gone, out: &mut Effects<C>) {
        self.take_out(place);
        forget_past(&mut self.pasts, place);
        if let Some((id, message)) = self.table.remove(place) {
            out.push(Effect::Forget {
                id,
                content: message.content,
                why,
            });
        }
    }

    /// Drops the message, dead-letters it at most once, or keeps it as a pending dead letter, as
    /// the rules say.
    pub(super) fn die(&mut self, place: Place, reason: DeathReason, out: &mut Effects<C>) {
        match self.rules.on_death {
            OnDeath::Drop => self.forget_place(place, gone_by(reason), out),
            OnDeath::KeepUntilConfirmed if !self.too_many_dead(reason) => {
                self.take_out(place);
                self.place_dead(place, reason);
                if let Some((id, message)) = self.table.cell_mut(place) {
                    out.push(Effect::KeptDead {
                        id,
                        reason,
                        delivery_count: message.delivery_count,
                        acquired_count: message.acquired_count,
                    });
                }
                self.send_dead_letters(out);
            }
            OnDeath::PublishOnce | OnDeath::KeepUntilConfirmed => {
                self.take_out(place);
                let past = forget_past(&mut self.pasts, place);
                if let Some((id, message)) = self.table.remove(place) {
                    out.push(dead_letter(&self.rules, id, message, reason, past));
                }
            }
        }
    }

    /// Returns whether pending dead letters have themselves reached the length limit. Further
    /// messages dropped by the limit are then dead-lettered at most once, so that memory stays
    /// bounded while a target is unavailable.
    fn too_many_dead(&self, reason: DeathReason) -> bool {
        reason == DeathReason::MaxLength
            && (self.amounts.dead.messages >= self.rules.max_length
                || self.amounts.dead.bytes >= self.rules.max_bytes)
    }
}

fn gone_by(reason: DeathReason) -> Gone {
    match reason {
        DeathReason::Rejected => Gone::Discarded,
        DeathReason::Expired => Gone::Expired,
        DeathReason::MaxLength => Gone::MaxLength,
        DeathReason::DeliveryLimit => Gone::DeliveryLimit,
    }
}

/// Builds the dead-letter effect for a message that is no longer in the queue.
pub(super) fn dead_letter<C>(
    rules: &Rules,
    id: EntryId,
    message: Message<C>,
    reason: DeathReason,
    past: Option<Past>,
) -> Effect<C> {
    Effect::DeadLetter {
        id,
        content: message.content,
        reason,
        delivery_count: message.delivery_count,
        // rabbitmq: only the returns that count towards the delivery limit survive dead-lettering
        acquired_count: message.delivery_count,
        kept: false,
        past: past.filter(|_| rules.letters_tell()).map(Box::new),
    }
}

/// Removes and returns the delivery history of a message that is leaving the queue.
#[inline]
pub(super) fn forget_past(pasts: &mut Option<Box<Pasts>>, place: Place) -> Option<Past> {
    let known = pasts.as_mut()?;
    let past = known.take(place);
    if known.is_empty() {
        *pasts = None;
    }
    past
}
