//! What an operator is told about a queue whose deliveries fail. No rule depends on it.

use std::sync::Arc;

use crate::dead_letter::AttemptOutcome;
use crate::queue::entry::EntryId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;
use crate::settlement::ReturnCause;
use crate::time::{Millis, Timestamp};

/// Failures are taken for an outage from this number on, if no delivery succeeds between them.
const OUTAGE_FAILURES: u64 = 3;
/// Failures are over once attempts have run for this much longer than the last one took, or
/// once no failed message has been left for this long.
const OVER_AFTER: Millis = Millis(60_000);

/// The state of a queue whose deliveries fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureReport {
    /// How many deliveries have failed since one was last acknowledged or discarded. 0 unless that
    /// looks like an outage.
    pub outage_failures: u64,
    /// When the outage began, or else when the first of `messages` failed.
    pub since: Timestamp,
    /// When the latest failure happened.
    pub latest_at: Timestamp,
    /// The messages that have failed and are still in the queue.
    pub messages: u64,
    /// The messages that wait for their next attempt, in an endless loop or for a delayed retry.
    pub waiting: u64,
    /// The messages that a crash has taken beyond the delivery limit, and that are tried apart.
    pub suspects: u64,
    /// How the latest failure ended.
    pub cause: ReturnCause,
    /// The latest reason that a consumer has given.
    pub reason: Option<Arc<str>>,
    /// When the next attempt is. `None` if none is planned, as without a consumer.
    pub next_attempt: Option<Timestamp>,
    /// The highest delivery count of a failing message.
    pub highest_count: u32,
}

impl FailureReport {
    /// Returns whether deliveries keep failing and none succeeds.
    pub fn is_outage(&self) -> bool {
        self.outage_failures > 0
    }
}

/// What the leader knows about the last requeue of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageFailure {
    /// How the delivery ended.
    pub outcome: AttemptOutcome,
    /// The latest reason that a consumer has given.
    pub reason: Option<Arc<str>>,
    /// When the message is delivered at the latest, if it is ready but waits in an endless loop.
    pub waits_until: Option<Timestamp>,
}

/// The latest failure, and those before it since a delivery last succeeded.
#[derive(Debug)]
pub(super) struct LatestFailures {
    count: u64,
    since: Timestamp,
    at: Timestamp,
    held: Millis,
    cause: ReturnCause,
    reason: Option<Arc<str>>,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Notes a delivery that its client is about to requeue.
    pub(in crate::queue) fn note_failure(
        &mut self,
        now: Timestamp,
        place: TablePosition,
        cause: ReturnCause,
    ) {
        let since = self.delivery_of(place).map_or(now, |(since, _)| since);
        let is_first = self.histories.is_none();
        let reason = (self.histories.get_or_insert_default()).note_failure(place, now);
        let latest = &mut self.failures.get_or_insert_default().latest;
        let earlier = (latest.take())
            .filter(|it| it.count > 0 && !(is_first && now.since(it.at) > OVER_AFTER));
        *latest = Some(LatestFailures {
            count: earlier.as_ref().map_or(0, |it| it.count) + 1,
            since: earlier.as_ref().map_or(now, |it| it.since),
            at: now,
            // A channel may end at any time, as in a deploy.
            held: now.since(if cause.is_loss() { now } else { since }),
            cause,
            reason: reason.or(earlier.and_then(|it| it.reason)),
        });
    }

    /// Notes that a client has acknowledged or discarded a delivery.
    pub(in crate::queue) fn note_success(&mut self) {
        if let Some(latest) = self.failures.as_mut().and_then(|it| it.latest.as_mut()) {
            latest.count = 0;
        }
    }

    /// Describes the failures of the messages that are still in the queue. Only the leader knows
    /// them. Costs a pass over the delivery histories.
    pub fn failure_report(&self, now: Timestamp) -> Option<FailureReport> {
        let (state, histories) = self.failures.as_ref().zip(self.histories.as_ref())?;
        let latest = state.latest.as_ref()?;
        let failed = || histories.failed().filter(|it| self.is_alive(it.0));
        let first_at = failed().map(|(_, at)| at).min()?;
        let counts = failed().filter_map(|(place, _)| Some(self.table.get(place)?.delivery_count));
        let over_at = latest.at + Millis(latest.held.0.saturating_mul(2)) + OVER_AFTER;
        let is_outage = latest.count >= OUTAGE_FAILURES
            && (latest.since < latest.at || !latest.cause.is_loss())
            && (now <= over_at || !self.has_unacked());
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.next_due());
        let next_attempt = state.waits.until().into_iter().chain(delayed).min();
        Some(FailureReport {
            outage_failures: if is_outage { latest.count } else { 0 },
            since: if is_outage { latest.since } else { first_at },
            latest_at: latest.at,
            messages: failed().count() as u64,
            waiting: self.amounts.delayed.messages - self.scheduled_count() + self.waiting_count(),
            suspects: self.suspects().count() as u64,
            cause: latest.cause,
            reason: latest.reason.clone(),
            next_attempt: (next_attempt.filter(|_| self.has_consumers())).map(|at| at.max(now)),
            highest_count: counts.max()?,
        })
    }

    /// Describes the last requeue of a message, unless a restart or a change of leader has followed.
    pub fn message_failure(&self, id: EntryId) -> Option<MessageFailure> {
        let (histories, place) = (self.histories.as_ref()?, self.table.look_up(id)?);
        let history = histories.get(place)?;
        let waits = self.failures.as_ref().map(|state| &state.waits);
        let mut outcomes = history.attempts.iter().map(|attempt| attempt.outcome);
        Some(MessageFailure {
            outcome: outcomes.rfind(|it| matches!(it, AttemptOutcome::Returned(_)))?,
            reason: history.reason.clone(),
            waits_until: (waits.filter(|waits| waits.contains(place))).and_then(|it| it.until()),
        })
    }
}
