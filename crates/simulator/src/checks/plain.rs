//! The rules for *plain* publishes, which have neither a confirm nor a transaction. Each enters its
//! queue, or is given up for a true reason and reaches the default dead-letter queue.

use std::time::Duration;

use broker_core::dead_letter::GiveUpReason;
use broker_core::flow::HOLD_TIMEOUT_DEFAULT_MS;
use broker_core::queue::RemovalReason;

use super::Violation;
use super::conservation::CLOCK_RESOLUTION;
use super::removals::require;
use super::timeline::{Connection, Entry, GivenUp, NEVER, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, NOTICE_TIME, Step};
use crate::node::NODE_TIMEOUT;
use crate::pipeline::{Action, HOLD_TIMEOUT, Pipeline, Setting, Stage, StageKind};
use crate::queues::{Queue, RESULT_HOLD_TIMEOUT};

pub(super) fn check(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
    is_drained: bool,
    violations: &mut Vec<Violation>,
) {
    let mut kept = 0;
    for entry in judged_publishes(timeline) {
        let publish = Publish {
            timeline,
            pipeline,
            entry,
        };
        let mut report =
            |check, text: &str| violations.push(Violation::of_message(check, entry, text));
        for given_up in timeline.queues.given_up(entry.message) {
            kept += u64::from(given_up.is_kept);
            if let Err(why) = publish.judge(given_up) {
                let reason = given_up.reason.name();
                report(
                    Check::GivenUp,
                    &format!("was given up as {reason}, but {why}"),
                );
            }
        }
        if let Err(why) = publish.judge_copies() {
            report(Check::Duplicate, why);
        }
        if is_drained && let Err(why) = publish.judge_fate() {
            report(Check::PlainLoss, why);
        }
    }
    for connection in timeline.connections.values() {
        violations.extend(overtaken(timeline, connection));
        violations.extend(closed_for_home(timeline, connection));
        violations.extend(closed_for_capacity(timeline, connection));
    }
    let counted = timeline.removed.get(RemovalReason::DefaultDeadLetterQueue);
    if is_drained && counted < kept {
        let text =
            format!("{kept} messages were given up and kept, but the brokers count {counted}");
        violations.push(Violation::of_run(Check::Counts, NEVER, text));
    }
}

fn judged_publishes(timeline: &Timeline) -> impl Iterator<Item = &Entry> {
    let entries = timeline.plain_publishes();
    entries.filter(move |entry| !timeline.lost_with_home.contains(&entry.message))
}

pub(super) fn has_pending(timeline: &Timeline, pipeline: Option<&Pipeline>) -> bool {
    let mut entries = judged_publishes(timeline);
    entries.any(|entry| {
        Publish {
            timeline,
            pipeline,
            entry,
        }
        .judge_fate()
        .is_err()
    })
}

pub(super) fn hold_timeout(pipeline: Option<&Pipeline>, queue: Queue) -> Duration {
    match pipeline.and_then(|own| own.stage(queue)) {
        Some(stage) if stage.has(Setting::ShortHoldTimeout) => HOLD_TIMEOUT,
        _ if queue == Queue::Results => RESULT_HOLD_TIMEOUT,
        _ => Duration::from_millis(HOLD_TIMEOUT_DEFAULT_MS),
    }
}

/// Returns whether the message has entered its queue and was also sent again or given up.
pub(super) fn has_second_copy(timeline: &Timeline, publish: &Entry) -> bool {
    let given_up = timeline.queues.given_up(publish.message).iter();
    let given_up = given_up.filter(|own| own.queue.queue != Queue::Sibling);
    timeline.queues.arrivals(publish).len() + given_up.count() > 1
}

/// Returns whether the message was given up before this delivery. A crash just after its file is
/// written hides that.
pub(super) fn may_be_given_up(timeline: &Timeline, delivery: &Entry) -> bool {
    let mut steps = timeline.steps_of(delivery.message).iter();
    !timeline.queues.given_up(delivery.message).is_empty()
        || steps
            .any(|own| own.step == Step::Plain && timeline.connection(own).crashed() < delivery.at)
}

/// Returns whether the node has lost the file of a message before it had to be published.
pub(super) fn is_lost_with_file(timeline: &Timeline, given_up: &GivenUp) -> bool {
    let time = given_up.at..timeline.notice_deadline(given_up.at);
    timeline.excuses(
        Excuse::LostFile,
        given_up.is_kept && timeline.has_lost_files(given_up.node, time),
    )
}

