//! What an operator is told about a queue whose deliveries fail.

use std::sync::Arc;

use super::evidence::LatestFailure;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::message::State;
use crate::settlement::ReturnCause;
use crate::time::{Millis, Timestamp};

/// A message keeps failing once it has failed this often.
const REPEATED_FAILURES: u32 = 3;
/// Attempts that run for this much longer than the last failure took may well succeed.
const PROMISING_AFTER: Millis = Millis(60_000);

/// The state of a queue whose deliveries fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureReport {
    /// What the queue makes of the failures.
    pub pattern: FailurePattern,
    /// When the first of them happened.
    pub since: Timestamp,
    /// The distinct messages that are failing.
    pub messages: u64,
    /// The messages that wait for their next attempt, in backoff or for a delayed retry.
    pub waiting: u64,
    /// How the latest failure ended.
    pub cause: ReturnCause,
    /// The latest reason that a consumer has given.
    pub reason: Option<Arc<str>>,
    /// When the next attempt is. `None` if none is planned, as without a consumer.
    pub next_attempt: Option<Timestamp>,
    /// The highest delivery count of a failing message.
    pub highest_count: u32,
}

/// What a queue makes of its failed deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailurePattern {
    /// Everything fails. Deliveries are slowed, and failures do not count.
    Outage,
    /// A few messages keep failing and no others have succeeded since, so they are kept.
    Unwitnessed,
    /// Some messages fail, and their failures count when they are singled out.
    Counted,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Describes the failures of the messages that are still in the queue. Only the leader knows
    /// them. Costs a pass over the delivery histories.
    pub fn failure_report(&self, now: Timestamp) -> Option<FailureReport> {
        let (state, histories) = self.failures.as_ref().zip(self.histories.as_ref())?;
        let (evidence, latest) = (&state.evidence, state.evidence.latest()?);
        let (mut all, mut kept) = (Failing::default(), Failing::default());
        for (place, record) in histories.failure_records() {
            let message = self.table.get(place);
            let Some(message) = message.filter(|it| !matches!(it.state, State::Dead(_))) else {
                continue;
            };
            all.add(record.first_at, message.delivery_count);
            if record.failures >= REPEATED_FAILURES
                && !record.is_counted
                && !evidence.is_witnessed(record, self.rules.single_active)
            {
                kept.add(record.first_at, message.delivery_count);
            }
        }
        let is_current = self.is_still_failing(now, latest);
        let (pattern, failing) = match evidence.outage_since() {
            Some(since) if is_current => {
                let since = all.since.and(Some(since));
                (FailurePattern::Outage, Failing { since, ..all })
            }
            _ if is_current && kept.messages > 0 => (FailurePattern::Unwitnessed, kept),
            _ => (FailurePattern::Counted, all),
        };
        Some(FailureReport {
            pattern,
            since: failing.since?,
            messages: failing.messages,
            waiting: self.amounts.delayed.messages - self.scheduled_count(),
            cause: latest.cause,
            reason: latest.reason.clone(),
            next_attempt: self.next_attempt().map(|at| at.max(now)),
            highest_count: failing.highest_count,
        })
    }

    fn is_still_failing(&self, now: Timestamp, latest: &LatestFailure) -> bool {
        let expected = Millis(latest.held.0.saturating_mul(2));
        !self.has_unacked() || now <= latest.at + expected + PROMISING_AFTER
    }

    fn next_attempt(&self) -> Option<Timestamp> {
        let state = self.failures.as_ref().filter(|_| self.has_consumers())?;
        let step = state.pace.next_step();
        let step = step.filter(|_| state.pace.allowed() == Some(0));
        let step = step.and_then(|at| state.backoffs.real_time(at));
        if step.is_some() && self.next_position().is_some() {
            return step;
        }
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.next_due());
        let due = state.backoffs.next_turn(false).into_iter().chain(delayed);
        due.min().map(|due| due.max(step.unwrap_or(due)))
    }
}

/// Totals over failing messages.
#[derive(Clone, Copy, Default)]
struct Failing {
    messages: u64,
    since: Option<Timestamp>,
    highest_count: u32,
}

impl Failing {
    fn add(&mut self, first_at: Timestamp, delivery_count: u32) {
        self.messages += 1;
        self.since = Some(self.since.map_or(first_at, |since| since.min(first_at)));
        self.highest_count = self.highest_count.max(delivery_count);
    }
}
