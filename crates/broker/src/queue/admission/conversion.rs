//! Admission control at the switch of a conversion.
//!
//! A *gated* queue parks publishes and releases none. The copy is gated from the seal on, so that nothing
//! overtakes the parked messages of the source, which it takes over at the switch. The home gates the source
//! too, so that acks wait behind its publishes without confirms, and a stop keeps those.

use std::sync::Arc;

use super::AdmissionControl;
use super::parked::{ParkedContent, ParkedPublish};
use crate::queue::Queue;
use crate::queue::context::QueueContext;

impl AdmissionControl {
    /// Gates the queue or ends that. The caller then releases the parked messages that fit.
    pub(crate) fn set_gated(&self, is_gated: bool) {
        let mut state = self.state();
        state.is_gated = is_gated;
        self.set_flags(&state);
    }

    pub(crate) fn is_gated(&self) -> bool {
        self.with_state(|state| state.is_gated)
    }

    /// Returns whether a thread is staging parked messages.
    pub(crate) fn is_releasing(&self) -> bool {
        self.with_state(|state| state.releasing)
    }

    /// Returns whether a converted queue decides about the publishes for this one.
    pub(crate) fn is_replaced(&self) -> bool {
        let state = self.state.lock();
        state.as_ref().is_some_and(|it| it.is_gated && it.closed)
    }

    /// Like [`AdmissionControl::close`], for a source that is replaced. It stays gated, so that a publish on
    /// an old route does not skip admission control.
    pub(crate) fn hand_over(
        &self,
        context: &QueueContext,
        queue: &Queue,
    ) -> Vec<Vec<ParkedPublish>> {
        self.set_gated(true);
        // Another thread may be staging a batch, which the rest must not overtake. It waits for nothing.
        while self.with_state(|state| state.releasing) {
            std::thread::yield_now();
        }
        self.close(context, queue)
    }

    /// Parks the messages that one channel had parked for the source, ahead of those that it has parked here.
    /// Returns a commit that waits for admission, which must ask again.
    pub(crate) fn take_over(
        &self,
        context: &QueueContext,
        queue: &Arc<Queue>,
        line: Vec<ParkedPublish>,
    ) -> Vec<ParkedPublish> {
        let (mut state, mut commits, mut position) = (self.state(), Vec::new(), 0);
        for parked in line {
            let ParkedContent::Message { message, .. } = &parked.content else {
                commits.push(parked);
                continue;
            };
            let channel = message.channel.clone();
            if position == 0 {
                self.hold(context, queue, &mut state, &channel);
            }
            state.may_have_commit_parts |= parked.is_commit_part();
            state.record_disk_pass(channel.id, parked.disk_pass);
            state.insert(&channel, position, parked);
            position += 1;
        }
        context.flow.watch(queue.id);
        self.set_flags(&state);
        commits
    }
}
