//! The rule that waiting for a destination does not count towards a delivery limit. The quotations
//! are from `docs/reference/quorum-queues.md`, unless they name another page.

use std::ops::Range;
use std::time::Duration;

use super::Violation;
use super::restarts::{is_stage_touched, may_interrupt_hop, may_repeat};
use super::timeline::{Entry, Timeline};
use crate::excuse::Excuse;
use crate::history::{Check, Step};
use crate::pipeline::{Action, Hop, Pipeline, Site, Stage, StageKind};
use crate::queues::Queue;

/// Judges the entries of one message.
pub(super) fn check(
    timeline: &Timeline,
    pipeline: &Pipeline,
    entries: &[Entry],
    violations: &mut Vec<Violation>,
) {
    for (queue, stage) in pipeline.stages() {
        // The consumers of the last stage requeue.
        let Some((next, target)) = pipeline.after(queue) else {
            continue;
        };
        let hop = HopOfMessage {
            timeline,
            pipeline,
            entries,
            queue,
            stage,
            next,
            may_refuse: pipeline.may_refuse(target),
        };
        hop.check_exhaustion(violations);
        hop.check_worker_counts(violations);
    }
}

/// A link that only waits gives its source no reason to count, so it never gets near the limit.
pub(super) fn check_link_stops(
    timeline: &Timeline,
    pipeline: &Pipeline,
    violations: &mut Vec<Violation>,
) {
    for (&source, &at) in &timeline.link_stops {
        if !may_near_limit(
            timeline,
            pipeline,
            source,
            oldest_publish(timeline, pipeline, at)..at,
        ) {
            let name = source.name();
            let text = format!("a link has got near the delivery limit of {name} by waiting");
            violations.push(Violation::of_run(Check::WaitCount, at, text));
        }
    }
}

/// Returns when the oldest message was published that has not arrived at this time.
fn oldest_publish(timeline: &Timeline, pipeline: &Pipeline, at: Duration) -> Duration {
    let has_arrived =
        |own: &Entry| own.queue == pipeline.last().0 && own.step == Step::Acked && own.at < at;
    let messages = timeline.in_pipeline.values();
    let waiting = messages.filter(|entries| !entries.iter().any(has_arrived));
    waiting.map(|entries| entries[0].at).fold(at, Duration::min)
}

/// Returns whether the manual allows that the link from this stage has returned messages in this time.
/// The quotations are from `docs/reference/shovels.md`.
fn may_near_limit(
    timeline: &Timeline,
    pipeline: &Pipeline,
    source: Queue,
    time: Range<Duration>,
) -> bool {
    let (Some(stage), Some(_)) = (pipeline.stage(source), pipeline.after(source)) else {
        return false;
    };
    // "A pause, an edit, a move and a restart of the node can each cost one more delivery." A link that
    // is held back does not run after these, so its start is not recorded.
    let mut actions = [Action::PauseLink, Action::EditLink, Action::EditLinkOften].into_iter();
    let is_interrupted = actions.any(|action| timeline.has_action(action, time.clone()))
        // "It is restarted, loses its source or reaches the consumer timeout".
        || may_interrupt_hop(timeline, source, time)
        || stage.has_link_timeout();
    timeline.excuses(Excuse::InterruptedLink, is_interrupted)
}

/// The way of one message from a stage to the next.
struct HopOfMessage<'a> {
    timeline: &'a Timeline,
    pipeline: &'a Pipeline,
    entries: &'a [Entry],
    queue: Queue,
    stage: &'a Stage,
    next: Queue,
    /// Whether something else than flow control can refuse the message at the next stage. A worker then
    /// requeues it, and that is exempt only "after flow control has refused one of its publishes or commits".
    may_refuse: bool,
}

impl HopOfMessage<'_> {
    fn has_worker(&self) -> bool {
        matches!(self.stage.hop, Some(Hop::ConfirmThenAck | Hop::Transaction))
    }

    /// Returns the deliveries to the stage's clients, each with its count.
    fn deliveries(&self) -> impl Iterator<Item = (&Entry, u32)> + Clone {
        let own = self.entries.iter().filter(|own| own.queue == self.queue);
        own.filter_map(|entry| match entry.step {
            Step::Delivered { count, redelivered } => Some((entry, count * u32::from(redelivered))),
            _ => None,
        })
    }

    fn check_exhaustion(&self, violations: &mut Vec<Violation>) {
        let exhausted = self.entries.iter().find(
            |own| matches!(own.step, Step::Exhausted(stage) if Queue::Stage(stage) == self.queue),
        );
        let Some(entry) = exhausted else {
            return;
        };
        let time = self.entries[0].at..entry.at;
        let is_explained = match self.stage.hop {
            Some(Hop::Rejection) => true,
            _ if self.has_worker() => self.has_fault(time),
            // A link stops before it reaches the limit of another broker.
            _ if self.stage.site == Site::Remote => false,
            // "Unless a node of the source crashes or becomes unreachable" (`docs/reference/shovels.md`).
            _ => self.timeline.excuses(
                Excuse::CountInFault,
                is_stage_touched(self.timeline, self.queue, time.clone())
                    || self.timeline.has_disturbed_link(self.queue, time),
            ),
        };
        if !is_explained {
            let name = self.queue.name();
            let text = format!("has used up the delivery limit of {name} by waiting");
            violations.push(Violation::of_message(Check::WaitCount, entry, &text));
        }
    }

    fn check_worker_counts(&self, violations: &mut Vec<Violation>) {
        if !self.has_worker() || self.stage.kind != StageKind::Quorum || self.may_refuse {
            return;
        }
        let deliveries = self.deliveries();
        for ((first, before), (second, after)) in deliveries.clone().zip(deliveries.skip(1)) {
            if after > before && !self.has_fault(first.at..second.at) && !self.may_be_copies(second)
            {
                let text = format!("has counted c{}'s wait as a delivery", first.connection);
                violations.push(Violation::of_message(Check::WaitCount, second, &text));
            }
        }
    }

    /// Returns whether the worker may have lost its deliveries to a fault, or was kept waiting or
    /// refused by one or by an election. The delivery may then count: the manual exempts only a connection
    /// "whose publishes are blocked or rate-limited", and at a crash it "counts as a lost connection".
    fn has_fault(&self, time: Range<Duration>) -> bool {
        let is_touched = |queue| is_stage_touched(self.timeline, queue, time.clone());
        let has_sibling = self
            .pipeline
            .stage(self.next)
            .is_some_and(|own| own.entrance.has_sibling());
        let applies = is_touched(self.queue)
            || is_touched(self.next)
            || has_sibling && is_touched(Queue::Sibling);
        self.timeline.excuses(Excuse::CountInFault, applies)
    }

    /// Returns whether the stage may have got the message twice. Each copy has a count of its own.
    fn may_be_copies(&self, until: &Entry) -> bool {
        let stages = self.pipeline.stages();
        let mut earlier = stages
            .take_while(|(queue, _)| *queue != self.queue)
            .peekable();
        let (timeline, time) = (self.timeline, self.entries[0].at..until.at);
        earlier.peek().is_some()
            && (timeline.excuses(
                Excuse::InterruptedHop,
                may_repeat(timeline, self.pipeline, time),
            ) || timeline.excuses(
                Excuse::RetriedHop,
                earlier.any(|(_, stage)| stage.has_consumer_timeout()),
            ))
    }
}