/// Reports a message that has first arrived after a later one of its connection.
fn overtaken(timeline: &Timeline, connection: &Connection) -> Option<Violation> {
    let arrivals = connection
        .plain
        .iter()
        .map(|own| (own, timeline.queues.arrived_at(own)));
    let arrivals = Vec::from_iter(arrivals.filter(|(_, at)| *at < NEVER));
    let pair = arrivals.windows(2).find(|pair| pair[0].1 > pair[1].1)?;
    let text = format!(
        "arrived after m{}, which was published later",
        pair[1].0.message
    );
    Some(Violation::of_message(Check::Order, pair[0].0, &text))
}

/// Reports a publisher to a classic queue that its healthy node has closed. That queue has no limit
/// of its own within reach, and is never deleted. A store limit may block it until the hold timeout.
fn closed_for_home(timeline: &Timeline, connection: &Connection) -> Option<Violation> {
    let (last, at) = (connection.plain.last()?, connection.failed);
    let blocked_since = at.saturating_sub(hold_timeout(None, last.queue) - CLOCK_RESOLUTION);
    let is_wrong = last.queue == Queue::PlainClassic
        && at < NEVER
        && connection.closed_by_operator == NEVER
        && !timeline.excuses(
            Excuse::ClosedInFault,
            timeline.has_store_limit_throughout(connection.node, last.queue, blocked_since..at)
                || timeline.may_be_cut_off(connection.node, at.saturating_sub(NOTICE_TIME)..at),
        );
    let text = "was published by a client that its node has closed";
    is_wrong.then(|| Violation::of_message(Check::AbsentHome, last, text))
}

/// Reports a publisher to a queue with a short hold timeout that is closed without a fault. That needs
/// a message which has waited so long, and is not the result of a job.
fn closed_for_capacity(timeline: &Timeline, connection: &Connection) -> Option<Violation> {
    let (last, at) = (connection.plain.last()?, connection.failed);
    let is_result = |own: &Entry| matches!(own.step, Step::ResultOf(_));
    let is_cause = |own: &Entry| {
        own.at + RESULT_HOLD_TIMEOUT <= at + CLOCK_RESOLUTION
            && timeline.queues.arrived_at(own) > at
            && !timeline.steps_of(own.message).iter().any(is_result)
    };
    let is_wrong = last.queue == Queue::Results
        && at < NEVER
        && connection.closed_by_operator == NEVER
        && !connection.plain.iter().any(is_cause)
        && !timeline.excuses(
            Excuse::ClosedInFault,
            timeline.has_fault_besides_alarms(connection.opened.saturating_sub(NOTICE_TIME)..at),
        );
    let text = "was published by a worker or an idle client that its node has closed";
    is_wrong.then(|| Violation::of_message(Check::GivenUp, last, text))
}

struct Publish<'a> {
    timeline: &'a Timeline,
    pipeline: Option<&'a Pipeline>,
    entry: &'a Entry,
}

