//! The admission of work with a [`DiskPass`]: that of workers, and disk-neutral work.
//!
//! It passes a disk limit, and the channels that wait for that limit. It still waits for the queue's
//! capacity, for memory and for alarms, and stays behind the earlier messages of its own channel.

use broker_core::Timestamp;
use broker_core::flow::{Claim, DiskPass, DiskStanding, Exemption, exemption};
use broker_core::metadata::QueueId;
use broker_core::queue::ChannelId;

use super::AdmissionState;
use super::parked::ParkedPublish;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

impl AdmissionState {
    /// Returns the limits of the queue that work with this claim passes now.
    #[inline]
    pub(super) fn exemption(&self, claim: Claim) -> Exemption {
        exemption(claim, || self.disk_standing())
    }

    fn disk_standing(&self) -> DiskStanding {
        DiskStanding {
            is_held: self.disk_limit().is_some(),
            is_open_to_workers: self.is_open_to_workers,
            is_beyond_allowance: self.is_beyond_disk_allowance(),
        }
    }

    /// Records the pass of a channel that is being held.
    pub(super) fn record_disk_pass(&mut self, channel: ChannelId, pass: DiskPass) {
        if pass != DiskPass::None {
            self.disk_passes.insert(channel, pass);
        }
    }

    /// Returns whether a publish that passes the disk limit must be parked for another cause.
    pub(super) fn must_park_with_disk_pass(
        &self,
        context: &QueueContext,
        channel: ChannelId,
    ) -> bool {
        self.fullness.is_overfull() || self.must_park_commit_part(context, channel)
    }

    /// Takes the messages and commits that wait only for a disk limit that they pass.
    pub(super) fn take_with_disk_pass(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
    ) -> Vec<ParkedPublish> {
        if self.disk_passes.is_empty()
            || self.disk_limit().is_none()
            || !self.accepts_commit_parts(context)
        {
            return Vec::new();
        }
        self.take_out_of_turn(context, queue, now, |state, head| {
            state.passes_disk_limit(head.disk_pass)
                && state.has_capacity_for(head.load().bytes)
                && !state.is_commit_without_capacity(head)
        })
    }

    /// Releases the channels that pass the disk limit and have nothing parked,
    /// unless the queue has another cause than a disk limit to hold them.
    pub(super) fn release_with_disk_pass(&mut self, context: &QueueContext, queue: QueueId) {
        if self.disk_passes.is_empty() {
            return;
        }
        let is_open = !self.fullness.is_overfull()
            && !self.fullness.is_reported_overfull()
            && self.accepts_commit_parts(context);
        // A channel that would pass a limit need not wait for others after the limit has ended either.
        let disk = DiskStanding {
            is_held: true,
            ..self.disk_standing()
        };
        let wait_list = &mut self.wait_list;
        self.disk_passes.retain(|id, pass| {
            let passes = exemption(Claim::Disk(*pass), || disk) == Exemption::DiskLimit;
            let is_released = is_open && passes && wait_list.parked_of(*id).next().is_none();
            if is_released && let Some(line) = wait_list.remove(*id) {
                line.channel.release_hold(&context.flow, queue);
            }
            wait_list.contains(*id)
        });
    }
}
