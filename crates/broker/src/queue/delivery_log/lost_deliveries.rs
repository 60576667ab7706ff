//! Counts a delivery that is lost in a crash towards the delivery limit.
//!
//! A queue with a delivery limit logs some deliveries as [`RequeueState::Unacked`]. The message's
//! removal or requeue replaces that record. After a restart, or after the resync of a new leader, a
//! message that has such a record and that no channel holds is requeued as if its connection had
//! been lost. Messages without one are not counted, even if they are flagged `redelivered`.
//!
//! A replicated queue has these records even without a limit, because its next leader keeps such
//! messages for the clients of a silent node (`replication::failover::silent_nodes`).
//!
//! An ordinary delivery waits for no record, and has none if it is settled promptly:
//!
//! - A delivery that is still unacked after [`RECORD_AFTER`] is recorded by the periodic check.
//! - A message that crashes the node leaves no time for that. So after a crash or a change of
//!   leader, the first redeliveries are recorded *ahead*, and wait for the commit
//!   (`records`). Each such commit also carries the acks so far, so the message gets
//!   nearer to the head with every crash, until it is among those redeliveries.
//! - If a client has to wait for a delivery intent anyway, its first deliveries are recorded
//!   ahead with it.
//!
//! Only as many messages are recorded ahead as the consumers have credit for. If one is not
//! delivered after all, its record is withdrawn by the periodic check, or when the node steps down
//! or stops.
//!
//! A leadership transfer counts nothing, because no node has crashed. A record without a channel
//! then stands for a delivery that was not sent or did not arrive, or whose settlement the previous
//! leader is still forwarding.

use std::collections::VecDeque;

use broker_core::queue::{EntryId, EntryState};
use broker_core::{Millis, Timestamp};

use crate::base::limits::{DISPATCH_SLICE, DISPATCH_SLICE_BYTES};
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueState};

/// How long a delivery is unacked before it is recorded.
const RECORD_AFTER: Millis = Millis(100);
/// How long a record is unused before it is withdrawn. Its client may be on another node, and both
/// nodes may be busy.
const WITHDRAW_AFTER: Millis = Millis(1_000);
/// The most deliveries that one check records, so that a queue with very many unacked messages is
/// not slowed down. The others wait for the next check.
const RECORDS_PER_CHECK_MAX: usize = 2_048;
/// How many commits redeliveries wait for after a crash or a change of leader.
const COMMITS_AHEAD_MAX: u32 = 64;

/// Which deliveries of a queue have to be recorded or counted.
#[derive(Default)]
pub(super) struct UnackedRecords {
    /// Whether the records from before the crash or the change of leader are yet to be counted.
    has_uncounted: bool,
    commits_ahead_left: u32,
    /// The messages that were recorded ahead and may not have been delivered yet.
    ahead: Vec<EntryId>,
    /// When the last of them was staged or committed.
    ahead_at: Timestamp,
    /// The deliveries that are due for a record, oldest first. None is skipped, because a recorded
    /// message is restored ahead of those without a record. Bounded by the deliveries since the
    /// oldest one that is unacked and has no record.
    due: VecDeque<EntryId>,
    /// The deliveries from before this time have been added to `due`.
    checked_until: Timestamp,
    /// No delivery is newer than this.
    last_turn: Timestamp,
}

impl UnackedRecords {
    /// Returns whether the queue is recovering from a crash or a change of leader.
    pub(super) fn is_recovering(&self) -> bool {
        self.has_uncounted || self.commits_ahead_left > 0
    }

    pub(super) fn has_uncounted(&self) -> bool {
        self.has_uncounted
    }

    pub(super) fn stop_recording_ahead(&mut self) {
        self.commits_ahead_left = 0;
    }

    pub(super) fn on_committed_ahead(&mut self, now: Timestamp) {
        self.ahead_at = now;
    }

