//! The pause of a queue whose deliveries fail, and the steps in which it resumes.
//!
//! After a pause, the queue delivers 1, 2, 4 and so on messages, and then without restriction. The
//! steps need no acks, so that a consumer's batch can fill. All times are those of
//! `Backoffs::clock`.

use super::verdict::doubled;
use crate::time::{Millis, Timestamp};

/// The shortest step.
const STEP: Millis = Millis(250);
/// The number of messages in the last step.
const STEP_SIZE_MAX: u32 = 1_024;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The pauses since the last ack. Each is twice as long as the one before.
    pauses: u32,
    ramp: Option<Ramp>,
}

#[derive(Debug)]
struct Ramp {
    /// The size of the current step, which is 0 during the pause.
    size: u32,
    /// The deliveries that remain of it.
    allowed: u32,
    next_at: Timestamp,
    step: Millis,
    /// Whether the steps continue after an ack, to find a message that fails among ordered ones.
    is_ordered: bool,
}

impl Pace {
    /// Pauses the queue, unless it is paused already.
    pub(super) fn pause(&mut self, now: Timestamp) {
        if !self.is_paused() {
            self.ramp = Some(Ramp {
                size: 0,
                allowed: 0,
                next_at: now + doubled(self.pauses),
                step: STEP,
                is_ordered: false,
            });
            self.pauses = self.pauses.saturating_add(1);
        }
    }

    /// Like `pause`, for a queue that must keep its order. Its steps take at least `step`.
    pub(super) fn pause_in_order(&mut self, now: Timestamp, step: Millis) {
        self.pause(now);
        if let Some(ramp) = &mut self.ramp {
            (ramp.step, ramp.is_ordered) = (ramp.step.max(step), true);
        }
    }

    pub(super) fn on_progress(&mut self) {
        self.pauses = 0;
        self.ramp.take_if(|ramp| !ramp.is_ordered);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.ramp.as_ref().is_some_and(|ramp| ramp.size == 0)
    }

    /// Returns how many messages may be delivered now, if that is limited.
    #[inline]
    pub(super) fn allowed(&self) -> Option<u32> {
        self.ramp.as_ref().map(|ramp| ramp.allowed)
    }

    pub(super) fn on_delivered(&mut self, messages: u32) {
        if let Some(ramp) = &mut self.ramp {
            ramp.allowed = ramp.allowed.saturating_sub(messages);
        }
    }

    pub(super) fn next_step(&self) -> Option<Timestamp> {
        self.ramp.as_ref().map(|ramp| ramp.next_at)
    }

    /// Begins the next step if it is due, or if all messages of this one have been acked.
    /// `is_settled` says that none is unacked. Returns the number of a pause that has ended.
    pub(super) fn advance(&mut self, now: Timestamp, is_settled: bool) -> Option<u32> {
        let ramp = self.ramp.as_mut()?;
        let was_paused = ramp.size == 0;
        let is_done = !was_paused && ramp.allowed == 0 && is_settled && self.pauses == 0;
        if ramp.next_at > now && !is_done {
            return None;
        }
        ramp.size = (ramp.size * 2).max(1);
        (ramp.allowed, ramp.next_at) = (ramp.size, now + ramp.step);
        self.ramp.take_if(|ramp| ramp.size > STEP_SIZE_MAX);
        was_paused.then_some(self.pauses)
    }
}
