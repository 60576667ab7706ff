//! The time between the decision to delete a queue and the change of the metadata that does it. The
//! queue then accepts nothing that would break the condition of its deletion.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueDeleteReason;
use broker_core::{Millis, Timestamp};
use tokio::time::{Instant, sleep};

use crate::base::clock;
use crate::base::limits::METADATA_MS_MAX;
use crate::queue::context::QueueContext;
use crate::queue::dead_letter::waits::DeadLetterProgress;
use crate::queue::{Deferred, NO_DEADLINE, Queue, QueueState};

/// A standalone node applies a deletion within this time, or has failed. See `hold_deletion`.
const DELETION_TIMEOUT: Millis = Millis(METADATA_MS_MAX + 1_000);

const DEAD_LETTER_POLL: Duration = Duration::from_millis(5);
/// How long a deletion waits for dead letters that make no progress, unless they wait for the disk or
/// for a lease.
const DEAD_LETTER_STALL_MAX: Duration = Duration::from_secs(1);

impl Queue {
    fn dead_letter_progress(&self, context: &QueueContext) -> Option<DeadLetterProgress> {
        let progress = self.with_state_unloaded(|state| state.dead_letter_progress());
        progress.filter(|own| own.published < own.end && context.leads(self.driver))
    }

    /// Returns whether a deletion must call [`Self::wait_for_dead_letters`] first.
    pub(crate) fn has_unpublished_dead_letters(&self, context: &QueueContext) -> bool {
        self.dead_letter_progress(context).is_some()
    }

    /// Returns whether a deletion must publish or move dead letters first.
    pub(crate) fn has_dead_letters_to_clear(&self, context: &QueueContext) -> bool {
        self.has_unpublished_dead_letters(context) || self.leads_dead_letters(context)
    }

    /// Returns whether the `if-unused` and `if-empty` conditions are met now.
    pub(crate) fn meets_deletion_conditions(&self, unused: bool, empty: bool) -> bool {
        let counts = self.counts();
        (!unused || counts.consumers == 0) && (!empty || counts.ready + counts.delayed == 0)
    }

    /// Waits until the present dead letters are published, which needs the queue's files and metadata. A
    /// pending deletion does not time out meanwhile.
    pub(crate) async fn wait_for_dead_letters(&self, context: &QueueContext) {
        let Some(first) = self.dead_letter_progress(context) else {
            return;
        };
        let (mut published, mut progress_at) = (first.published, Instant::now());
        while published < first.end && progress_at.elapsed() < DEAD_LETTER_STALL_MAX {
            Box::pin(sleep(DEAD_LETTER_POLL)).await;
            self.extend_deletion();
            let Some(next) = self.dead_letter_progress(context) else {
                return;
            };
            if next.is_waiting || next.published > published {
                (published, progress_at) = (next.published, Instant::now());
            }
        }
    }

    /// Restarts the timeout of a pending deletion. Returns whether there is one.
    pub(crate) fn extend_deletion(&self) -> bool {
        let extended = self.with_state_unloaded(|state| {
            let now = clock::now();
            let is_pending = state.is_deleting(now);
            if is_pending {
                state.mark_deleting(now);
            }
            is_pending
        });
        extended == Some(true)
    }

    /// Starts a deletion if the `if-unused` and `if-empty` conditions are met. The queue then
    /// accepts no new consumers. Returns the ready messages and the consumers. For `if-empty`, the
    /// scheduled and delayed messages count too.
    pub(crate) fn begin_deletion_if(&self, unused: bool, empty: bool) -> (u64, u64) {
        let Some(mut state) = self.lock() else {
            return self.declare_ok_counts();
        };
        let counts = state.machine.counts();
        let messages = counts.ready + if empty { counts.delayed } else { 0 };
        if (!unused || counts.consumers == 0) && (!empty || messages == 0) {
            state.mark_deleting(clock::now());
            state.is_deleting_if_empty |= empty;
        }
        (messages, counts.consumers)
    }

    /// Makes a pending deletion last until it is cancelled, because a cluster may apply it at any time.
    /// Returns whether there is one.
    pub(crate) fn hold_deletion(&self) -> bool {
        let held = self.with_state(|state| {
            let is_pending = state.is_deleting(clock::now());
            if is_pending {
                state.deleting_until = NO_DEADLINE;
            }
            is_pending
        });
        held == Some(true)
    }

    /// Cancels a pending deletion, so that the queue accepts consumers again.
    pub(crate) fn cancel_deletion(&self) {
        self.with_state(|state| {
            state.deleting_until = Timestamp::default();
            state.is_deleting_if_empty = false;
        });
    }

    /// Decides again whether the queue is unused, after a deletion for this reason did not take place.
    pub(crate) fn check_unused_again(
        self: &Arc<Self>,
        context: &QueueContext,
        why: QueueDeleteReason,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, _, _| {
            machine.forget_expiry_report()
        });
        if why == QueueDeleteReason::AutoDeleted {
            self.with_state(|state| self.auto_delete_if_unused(state, deferred));
        }
    }

    /// Returns whether the queue has an expiry time.
    pub(crate) fn can_expire(&self) -> bool {
        self.with_state_unloaded(|state| state.machine.can_expire()) == Some(true)
    }

    /// Starts the deletion of an auto-delete queue that has no consumer left.
    pub(in crate::queue) fn auto_delete_if_unused(
        &self,
        state: &mut QueueState,
        deferred: &mut Deferred,
    ) {
        if self.auto_delete && !state.deleted && state.machine.counts().consumers == 0 {
            state.mark_deleting(clock::now());
            deferred.delete_reason = Some(QueueDeleteReason::AutoDeleted);
        }
    }
}

impl QueueState {
    /// Returns whether the queue is deleted, or about to be, with the `if-empty` condition.
    pub(crate) fn is_deleting_if_empty(&self) -> bool {
        self.is_deleting_if_empty
    }

    pub(crate) fn mark_deleting_if_empty(&mut self) {
        self.is_deleting_if_empty = true;
    }

    /// Returns whether the queue is deleted or about to be.
    pub(crate) fn is_deleting(&self, now: Timestamp) -> bool {
        self.deleted || now < self.deleting_until
    }

    /// Records that the queue's deletion has been decided.
    pub(in crate::queue) fn mark_deleting(&mut self, now: Timestamp) {
        self.deleting_until = self.deleting_until.max(now + DELETION_TIMEOUT);
    }
}
