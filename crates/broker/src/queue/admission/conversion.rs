//! Admission control at the switch of a conversion.
//!
//! A *gated* queue parks publishes and releases none. The copy is gated from the seal on, so that nothing
//! overtakes the parked messages of the source, which it takes over at the switch. The home gates the source
//! too, so that acks wait behind its publishes without confirms, and a stop keeps those.

use std::sync::Arc;

use super::parked::{ParkedContent, ParkedPublish};
use super::{AdmissionControl, AdmissionState};
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// What a conversion does to the publishes for a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// Nothing.
    Open,
    /// They pass, but do not skip admission control. So none waits in its channel's batch for the end of the
    /// turn, where the seal would hold it behind the acks that followed it.
    Closing,
    /// The queue is gated.
    Closed,
}

impl AdmissionState {
    pub(super) fn is_gated(&self) -> bool {
        self.gate == Gate::Closed
    }
}

impl AdmissionControl {
    /// Sets the gate. After opening it, the caller releases the parked messages that fit. After closing it, no
    /// parked message is on its way to being staged.
    pub(crate) fn set_gate(&self, gate: Gate) {
        let mut state = self.state();
        state.gate = gate;
        self.set_flags(&state);
        drop(state);
        // Another thread may be staging a batch. It waits for nothing.
        while gate == Gate::Closed && self.is_releasing() {
            std::thread::yield_now();
        }
    }

    pub(crate) fn gate(&self) -> Gate {
        self.with_state(|state| state.gate)
    }

    /// Returns whether a thread is staging parked messages.
    pub(crate) fn is_releasing(&self) -> bool {
        self.with_state(|state| state.releasing)
    }

    /// Returns whether a converted queue decides about the publishes for this one.
    pub(crate) fn is_replaced(&self) -> bool {
        let state = self.state.lock();
        state.as_ref().is_some_and(|it| it.is_gated() && it.closed)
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
