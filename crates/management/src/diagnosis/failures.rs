//! Explains a queue whose deliveries fail, or whose messages wait for a retry.
//!
//! Failures are always mentioned. They become the verdict only if nothing else limits the queue, or if
//! everything fails.

use broker_core::queue::{AttemptOutcome, FailureReport};
use management_api::text::{counted, duration_ms};

use super::bottleneck::{QueueDiagnosis, QueueLoad};

/// It never names a delivery limit, which would dead-letter the backlog in an outage.
pub(super) const FAILING_NEXT_STEP: &str = "check the consumers and what they depend on; if a \
     message itself is at fault, remove it, or have its consumer reject it without a requeue";

/// The failed messages of a queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Failures {
    /// `None` also after a restart or a change of leader, until the next failure.
    pub(crate) report: Option<FailureReport>,
    /// The messages that wait for a delayed retry, and so do not count as ready.
    pub(crate) delayed: u64,
    /// When the first of those becomes ready, if that is known.
    pub(crate) delayed_until_ms: Option<u64>,
    pub(crate) delivery_limit: Option<u32>,
    pub(crate) now_ms: u64,
}

impl Failures {
    /// Returns the messages that wait for their next attempt.
    pub(super) fn waiting(&self) -> u64 {
        let reported = self.report.as_ref().map_or(0, |report| report.waiting);
        reported.max(self.delayed)
    }

    /// Returns those of them that count as ready.
    pub(super) fn waiting_as_ready(&self) -> u64 {
        self.waiting() - self.delayed
    }

    pub(super) fn next_attempt_in_ms(&self) -> Option<u64> {
        let at_ms = match &self.report {
            Some(report) => report.next_attempt?.0,
            None => self.delayed_until_ms?,
        };
        Some(at_ms.saturating_sub(self.now_ms))
    }