impl Publish<'_> {
    fn stage(&self, queue: Queue) -> Option<&Stage> {
        self.pipeline?.stage(queue)
    }

    fn is_classic(&self, queue: Queue) -> bool {
        queue.is_classic()
            || self
                .stage(queue)
                .is_some_and(|own| own.kind == StageKind::Classic)
    }

    fn has_step(&self, is_wanted: impl Fn(&Entry) -> bool) -> bool {
        self.timeline
            .steps_of(self.entry.message)
            .iter()
            .any(is_wanted)
    }

    /// Returns whether a fault may have kept the publisher's node from learning that the message is stored.
    fn may_be_in_doubt(&self, queue: Queue, until: Duration) -> bool {
        self.timeline
            .is_impaired(self.entry, queue, self.entry.at..until)
    }

    fn judge(&self, given_up: &GivenUp) -> Result<(), &'static str> {
        let (timeline, at, queue) = (self.timeline, given_up.at, given_up.queue.queue);
        require(
            given_up.is_kept
                || timeline.excuses(
                    Excuse::UnwritableFile,
                    timeline.has_full_disk(given_up.node, at),
                ),
            "was dropped although its node could write",
        )?;
        match given_up.reason {
            GiveUpReason::HoldTimeout => require(
                self.entry.at + hold_timeout(self.pipeline, queue) <= at + CLOCK_RESOLUTION,
                "it had not waited that long",
            ),
            GiveUpReason::NodeStopped => require(
                timeline.has_stop(given_up.node, timeline.connection(self.entry).opened..at),
                "its node was not stopping",
            ),
            GiveUpReason::QueueDeleted => require(
                timeline.queues.deleted_at(given_up.queue) < at,
                "its queue existed",
            ),
            GiveUpReason::QueueUnreachable => {
                require(
                    self.may_be_in_doubt(queue, at),
                    "no fault had touched its way",
                )?;
                // The last sign of life precedes the fault.
                let since = (at + NOTICE_TIME).saturating_sub(NODE_TIMEOUT);
                // A home whose own write has failed has no other node to wait for.
                let is_failed_home = !timeline.is_deposed(given_up.node, queue, at)
                    && timeline.has_fatal_error(given_up.node, self.entry.at..at + NOTICE_TIME);
                require(
                    !self.is_classic(queue)
                        || timeline
                            .queues
                            .switched_at(queue)
                            .is_some_and(|switch| switch < at)
                        || timeline.has_fault_besides_alarms(since..since)
                        || timeline.excuses(Excuse::FailedHome, is_failed_home),
                    "its queue's node had not been away that long",
                )
            }
        }
    }

    /// A classic queue's node "may have stored it without answering, and then gets it twice. A replica
    /// group promises to store a message once" (`engine::take_back`).
    fn judge_copies(&self) -> Result<(), &'static str> {
        let (queue, arrivals) = (self.entry.queue, self.timeline.queues.arrivals(self.entry));
        let [_, .., last] = arrivals[..] else {
            return Ok(());
        };
        require(
            self.is_classic(queue),
            "has entered a replicated queue twice",
        )?;
        require(
            self.timeline
                .excuses(Excuse::ResentPublish, self.may_be_in_doubt(queue, last)),
            "has entered its queue twice without a fault",
        )
    }

    fn judge_fate(&self) -> Result<(), &'static str> {
        let (timeline, entry) = (self.timeline, self.entry);
        let given_up = timeline.queues.given_up(entry.message);
        let is_taken =
            |own: &Entry| own.step == Step::Acked && own.queue.is_default_dead_letter_queue();
        require(
            self.has_step(is_taken)
                || given_up
                    .iter()
                    .all(|own| !own.is_kept || is_lost_with_file(timeline, own)),
            "was given up, but did not arrive as a dead letter",
        )?;
        // `removals` follows a copy from its arrival on. The queues behind an exchange report nothing.
        require(
            timeline.queues.arrived_at(entry) < NEVER
                || given_up.iter().any(|own| own.queue.queue != Queue::Sibling)
                || self.has_step(|own| own.step == Step::Returned)
                || self
                    .stage(entry.queue)
                    .is_some_and(|own| own.kind == StageKind::Exchange)
                || timeline.excuses(Excuse::CrashOfPublisher, self.is_lost_in_crash())
                || timeline.excuses(Excuse::MissingQueue, self.has_missed_deleted_queue()),
            "was read, but has reached no queue",
        )
    }

    /// Returns whether its node crashed while it can have been in flight or parked.
    fn is_lost_in_crash(&self) -> bool {
        let (timeline, entry) = (self.timeline, self.entry);
        let may_be_full = entry.queue.has_capacity() || entry.queue.is_in_pipeline();
        let hold_timeout = hold_timeout(self.pipeline, entry.queue) * u32::from(may_be_full);
        let released = timeline
            .notice_deadline(entry.at)
            .saturating_add(hold_timeout);
        let crashed = timeline.connection(entry).crashed();
        crashed < NEVER && crashed <= timeline.notice_deadline(released)
    }

    /// Returns whether it was routed while its queue was being deleted or did not exist, as far as its
    /// node knew.
    fn has_missed_deleted_queue(&self) -> bool {
        let (timeline, entry) = (self.timeline, self.entry);
        let time = entry.at..timeline.notice_deadline(entry.at);
        timeline.has_action(Action::Redeclare, time.clone())
            || timeline
                .queues
                .was_deleted_instead(entry.message, entry.queue, time)
    }
}
