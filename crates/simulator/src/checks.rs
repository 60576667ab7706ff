//! The rules that a history must obey. They judge only what clients see, together with the times of
//! the faults, so they hold for any implementation of the broker.

mod availability;
mod deliveries;
mod publishes;
mod queues;
mod streams;
#[cfg(test)]
mod tests;
mod timeline;

use std::time::Duration;

pub(crate) use self::availability::stalls;
use self::timeline::{Entry, Timeline};
use crate::history::{Check, ConnectionId, Event, MessageId, Record};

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

/// The judgement of a run.
pub(crate) struct Verdict {
    /// Ordered by time.
    pub(crate) violations: Vec<Violation>,
    /// The longest wait for a confirm that [`Check::FailoverTime`] applies to.
    pub(crate) longest_stall: Duration,
}

/// Applies all rules. `is_drained` says whether consumers have emptied all queues.
pub(crate) fn judge(records: &[Record], is_drained: bool) -> Verdict {
    let timeline = Timeline::of(records);
    let mut violations = Vec::new();
    for record in records {
        if let Event::Violated(check, text) = &record.event {
            violations.push(Violation {
                check: *check,
                at: record.at,
                text: text.clone(),
                message: None,
                connection: None,
            });
        }
    }
    for entries in timeline.by_message.values() {
        publishes::check(&timeline, entries, is_drained, &mut violations);
        deliveries::check(&timeline, entries, &mut violations);
    }
    queues::check(&timeline, &mut violations);
    streams::check(records, &timeline, &mut violations);
    let longest_stall = availability::check(records, &timeline, &mut violations);
    violations.sort_by_key(|violation| violation.at);
    Verdict {
        violations,
        longest_stall,
    }
}