    fn describe(&self) -> Option<String> {
        let mut parts = Vec::new();
        if let Some(report) = &self.report {
            parts.push(describe(report, self.delivery_limit, self.now_ms));
        }
        if self.waiting() > 0 {
            let waiting = counted(self.waiting(), "message");
            parts.push(format!("{waiting} waiting for a retry"));
        }
        if let Some(ms) = self.next_attempt_in_ms() {
            parts.push(format!("the next attempt is in {}", duration_ms(ms)));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

/// Says what fails, since when and how. It leaves out the application's reason, which not every user
/// may see.
pub(super) fn describe(report: &FailureReport, delivery_limit: Option<u32>, now_ms: u64) -> String {
    let mut text = format!(
        "{} failed in the last {}, most recently by {}",
        counted(report.messages, "message"),
        duration_ms(now_ms.saturating_sub(report.since.0)),
        AttemptOutcome::Returned(report.cause).name()
    );
    if report.is_outage() {
        let failures = report.outage_failures;
        text += &format!("; none succeeds, after {failures} failed attempts");
    }
    if let Some(limit) = delivery_limit.filter(|_| report.highest_count > 0) {
        let count = report.highest_count;
        text += &format!("; the highest delivery count is {count} of {limit}");
    }
    if report.suspects > 0 {
        let suspects = counted(report.suspects, "message");
        text += &format!("; {suspects} beyond the limit after a crash, and tried one at a time");
    }
    text
}

/// Adds a queue's failures to the diagnosis of its consumers, or replaces that with them.
pub(super) fn explain(load: &QueueLoad, mut verdict: QueueDiagnosis) -> QueueDiagnosis {
    let failures = &load.failures;
    let Some(text) = failures.describe() else {
        return verdict;
    };
    let report = failures.report.as_ref();
    let is_outage = report.is_some_and(FailureReport::is_outage);
    let has_acks = load.acked_per_s > 0.0;
    let is_all_failing = !has_acks && report.is_some_and(|report| report.messages >= load.unacked);
    // Slow jobs have no acks either, but then nothing is delivered.
    let is_churning = is_all_failing && load.delivered_per_s >= 1.0;
    let replaces = match verdict.name {
        // These must end before any delivery can succeed.
        "paused" | "no_consumer" | "consumer_blocked" => false,
        _ if is_outage => true,
        "idle" => true,
        "keeping_up" => is_all_failing || (!has_acks && failures.waiting() > 0),
        "consumers_have_room" => is_all_failing,
        "consumers_are_the_limit" => is_churning,
        _ => false,
    };
    if !replaces {
        verdict.text = format!("{}; {text}", verdict.text);
        return verdict;
    }
    match report.filter(|_| is_outage || is_churning) {
        Some(_) => QueueDiagnosis {
            name: "failing",
            text: format!("deliveries are failing: {text}"),
            next_step: Some(FAILING_NEXT_STEP.to_owned()),
        },
        None => QueueDiagnosis {
            name: "retrying",
            text,
            next_step: None,
        },
    }
}

#[cfg(test)]
mod tests {
    use broker_core::Timestamp;
    use broker_core::queue::ReturnCause;
    use management_api::ConsumerLoad;

    use super::*;

    /// Returns a queue with one consumer, whose prefetch is 10.
    fn load(ready: u64, unacked: u64, failures: Failures) -> QueueLoad {
        let consumer = ConsumerLoad {
            consumer_tag: None,
            channel: None,
            client_name: None,
            prefetch: 10,
            unacked,
            oldest_unacked_ms: None,
            ack_latency_ms: Some(100),
            held_by: None,
        };
        QueueLoad {
            ready,
            unacked,
            consumers: vec![consumer],
            failures,
            ..QueueLoad::default()
        }
    }

    fn failed(outage_failures: u64, messages: u64, waiting: u64) -> Failures {
        let report = FailureReport {
            outage_failures,
            since: Timestamp(0),
            latest_at: Timestamp(179_000),
            suspects: 0,
            messages,
            waiting,
            cause: ReturnCause::Nack,
            reason: Some("smtp 421".into()),
            next_attempt: Some(Timestamp(184_000)),
            highest_count: 12,
        };
        Failures {
            report: Some(report),
            delivery_limit: Some(20),
            now_ms: 180_000,
            ..Failures::default()
        }
    }

    #[test]
    fn an_outage_is_the_verdict_whatever_the_consumers_hold() {
        let outage = || failed(9_000, 214, 200);
        for (ready, unacked) in [(0, 5), (200, 0), (900, 0), (900, 10)] {
            let verdict = load(ready, unacked, outage()).diagnose();
            assert_eq!(verdict.name, "failing");
            assert_eq!(
                verdict.text,
                "deliveries are failing: 214 messages failed in the last 3 min 0 s, most recently \
                 by nack; none succeeds, after 9000 failed attempts; the highest delivery count is \
                 12 of 20; 200 messages waiting for a retry; the next attempt is in 4 s"
            );
        }
        let mut paused = load(200, 0, outage());
        paused.is_paused = true;
        let verdict = paused.diagnose();
        assert_eq!(verdict.name, "paused");
        assert!(verdict.text.contains("214 messages failed"), "{verdict:?}");
    }

    #[test]
    fn counted_failures_of_everything_are_no_health_and_no_lack_of_consumers() {
        for (ready, unacked) in [(0, 5), (900, 10)] {
            let mut churning = load(ready, unacked, failed(0, 10, 0));
            churning.delivered_per_s = 500.0;
            assert_eq!(churning.diagnose().name, "failing");
        }
    }

    #[test]
    fn delayed_retries_are_no_idleness_even_if_their_failures_are_forgotten() {
        let failures = Failures {
            delayed: 200,
            delayed_until_ms: Some(30_000),
            ..Failures::default()
        };
        let mut waiting = load(0, 0, failures);
        let verdict = waiting.diagnose();
        assert_eq!(verdict.name, "retrying");
        let text = "200 messages waiting for a retry; the next attempt is in 30 s";
        assert_eq!(verdict.text, text);
        waiting.consumers.clear();
        assert_eq!(waiting.diagnose().name, "no_consumer");
    }

    #[test]
    fn an_occasional_failure_changes_no_verdict() {
        for (ready, unacked, acked_per_s, name) in [
            // The one ready message waits for its retry.
            (1, 3, 50.0, "keeping_up"),
            (900, 10, 50.0, "consumers_are_the_limit"),
            (900, 10, 0.0, "consumers_are_the_limit"),
        ] {
            let mut busy = load(ready, unacked, failed(0, 1, 1));
            (busy.acked_per_s, busy.delivered_per_s) = (acked_per_s, acked_per_s);
            let verdict = busy.diagnose();
            assert_eq!(verdict.name, name);
            assert!(verdict.text.contains("count is 12 of 20"), "{verdict:?}");
        }
    }
}
