//! The rules that a history must obey. They judge only what clients see, together with the times of
//! the faults, so they hold for any implementation of the broker.

mod availability;
mod conservation;
mod deliveries;
mod publishes;
mod queues;
mod restarts;
mod streams;
#[cfg(test)]
mod tests;
mod timeline;
mod wait_counts;
mod work_queues;

use std::time::Duration;

pub(crate) use self::availability::stalls;
use self::timeline::{Entry, Timeline};
use crate::history::{Check, ConnectionId, Event, MessageId, Record};
use crate::pipeline::Pipeline;

/// A broken rule.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) check: Check,
    pub(crate) at: Duration,
    pub(crate) text: String,
    /// The message whose history explains it.
    pub(crate) message: Option<MessageId>,
    /// The connection whose last events explain it.
    pub(crate) connection: Option<ConnectionId>,
}

impl Violation {
    fn of_run(check: Check, at: Duration, text: String) -> Self {
        Self {
            check,
            at,
            text,
            message: None,
            connection: None,
        }
    }

    fn of_message(check: Check, entry: &Entry, text: &str) -> Self {
        Self {
            check,
            at: entry.at,
            text: format!("m{} of {} {text}", entry.message, entry.queue.name()),
            message: Some(entry.message),
            connection: None,
        }
    }
}

/// What the rules need to know of a plan.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    pub(crate) group_size: usize,
    pub(crate) pipeline: Option<&'a Pipeline>,
}

/// The judgement of a run.
pub(crate) struct Verdict {
    /// Ordered by time.
    pub(crate) violations: Vec<Violation>,
    /// The longest wait for a confirm that [`Check::FailoverTime`] applies to.
    pub(crate) longest_stall: Duration,
}

/// Applies all rules. `is_drained` says whether consumers have emptied all queues.
pub(crate) fn judge(records: &[Record], setup: Setup<'_>, is_drained: bool) -> Verdict {
    let mut violations = Vec::new();
    for record in records {
        if let Event::Violated(check, text) = &record.event {
            violations.push(Violation::of_run(*check, record.at, text.clone()));
        }
    }
    let end = records.iter().position(|own| own.event == Event::Drained);
    let records = &records[..end.unwrap_or(records.len())];
    let timeline = Timeline::of(records, setup.group_size);
    if let Some(pipeline) = setup.pipeline {
        conservation::check(&timeline, pipeline, is_drained, &mut violations);
    }
    for entries in timeline.by_message.values() {
        publishes::check(&timeline, entries, is_drained, &mut violations);
        deliveries::check(&timeline, entries, &mut violations);
    }
    queues::check(&timeline, &mut violations);
    work_queues::check(&timeline, &mut violations);
    streams::check(records, &timeline, &mut violations);
    let longest_stall = availability::check(records, &timeline, &mut violations);
    violations.sort_by_key(|violation| violation.at);
    Verdict {
        violations,
        longest_stall,
    }
}
