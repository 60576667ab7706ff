//! What a quorum queue does about failed deliveries. It takes a consumer at its word, and has three
//! rules, which the pure function in `verdict` applies to each requeue:
//!
//! 1. The cause alone decides whether a requeue counts towards the delivery limit.
//! 2. An endless loop is slowed in place. See `waits`.
//! 3. A crash does not take the neighbours along. See `suspects` and `closing_rejects`.
//!
//! `isolate-poison-messages: false` turns the last two off. Only the leader has their state, so a
//! failover ends the waits and forgets the suspects. `report` only observes.

mod closing_rejects;
mod report;
mod suspects;
pub(super) mod verdict;
mod waits;

use self::closing_rejects::ClosingRejects;
use self::report::LatestFailures;
use self::suspects::Suspects;
use self::waits::Waits;
use super::Pause;
use super::dispatch::{DispatchStep, Offer};
use super::effect::Effects;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use crate::time::Timestamp;

pub use self::report::{FailureReport, MessageFailure};

/// The state of a queue in which deliveries have failed.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pub(super) waits: Waits,
    suspects: Suspects,
    rejects: ClosingRejects,
    latest: Option<LatestFailures>,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns whether a wait or a suspect may keep a ready message from a consumer.
    #[inline]
    pub(super) fn is_slowed(&self) -> bool {
        let state = self.failures.as_ref();
        state.is_some_and(|state| state.waits.until().is_some() || self.are_suspects_isolated())
    }

    /// Delivers or expires the next message of a queue that `is_slowed`.
    #[inline(never)]
    pub(super) fn dispatch_slowed(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        mut may_take: &mut dyn FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        if self.end_isolation_without_suspects() {
            return DispatchStep::NextChanged;
        }
        match self.next_position() {
            Some(next) if self.must_wait(now, next) => DispatchStep::NoCredit,
            Some(next) if self.needs_trial(next) => self.dispatch_alone(now, next, out, may_take),
            _ => match self.dispatch_work(now, out, &mut may_take) {
                DispatchStep::Empty if self.has_returned() => DispatchStep::NoCredit,
                step => step,
            },
        }
    }

    /// Returns when `review_failures` has to be called next. A closing reject has the deadline of
    /// a delayed message.
    pub(super) fn next_failure_deadline(&self) -> Option<Timestamp> {
        let state = self.failures.as_ref()?;
        let moments = [state.waits.until(), state.suspects.review_at()];
        moments.into_iter().flatten().min()
    }

    /// Ends what has waited for a time or for a settlement. Frees the state once no message that
    /// was requeued is left.
    #[inline(never)]
    pub(super) fn review_failures(&mut self, now: Timestamp, out: &mut Effects<C>) {
        self.give_up_rejects(now, now, out);
        self.review_suspects(now);
        if let Some(state) = &mut self.failures {
            if state.waits.until().is_some_and(|until| until <= now) {
                state.waits.end();
            }
            if self.histories.is_none() && state.rejects.is_empty() {
                self.failures = None;
            }
        }
    }

    /// Ends every wait and all suspicion.
    pub(super) fn forget_failures(&mut self) {
        if let Some(state) = &mut self.failures {
            state.waits.end();
            state.suspects = Suspects::default();
        }
    }
}
