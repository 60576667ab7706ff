//! The rule that a memory or disk alarm only delays publishers.

use std::ops::Range;
use std::time::Duration;

use super::Violation;
use super::plain::hold_timeout;
use super::timeline::{Entry, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, NOTICE_TIME, Step};
use crate::pipeline::{Pipeline, REMOTE_NODE, Site, StageKind};
use crate::queues::Queue;

pub(super) fn check(
    timeline: &Timeline,
    pipeline: Option<&Pipeline>,
    violations: &mut Vec<Violation>,
) {
    let entries = timeline.entries.iter();
    let entries = entries.chain(timeline.in_pipeline.values().flatten());
    let publishes = entries.filter(|own| matches!(own.step, Step::Published | Step::Forwarding));
    for publish in publishes {
        let Some(queue) = target_without_refusals(pipeline, publish) else {
            continue;
        };
        if timeline.connection(publish).node == REMOTE_NODE {
            continue;
        }
        for alarm in timeline.alarm_times() {
            let time = protected_time(alarm, hold_timeout(pipeline, queue));
            let is_by_alarm = |at: Duration| {
                let since = alarm.start.min(publish.at).saturating_sub(NOTICE_TIME);
                time.contains(&at)
                    && !timeline.excuses(
                        Excuse::FaultBesideAlarm,
                        timeline.has_fault_besides_alarms(since..at),
                    )
            };
            if let Some(what) = harm(timeline, publish, is_by_alarm) {
                let text = format!("{what}, although an alarm was the only fault");
                violations.push(Violation::of_message(Check::Alarm, publish, &text));
            }
        }
    }
}

/// Returns the queue of a publish, unless that queue can refuse it or be deleted.
fn target_without_refusals(pipeline: Option<&Pipeline>, publish: &Entry) -> Option<Queue> {
    let queue = publish.queue;
    let Some(pipeline) = pipeline.filter(|_| queue.is_in_pipeline()) else {
        let may_refuse = matches!(queue, Queue::MaxLength | Queue::GroupLength | Queue::Routed);
        return (!may_refuse && !queue.may_be_absent()).then_some(queue);
    };
    let (queue, stage) = match publish.step {
        Step::Forwarding => pipeline.after(queue)?,
        _ => (queue, pipeline.stage(queue)?),
    };
    let is_own = stage.site != Site::Remote && stage.kind != StageKind::Exchange;
    (is_own && !pipeline.may_refuse(stage)).then_some(queue)
}

/// Returns the time in which no hold timeout can take effect. One may be due before a node knows of
/// the alarm, and all start again at its end.
fn protected_time(alarm: &Range<Duration>, hold_timeout: Duration) -> Range<Duration> {
    match alarm.start + NOTICE_TIME {
        known if known < alarm.end => known..alarm.end.saturating_add(hold_timeout),
        _ => Duration::ZERO..Duration::ZERO,
    }
}

/// Returns what has happened to a publish or its client at a time that `is_by_alarm` selects.
fn harm(
    timeline: &Timeline,
    publish: &Entry,
    is_by_alarm: impl Fn(Duration) -> bool,
) -> Option<&'static str> {
    let steps = timeline.steps_of(publish.message).iter();
    let mut later = steps.filter(|own| own.connection == publish.connection && own.at > publish.at);
    let failed = timeline.connection(publish).failed;
    if publish.step == Step::Forwarding {
        // A consumer timeout can close a worker that is not blocked.
        let has_waited =
            publish.at + NOTICE_TIME < failed && later.all(|own| own.step != Step::Answered);
        return (has_waited && is_by_alarm(failed)).then_some("had its blocked worker closed");
    }
    let mut given_up = timeline.queues.given_up(publish.message).iter();
    if later.any(|own| own.step == Step::Nacked && is_by_alarm(own.at)) {
        Some("was nacked")
    } else if given_up.any(|own| is_by_alarm(own.at)) {
        Some("was given up")
    } else {
        is_by_alarm(failed).then_some("had its publisher closed")
    }
}
