//! The messages that wait for their next attempt.
//!
//! They are in the state `Delayed`, so that they block their groups, but are reported and logged as
//! ready. Their clock stops while the queue has lost its consumers. Otherwise a slow restart would
//! reunite the messages that the waits are to separate.

use crate::queue::counts::Amount;
use crate::queue::delayed::DelayQueue;
use crate::queue::table::TablePosition;
use crate::time::{Millis, Timestamp};

/// While other messages are ready, one in this many deliveries is the retry of a message that has
/// failed alone.
const SETTLES_PER_RETRY: i32 = 10;
/// The most retries that earlier settlements allow in a row.
const RETRIES_IN_A_ROW_MAX: i32 = 10;

/// Why a message waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::queue) enum BackoffKind {
    /// It would probably fail again.
    Alone,
    /// It has failed with others, from which it is to be separated. A consumer that has nothing
    /// else can have it at any time.
    Together,
}

#[derive(Debug, Default)]
pub(in crate::queue) struct Backoffs {
    /// Both by the time of `clock`.
    alone: DelayQueue,
    together: DelayQueue,
    /// Those of them that have a TTL, by its end.
    expiring: DelayQueue,
    amount: Amount,
    /// The settlements so far, less `SETTLES_PER_RETRY` for each retry that took a ready message's turn.
    spare_settlements: i32,
    stopped_at: Option<Timestamp>,
    /// For how long the clock has stood still, before `stopped_at`.
    behind: Millis,
}

impl Backoffs {
    pub(in crate::queue) fn amount(&self) -> Amount {
        self.amount
    }

    pub(in crate::queue) fn contains(&self, place: TablePosition) -> bool {
        self.alone.due_of(place).is_some() || self.together.due_of(place).is_some()
    }

    /// Returns the messages in about the order of their next attempts.
    pub(in crate::queue) fn positions(&self) -> impl Iterator<Item = TablePosition> {
        self.together.positions().chain(self.alone.positions())
    }

    pub(super) fn insert(
        &mut self,
        (place, bytes): (TablePosition, u32),
        (due, kind): (Timestamp, BackoffKind),
        expires_at: Option<Timestamp>,
    ) {
        match kind {
            BackoffKind::Alone => self.alone.insert(place, due),
            BackoffKind::Together => self.together.insert(place, due),
        }
        if let Some(at) = expires_at {
            self.expiring.insert(place, at);
        }
        self.amount.add(bytes);
    }

    /// Removes a message, if it is here.
    pub(in crate::queue) fn remove(&mut self, place: TablePosition, bytes: u32) {
        if self.alone.remove(place) || self.together.remove(place) {
            self.expiring.remove(place);
            self.amount.sub(bytes);
        }
    }

    pub(super) fn first_together(&self) -> Option<TablePosition> {
        self.together.first()
    }

    /// Returns a message whose wait or TTL has ended. `has_others` says that it would take the turn
    /// of a ready message.
    pub(super) fn take_turn(&mut self, now: Timestamp, has_others: bool) -> Option<TablePosition> {
        let clock = self.clock(now);
        let free = self.expiring.first_due(now);
        free.or_else(|| self.together.first_due(clock)).or_else(|| {
            let due = self.alone.first_due(clock)?;
            if has_others {
                if !self.may_retry() {
                    return None;
                }
                self.spare_settlements -= SETTLES_PER_RETRY;
            }
            Some(due)
        })
    }

    fn may_retry(&self) -> bool {
        self.spare_settlements >= 0
    }

    /// Counts a settlement towards the turn of a retry.
    pub(super) fn on_settlement(&mut self) {
        let most = SETTLES_PER_RETRY * RETRIES_IN_A_ROW_MAX;
        self.spare_settlements = (self.spare_settlements + 1).min(most);
    }

    /// Returns when the next wait ends. See `take_turn` for `has_others`.
    pub(super) fn next_turn(&self, has_others: bool) -> Option<Timestamp> {
        let alone = self.alone.next_due();
        let alone = alone.filter(|_| !has_others || self.may_retry());
        self.real_time(alone.into_iter().chain(self.together.next_due()).min()?)
    }

    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        self.expiring.next_due()
    }

    // --- The clock. ---

    pub(super) fn clock(&self, now: Timestamp) -> Timestamp {
        Timestamp((self.stopped_at.unwrap_or(now).0).saturating_sub(self.behind.0))
    }

    /// Returns when the clock shows this time, unless it is stopped.
    pub(super) fn real_time(&self, clock: Timestamp) -> Option<Timestamp> {
        self.stopped_at.is_none().then_some(clock + self.behind)
    }

    pub(in crate::queue) fn stop_clock(&mut self, now: Timestamp) {
        self.stopped_at.get_or_insert(now);
    }

    pub(super) fn start_clock(&mut self, now: Timestamp) {
        if let Some(at) = self.stopped_at.take() {
            self.behind = Millis(self.behind.0 + now.since(at).0);
        }
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        (self.alone.len() + self.together.len() + self.expiring.len()) * DelayQueue::ENTRY_BYTES
    }
}