    /// Notes a turn in which messages may have been delivered. `is_first` says that the queue was
    /// not being checked.
    pub(super) fn on_turn(&mut self, now: Timestamp, is_first: bool) {
        self.last_turn = now;
        if is_first {
            // Another thread may deliver with a time that it read before this one got the lock.
            self.checked_until = too_recent_from(now);
        }
    }
}

/// Returns the time from which deliveries are too recent to be recorded.
fn too_recent_from(now: Timestamp) -> Timestamp {
    Timestamp(now.0.saturating_sub(RECORD_AFTER.0))
}

fn is_unacked(record: &DeliveryState) -> bool {
    record.requeue_state == RequeueState::Unacked
}

impl QueueState {
    fn unacked_records(&mut self) -> &mut UnackedRecords {
        &mut self.delivery_log.records_or_default().unacked
    }

    fn is_recorded_as_unacked(&self, id: EntryId) -> bool {
        let record = self.checkpoint.delivery_state_of(id.0);
        record.as_ref().is_some_and(is_unacked)
    }

    /// Returns whether the message is recorded as unacked although it is ready.
    fn has_unused_record(&self, id: EntryId) -> bool {
        let entry = self.machine.entry(id);
        let is_ready = entry.is_some_and(|entry| entry.state == EntryState::Ready);
        is_ready && self.is_recorded_as_unacked(id)
    }

    /// Starts the recovery if deliveries may have been lost. Call once when this node begins to run
    /// the queue, after the messages that may have been delivered are marked.
    pub(in crate::queue) fn start_recovery(&mut self, has_marked: bool) {
        if !self.machine.has_delivery_limit() {
            self.forget_unused_records();
            return;
        }
        if has_marked
            || self
                .checkpoint
                .delivery_states()
                .any(|(_, record)| is_unacked(&record))
        {
            let records = self.unacked_records();
            records.has_uncounted = true;
            records.commits_ahead_left = COMMITS_AHEAD_MAX;
        }
    }

    /// Has the records of a queue without a delivery limit withdrawn, unless channels claim them.
    fn forget_unused_records(&mut self) {
        let recorded = self.recorded_deliveries();
        if !recorded.is_empty() {
            let ids = recorded.into_iter().map(|(id, _)| id);
            self.unacked_records().ahead.extend(ids);
        }
    }

    /// Returns the messages that are recorded as unacked, with their acquired counts at the delivery.
    pub(in crate::queue) fn recorded_deliveries(&self) -> Vec<(EntryId, u32)> {
        let records = self.checkpoint.delivery_states();
        let unacked = records.filter(|(_, record)| is_unacked(record));
        Vec::from_iter(unacked.map(|(id, record)| (id, record.acquired_count)))
    }

    /// Returns true once if the records from before the recovery have to be dealt with.
    pub(super) fn take_uncounted(&mut self) -> bool {
        std::mem::take(&mut self.unacked_records().has_uncounted)
    }

    /// Requeues the messages whose deliveries were lost.
    pub(super) fn count_lost_deliveries(&mut self, now: Timestamp) {
        for (id, acquired_count) in self.recorded_deliveries() {
            let effects = self.scratch.effects();
            self.machine.requeue_lost(now, id, acquired_count, effects);
        }
    }

    /// Returns whether the next message must be recorded before it is delivered, and if so, counts
    /// that commit. The first message that is not a redelivery ends the recovery.
    pub(super) fn take_commit_ahead(&mut self) -> bool {
        if self.unacked_records().commits_ahead_left == 0 {
            return false;
        }
        let next = self.machine.next_ready();
        let Some(next) = next.filter(|next| !self.is_recorded_as_unacked(*next)) else {
            return false;
        };
        let next = self.machine.entry(next);
        let is_redelivery = next.is_some_and(|next| next.acquired_count > 0);
        let records = self.unacked_records();
        records.commits_ahead_left = if is_redelivery {
            records.commits_ahead_left - 1
        } else {
            0
        };
        is_redelivery
    }
}

impl Queue {
    /// Returns whether the queue has deliveries that may need a record.
    #[inline]
    pub(super) fn tracks_unacked(&self, state: &QueueState) -> bool {
        state.machine.has_unacked()
            && (state.machine.has_delivery_limit() || self.driver.is_replicated())
    }

