//! The admission of transactions.
//!
//! A commit is admitted as a whole ([`AdmissionControl::holds_commit`]). From then on its messages,
//! the *parts*, wait only for memory and for alarms, and are never refused.

use broker_core::Timestamp;
use broker_core::flow::{AdmissionRequest, DiskPass, can_admit_commit};
use broker_core::queue::ChannelId;

use super::parked::{ParkedContent, ParkedPublish};
use super::readers::Readers;
use super::{AdmissionControl, AdmissionState, BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, Load};
use crate::base::clock;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

impl AdmissionState {
    /// Returns whether the queue has capacity for all of a commit's messages.
    fn has_capacity_for_commit(&self, load: Load, is_read: bool) -> bool {
        let (bytes, messages) = self.size();
        let size = AdmissionRequest {
            bytes,
            messages,
            next_bytes: load.bytes,
        };
        can_admit_commit(self.fullness.limits(), size, load.messages, is_read)
    }

    /// Returns whether this is a waiting commit for which the queue has no capacity yet.
    pub(super) fn is_commit_without_capacity(&self, parked: &ParkedPublish) -> bool {
        let ParkedContent::Commit(turn) = &parked.content else {
            return false;
        };
        let is_read = self
            .readers
            .is_some_and(|now| now.are_active_since(turn.readers));
        !self.has_capacity_for_commit(turn.load, is_read)
    }

    /// Returns whether the parts of admitted commits may enter the queue.
    pub(super) fn accepts_commit_parts(&self, context: &QueueContext) -> bool {
        !self.lacks_memory() && !context.flow.alarms.any()
    }

    /// Returns whether a part must be parked. It must not overtake the earlier messages of its
    /// channel, which may be parked or in the batch that is being released.
    pub(super) fn must_park_commit_part(&self, context: &QueueContext, channel: ChannelId) -> bool {
        !self.accepts_commit_parts(context)
            || self.releasing
            || self.wait_list.parked_of(channel).next().is_some()
    }

    /// Takes the parked parts that fit in memory, out of turn and regardless of the capacity and
    /// the disk limits.
    pub(super) fn take_commit_parts(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
    ) -> Vec<ParkedPublish> {
        self.may_have_commit_parts &= self.wait_list.any_parked();
        if !self.may_have_commit_parts || !self.accepts_commit_parts(context) {
            return Vec::new();
        }
        self.take_out_of_turn(context, queue, now, |_, head| head.is_commit_part())
    }

    /// Admits one batch of the parked messages that are first in their channels, are eligible and
    /// fit in memory.
    pub(super) fn take_out_of_turn(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
        is_eligible: impl Fn(&Self, &ParkedPublish) -> bool,
    ) -> Vec<ParkedPublish> {
        let mut wait_list = std::mem::take(&mut self.wait_list);
        let mut batch = Load::default();
        let taken = wait_list.take_heads(|head| {
            let load = head.load();
            let is_taken = is_eligible(self, head)
                && batch.messages < BATCH_MESSAGES_MAX as u64
                && batch.bytes < BATCH_BYTES_MAX
                && self.has_memory(context, queue, load);
            if is_taken {
                batch.add(load);
                self.add_in_flight(now, load);
                self.charge_disk(load, head.is_persistent());
            }
            is_taken
        });
        self.wait_list = wait_list;
        taken
    }
}

impl AdmissionControl {
    /// Returns whether a commit with this load must wait for the queue. One that has had its turn
    /// does not wait for capacity again, or it could alternate between two busy queues forever.
    pub(crate) fn holds_commit(
        &self,
        context: &QueueContext,
        queue: &Queue,
        load: Load,
        has_had_turn: bool,
        disk_pass: DiskPass,
    ) -> bool {
        if self.is_unrestricted() && !context.flow.alarms.any() {
            return false;
        }
        let state = self.state();
        // A commit that needs a reader is parked first. Its release then looks for one.
        let lacks_capacity = !state.has_capacity_for_commit(load, false);
        let must_wait = if state.passes_disk_limit(disk_pass) {
            let is_full = state.fullness.is_overfull() || lacks_capacity;
            !state.accepts_commit_parts(context) || (is_full && !has_had_turn)
        } else if has_had_turn {
            !state.has_resources(context)
        } else {
            state.must_park(context, queue, clock::now()) || lacks_capacity
        };
        must_wait && !state.closed
    }

    /// Updates the queue's readers if a commit may be waiting. `current` is called without the
    /// lock, because it may lock the queue.
    pub(crate) fn update_readers(&self, current: impl FnOnce() -> Readers) {
        let mut state = self.state();
        if !state.wait_list.any_parked() {
            state.readers = None;
        }
        let is_needed = state.readers.is_some();
        drop(state);
        if is_needed {
            let readers = current();
            self.state().readers = Some(readers);
        }
    }

    /// Counts nothing as in flight any more. Messages that come with a snapshot never arrive by themselves.
    pub(crate) fn forget_in_flight(&self) {
        if let Some(state) = self.state.lock().as_mut() {
            let all = state.estimate.in_flight();
            state.estimate.remove_in_flight(all);
        }
    }

    /// Releases the capacity that was reserved when a commit's turn was granted.
    pub(crate) fn release_reservation(&self, context: &QueueContext, queue: &Queue, load: Load) {
        let mut state = self.state();
        state.estimate.remove_in_flight(load);
        self.update_fullness(context, queue, clock::now(), &mut state);
    }
}
