//! The rules for a worker that publishes the result of a job, and then acks that job.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::dead_letter::GiveUpReason;
use broker_core::queue::RemovalReason;

use super::Violation;
use super::deliveries::SEALED_FOR;
use super::plain::is_lost_with_file;
use super::removals::Subject;
use super::timeline::{Entry, NEVER, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, MessageId, NOTICE_TIME, Step};
use crate::queues::Queue;

/// How long a healthy cluster may take to store a result after the ack that follows it.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

/// What the earlier publishes without confirms of its connection can have done to an ack.
pub(super) struct Deferral {
    /// Until when the ack may have been deferred.
    pub(super) until: Duration,
    /// Whether one of those publishes is dropped, or given up by a node that has closed the connection.
    has_failed: bool,
    /// When the connection ended without a close by the client that was answered.
    aborted: Duration,
}

impl Deferral {
    pub(super) fn of(timeline: &Timeline, delivery: &Entry, ack: &Entry) -> Self {
        let (connection, queues) = (timeline.connection(ack), &timeline.queues);
        let earlier = &connection.plain[..connection.plain.partition_point(|own| own.at < ack.at)];
        // An ack waits for nothing unless a publish has followed its delivery.
        let is_covered = earlier.last().is_some_and(|own| own.at > delivery.at);
        let (mut until, mut has_failed) = (ack.at, false);
        for publish in earlier.iter().filter(|_| is_covered) {
            let given_up = queues.given_up(publish.message).first();
            has_failed |= given_up.is_some_and(|own| {
                own.at > delivery.at && (!own.is_kept || own.reason == GiveUpReason::NodeStopped)
            });
            until = until.max(given_up.map_or(queues.arrived_at(publish), |own| own.at));
        }
        let is_closed_by_client = connection.failed == NEVER && connection.closed < NEVER;
        Self {
            until,
            has_failed,
            aborted: if is_covered && !is_closed_by_client {
                connection.failed.min(connection.ended())
            } else {
                NEVER
            },
        }
    }

    /// Returns whether the ack may have become a requeue before this time.
    pub(super) fn may_requeue(&self, before: Duration) -> bool {
        self.has_failed || self.aborted < before.min(self.until)
    }
}

pub(super) fn check(timeline: &Timeline, is_drained: bool, violations: &mut Vec<Violation>) {
    let mut results = BTreeMap::<MessageId, Vec<&Entry>>::new();
    for entry in &timeline.entries {
        if let Step::ResultOf(job) = entry.step {
            results.entry(job).or_default().push(entry);
            violations.extend(is_drained.then(|| blocked_retry(timeline, entry)).flatten());
        }
    }
    for (job, results) in results.iter().filter(|_| is_drained) {
        violations.extend(missing_result(timeline, *job, results));
    }
}

/// Reports a retry that has waited for its queue, which only its own worker drains.
fn blocked_retry(timeline: &Timeline, retry: &Entry) -> Option<Violation> {
    let time = retry.at.saturating_sub(NOTICE_TIME)..retry.at + NOTICE_TIME;
    let is_blocked = retry.queue == Queue::Retried
        && timeline.queues.arrived_at(retry) > time.end
        && timeline.connection(retry).ended() > time.end
        && !timeline.excuses(Excuse::StallInFault, timeline.faults_during(time) > 0);
    let text = "was kept out of the queue that its worker drains";
    is_blocked.then(|| Violation::of_message(Check::RetryWait, retry, text))
}