    /// Logs a message's state with its current counts.
    pub(super) fn record_state(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        id: EntryId,
        requeue_state: RequeueState,
    ) -> Option<DeliveryState> {
        let entry = state.machine.entry(id);
        let counts = entry.map(|entry| (entry.delivery_count, entry.acquired_count))?;
        self.record_requeue(context, state, id, counts, requeue_state)
    }

    /// Records the next `count` messages as unacked, or one dispatch slice if that is less, and
    /// holds them back until that is committed.
    pub(super) fn record_ahead(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        count: u64,
    ) {
        if !state.machine.has_delivery_limit() || !context.may_log_ahead(self.driver) {
            return;
        }
        let (mut ids, mut bytes) = (Vec::new(), 0);
        for (id, len) in state.machine.upcoming(count.min(DISPATCH_SLICE as u64)) {
            ids.push(id);
            bytes += len as usize;
            if bytes >= DISPATCH_SLICE_BYTES {
                break;
            }
        }
        ids.retain(|id| !state.is_recorded_as_unacked(*id));
        for id in ids {
            if let Some(record) = self.record_state(context, state, id, RequeueState::Unacked) {
                state.await_record(id, record);
                let records = state.unacked_records();
                records.ahead.push(id);
                records.ahead_at = now;
            }
        }
    }

    /// Records the deliveries that have been unacked for a while, and withdraws unused records.
    /// Returns whether another check is needed.
    pub(super) fn check_unacked(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) -> bool {
        let until = too_recent_from(now);
        let from = std::mem::replace(&mut state.unacked_records().checked_until, until);
        let tracks_unacked = self.tracks_unacked(state);
        if tracks_unacked {
            let ids = state.machine.delivered_between(from, until, now);
            state.unacked_records().due.extend(ids);
            self.record_due(context, state);
        } else {
            state.unacked_records().due.clear();
        }
        let is_old = now.since(state.unacked_records().ahead_at) > WITHDRAW_AFTER;
        self.withdraw_unused(context, state, |state, id| {
            is_old && !state.awaits_record(id)
        });
        let records = state.unacked_records();
        !records.ahead.is_empty()
            || !records.due.is_empty()
            || tracks_unacked && records.last_turn >= until
    }

    /// Records the oldest deliveries that are due and still unacked.
    fn record_due(&self, context: &QueueContext, state: &mut QueueState) {
        let mut recorded = 0;
        while recorded < RECORDS_PER_CHECK_MAX
            && let Some(id) = state.unacked_records().due.pop_front()
        {
            let entry = state.machine.entry(id);
            let is_held =
                entry.is_some_and(|entry| matches!(entry.state, EntryState::Unacked { .. }));
            if is_held && !state.is_recorded_as_unacked(id) {
                self.record_state(context, state, id, RequeueState::Unacked);
                recorded += 1;
            }
        }
    }

    /// Ends the recovery without counting anything, and withdraws the records of the messages that
    /// no channel holds.
    pub(super) fn cancel_recovery(&self, context: &QueueContext, state: &mut QueueState) {
        state.unacked_records().stop_recording_ahead();
        for (id, _) in state.recorded_deliveries() {
            if state.has_unused_record(id) {
                self.record_state(context, state, id, RequeueState::Ready);
            }
        }
    }

    /// Withdraws the records of the messages that were recorded ahead, have not been delivered, and
    /// that `which` selects.
    pub(in crate::queue) fn withdraw_unused(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        which: impl Fn(&QueueState, EntryId) -> bool,
    ) {
        if state.delivery_log.records().is_none() {
            return;
        }
        for id in std::mem::take(&mut state.unacked_records().ahead) {
            if !state.has_unused_record(id) {
                continue;
            }
            if which(state, id) {
                self.record_state(context, state, id, RequeueState::Ready);
            } else {
                state.unacked_records().ahead.push(id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
