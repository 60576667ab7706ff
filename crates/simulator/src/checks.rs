//! The rules that a history must obey. They judge what clients see and what queues remove, together
//! with the times of the faults, so they hold for any implementation of the broker.

mod alarms;
mod availability;
mod classic_home;
mod conservation;
mod dead_letters;
mod deliveries;
mod epochs;
mod failures;
mod first_flags;
mod jobs;
mod overload;
mod plain;
mod publishes;
mod queues;
mod removals;
mod requests;
mod restarts;
mod streams;
#[cfg(test)]
mod tests;
mod timeline;
mod wait_counts;
mod work_queues;

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use self::availability::{FAILOVER_TIME, stalls};
pub(crate) use self::classic_home::ClassicHome;
pub(crate) use self::failures::{has_slowed_loop, has_suspect};
use self::timeline::{Entry, MessageCopy, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, ConnectionId, Event, Incarnation, MessageId, Record};
use crate::pipeline::Pipeline;
use crate::plan::Plan;
use crate::queues::Queue;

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
    pub(crate) queue: Option<Queue>,
}

impl Violation {
    fn of_run(check: Check, at: Duration, text: String) -> Self {
        Self {
            check,
            at,
            text,
            message: None,
            connection: None,
            queue: None,
        }
    }

    fn of_message(check: Check, entry: &Entry, text: &str) -> Self {
        let text = format!("m{} of {} {text}", entry.message, entry.queue.name());
        Self {
            message: Some(entry.message),
            queue: Some(entry.queue),
            ..Self::of_run(check, entry.at, text)
        }
    }

    fn of_queue(check: Check, at: Duration, queue: Incarnation, text: &str) -> Self {
        Self {
            queue: Some(queue.queue),
            ..Self::of_run(check, at, format!("{queue} {text}"))
        }
    }

    fn of_copy(check: Check, at: Duration, copy: &MessageCopy, text: &str) -> Self {
        let text = format!("m{} of {} {text}", copy.message, copy.queue);
        Self {
            message: Some(copy.message),
            queue: Some(copy.queue.queue),
            ..Self::of_run(check, at, text)
        }
    }
}

/// What the rules need to know of a plan.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    pub(crate) group_size: usize,
    pub(crate) pipeline: Option<&'a Pipeline>,
}

impl<'a> Setup<'a> {
    pub(crate) fn of(plan: &'a Plan) -> Self {
        Self {
            group_size: plan.group_size,
            pipeline: plan.pipeline.as_ref(),
        }
    }
}

/// The judgement of a run.
pub(crate) struct Verdict {
    /// Ordered by time.
    pub(crate) violations: Vec<Violation>,
    /// The longest wait for a confirm that [`Check::FailoverTime`] applies to.
    pub(crate) longest_stall: Duration,
    /// A line for each purge and deletion, with its request and its messages.
    pub(crate) attributions: Vec<String>,
    /// How often each excuse has applied.
    pub(crate) excuses: BTreeMap<Excuse, u64>,
}

impl Verdict {
    /// Adds a violation unless this excuse has applied.
    pub(crate) fn require(&mut self, excuse: Excuse) {
        if !self.excuses.contains_key(&excuse) {
            let text = format!("no check has needed the excuse {excuse}");
            let violation = Violation::of_run(Check::Script, timeline::NEVER, text);
            self.violations.push(violation);
        }
    }
}

/// Returns a message that was saved from the deletion of its queue, and that has not passed through the
/// default dead-letter queue yet. It may be in a file, where a look at the queues does not find it.
pub(crate) fn pending_from_deleted(records: &[Record], setup: Setup<'_>) -> Option<MessageId> {
    let timeline = Timeline::of(records, setup.group_size);
    removals::pending_unleased(&timeline)
        .or_else(|| dead_letters::pending_from_deleted(&timeline, setup.pipeline))
}

/// Returns whether a message without a confirm must still arrive somewhere.
pub(crate) fn has_pending_plain(records: &[Record], setup: Setup<'_>) -> bool {
    plain::has_pending(&Timeline::of(records, setup.group_size), setup.pipeline)
}

/// Applies all rules. `is_drained` says whether consumers have emptied all queues.
pub(crate) fn judge(records: &[Record], setup: Setup<'_>, is_drained: bool) -> Verdict {
    let end = records.iter().position(|own| own.event == Event::Drained);
    let (all, records) = (records, &records[..end.unwrap_or(records.len())]);
    let timeline = Timeline::of(records, setup.group_size);
    let mut violations = Vec::new();
    for record in all {
        match &record.event {
            Event::Violated(check, text) => {
                violations.push(Violation::of_run(*check, record.at, text.clone()));
            }
            Event::Excused(excuse) => timeline.count(*excuse),
            _ => {}
        }
    }
    if let Some(pipeline) = setup.pipeline {
        conservation::check(&timeline, pipeline, is_drained, &mut violations);
    }
    for entries in timeline.by_message.values() {
        publishes::check(&timeline, entries, is_drained, &mut violations);
        deliveries::check(&timeline, entries, &mut violations);
    }
    first_flags::check(&timeline, &mut violations);
    removals::check(&timeline, setup.pipeline, is_drained, &mut violations);
    let attributions = requests::check(&timeline, setup.pipeline, &mut violations);
    plain::check(&timeline, setup.pipeline, is_drained, &mut violations);
    jobs::check(&timeline, is_drained, &mut violations);
    alarms::check(&timeline, setup.pipeline, &mut violations);
    queues::check(&timeline, &mut violations);
    work_queues::check(&timeline, &mut violations);
    failures::check(&timeline, &mut violations);
    streams::check(records, &timeline, &mut violations);
    dead_letters::check_blocks(&timeline, is_drained, &mut violations);
    overload::check(records, &mut violations);
    epochs::check(records, &mut violations);
    let longest_stall = availability::check(records, &timeline, &mut violations);
    violations.sort_by_key(|violation| violation.at);
    Verdict {
        violations,
        longest_stall,
        attributions,
        excuses: timeline.into_excuses(),
    }
}