/// Reports a job that has left its queue, although none of its results was stored or in flight.
fn missing_result(timeline: &Timeline, job: MessageId, results: &[&Entry]) -> Option<Violation> {
    let steps = timeline.steps_of(job);
    let mut copies = timeline.queues.copies_of(job).iter();
    let copy = copies.find(|own| own.queue.queue == steps[0].queue)?;
    let removal = Subject::new(timeline, None, copy).final_removal()?;
    let removed_at = removal.effective_at;
    // A worker that has finished a job does not retry it.
    let is_finished = |ack: &Entry| {
        let mut earlier = steps.iter().rev().filter(|own| own.at < ack.at);
        let delivery = earlier.find(|own| own.connection == ack.connection);
        let time = delivery.map_or(Duration::ZERO, |own| own.at)..ack.at;
        ack.step == Step::Acked
            && !results
                .iter()
                .any(|own| own.connection == ack.connection && time.contains(&own.at))
    };
    let results = Vec::from_iter(results.iter().filter(|own| own.at < removed_at));
    let is_right = removal.reason != RemovalReason::Acked
        || steps.iter().any(is_finished)
        || results
            .iter()
            .any(|own| may_remove_job(timeline, own, removed_at));
    let last = results.last().filter(|_| !is_right)?;
    let text = format!("was not stored when its job m{job} was removed, at {removed_at:.6?}");
    Some(Violation {
        connection: Some(last.connection),
        ..Violation::of_message(Check::JobResult, last, &text)
    })
}

/// Returns whether a result allowed the removal of its job at this time.
fn may_remove_job(timeline: &Timeline, result: &Entry, removed_at: Duration) -> bool {
    if timeline.lost_with_home.contains(&result.message) {
        return true;
    }
    let (due, arrived) = (
        removed_at + IN_FLIGHT_TIME,
        timeline.queues.arrived_at(result),
    );
    let given_up = timeline.queues.given_up(result.message);
    // `plain` follows a result from its file on.
    let kept = given_up.iter().filter(|own| own.is_kept).map(|own| own.at);
    let stored = kept.fold(arrived, Duration::min);
    // A result that has left for the home of another node stays in flight throughout a seal.
    let switch = timeline.queues.switched_at(result.queue);
    let may_meet_seal =
        result.queue == Queue::Converted && switch.is_none_or(|at| result.at < at + NOTICE_TIME);
    let seal = SEALED_FOR * u32::from(may_meet_seal);
    // Each further attempt has a seal of its own.
    let seals = seal
        * (1 + timeline
            .queues
            .attempts_during(Queue::Converted, removed_at..arrived));
    let full_journal = timeline.full_journal_time(removed_at..arrived);
    if stored <= due
        || timeline.excuses(
            Excuse::ResultInSeal,
            stored <= due + seal || arrived <= due + seals,
        )
        || timeline.excuses(Excuse::FullJournal, arrived <= due + seals + full_journal)
    {
        return true;
    }
    // Only a fault keeps it in flight for longer. An alarm parks it, and so must defer the ack.
    let is_impaired = timeline.is_impaired(result, result.queue, result.at..due + seal)
        // A seal also waits for the leaders of the copy and of the metadata.
        || may_meet_seal && timeline.has_fault_besides_alarms(result.at..due + seal);
    if !is_impaired {
        return false;
    }
    let mut copies = timeline.queues.copies_of(result.message).iter();
    let connection = timeline.connection(result);
    let crashed = connection.crashed();
    // What has waited for an absent node enters a full queue in order, so its turn begins after the one before.
    let ahead = connection
        .plain
        .iter()
        .filter(|own| own.queue == result.queue && own.at < result.at);
    let arrivals = ahead
        .map(|own| timeline.queues.arrived_at(own))
        .filter(|at| *at <= crashed);
    let is_first_at = arrivals.fold(removed_at, Duration::max);
    let is_stored =
        arrived < NEVER || copies.any(|own| own.queue.queue.is_default_dead_letter_queue());
    let has_crashed =
        given_up.is_empty() && crashed < NEVER && crashed <= timeline.notice_deadline(is_first_at);
    timeline.excuses(Excuse::ResultInFault, is_stored)
        || timeline.excuses(Excuse::CrashOfPublisher, has_crashed)
        || given_up.iter().any(|own| is_lost_with_file(timeline, own))
}
