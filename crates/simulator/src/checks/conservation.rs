//! The rules of a pipeline. Above all, each accepted message reaches its end, or is gone by a rule
//! that the seed has set, and the brokers' own counts agree with that.

use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::restarts::{may_interrupt_hop, may_repeat};
use super::timeline::{Entry, NEVER, Timeline};
use super::{Violation, wait_counts};
use crate::history::{Check, Step};
use crate::pipeline::{Action, DELAY, Entrance, Hop, Pipeline, Setting, Stage};
use crate::queues::{Queue, scheduled_delay};

/// Clocks are read in whole milliseconds, once for each delay.
pub(super) const CLOCK_RESOLUTION: Duration = Duration::from_millis(5);

/// A link moves back to its node within this time of a recovery, and "for a moment it may run on two
/// nodes" (`docs/shovels.md`).
const LINK_MOVE_TIME: Duration = Duration::from_secs(1);

/// What became of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Arrived,
    /// It was not accepted, and has not arrived.
    NotAccepted,
    /// A TTL, a length limit or a purge may have dropped it, and a broker must have counted that.
    Dropped,
    /// It was deleted with its queue, missed by a shovel from an exchange, or lost as an at-most-once dead letter.
    Uncounted,
    Lost,
}

pub(super) fn check(
    timeline: &Timeline,
    pipeline: &Pipeline,
    is_drained: bool,
    violations: &mut Vec<Violation>,
) {
    let mut fates = Vec::new();
    for entries in timeline.in_pipeline.values() {
        let Some(published) = check_origin(timeline, pipeline, entries, violations) else {
            continue;
        };
        let message = Message {
            timeline,
            pipeline,
            entries,
            published,
        };
        message.check_copies(violations);
        message.check_delays(violations);
        wait_counts::check(timeline, pipeline, entries, violations);
        if is_drained {
            fates.push(message.check_fate(violations));
        }
    }
    wait_counts::check_link_stops(timeline, pipeline, violations);
    if is_drained {
        check_counts(timeline, pipeline, &fates, violations);
    }
}

/// Returns the publish of a message, and reports a delivery or a return that it does not explain.
fn check_origin<'a>(
    timeline: &Timeline,
    pipeline: &Pipeline,
    entries: &'a [Entry],
    violations: &mut Vec<Violation>,
) -> Option<&'a Entry> {
    let published = entries.iter().find(|own| own.step == Step::Published);
    let redeclares = |own: &Action| matches!(own, Action::Redeclare | Action::RedeclareExchange);
    let may_lack_route = || {
        pipeline.actions.iter().any(redeclares)
            || pipeline.shovels_exchange()
                && may_interrupt_hop(timeline, Queue::Stage(0), entries[0].at..NEVER)
    };
    for entry in entries {
        let (check, text) = match entry.step {
            Step::Delivered { .. } if published.is_none_or(|own| own.at > entry.at) => {
                if entries[0].step == Step::Buffered {
                    (Check::Transaction, "was delivered without a commit")
                } else {
                    (Check::Invented, "was never published")
                }
            }
            Step::Returned if !may_lack_route() => {
                (Check::Topology, "was returned although it had a route")
            }
            _ => continue,
        };
        violations.push(Violation::of_message(check, entry, text));
    }
    published
}

struct Message<'a> {
    timeline: &'a Timeline,
    pipeline: &'a Pipeline,
    entries: &'a [Entry],
    published: &'a Entry,
}

impl Message<'_> {
    fn find(&self, step: Step, queue: impl Fn(Queue) -> bool) -> Option<&Entry> {
        let mut entries = self.entries.iter();
        entries.find(|own| own.step == step && queue(own.queue))
    }

    fn first_delivery(&self, queue: Queue) -> Option<&Entry> {
        let mut entries = self.entries.iter();
        entries.find(|own| own.queue == queue && matches!(own.step, Step::Delivered { .. }))
    }

    fn check_fate(&self, violations: &mut Vec<Violation>) -> Fate {
        let (last, stage) = self.pipeline.last();
        let confirmed = self.find(Step::Confirmed, |_| true);
        let accepted = confirmed.filter(|_| self.find(Step::Returned, |_| true).is_none());
        let is_end = |queue: Queue| queue == last || queue.is_default_dead_letter_queue();
        let fate = match accepted {
            _ if self.find(Step::Acked, is_end).is_some() => Fate::Arrived,
            None => Fate::NotAccepted,
            Some(_) => self.excuse().unwrap_or(Fate::Lost),
        };
        let Some(accepted) = accepted else {
            return fate;
        };
        if fate == Fate::Lost {
            let text = "was accepted and is gone, but did not reach the end of the pipeline";
            violations.push(Violation::of_message(Check::Lost, accepted, text));
        } else if stage.entrance.has_sibling()
            && self.first_delivery(last).is_some()
            && self
                .find(Step::Acked, |own| own == Queue::Sibling)
                .is_none()
            && !self.may_have_left_its_source()
        {
            let text = "has reached the last stage, but not its sibling";
            violations.push(Violation::of_message(Check::Lost, accepted, text));
        }
        fate
    }

    /// Returns how the message may be gone, by the settings and the actions of the seed.
    fn excuse(&self) -> Option<Fate> {
        let (pipeline, published_at) = (self.pipeline, self.published.at);
        if self.timeline.follows(Action::Redeclare, published_at) {
            return Some(Fate::Uncounted);
        }
        // An exchange "is read through an exclusive queue, so messages are lost while the shovel is
        // down" (`docs/reference/shovels.md`).
        if pipeline.shovels_exchange()
            && may_interrupt_hop(self.timeline, Queue::Stage(0), published_at..NEVER)
        {
            return Some(Fate::Uncounted);
        }
        // A crash can also lose a dead letter that is published only once.
        if pipeline.stages.iter().any(Stage::overflows_dead_letters) {
            return Some(Fate::Uncounted);
        }
        let has_rule =
            pipeline.drops_by(Setting::MessageTtl) || pipeline.drops_by(Setting::DropHead);
        (has_rule || self.timeline.follows(Action::Purge, published_at)).then_some(Fate::Dropped)
    }

    /// Returns whether a rule or a purge may have removed it from an earlier stage while one target
    /// had it and the other did not yet.
    fn may_have_left_its_source(&self) -> bool {
        let stages = &self.pipeline.stages;
        let drops = stages[..stages.len() - 1]
            .iter()
            .any(|stage| stage.drops_by(Setting::MessageTtl) || stage.has(Setting::DropHead));
        drops
            || self
                .find(Step::Acked, Queue::is_default_dead_letter_queue)
                .is_some()
            || stages.len() > 1 && self.timeline.follows(Action::Purge, self.published.at)
    }

    /// A message reaches a consumer again after its ack only if something was restarted.
    fn check_copies(&self, violations: &mut Vec<Violation>) {
        if self.pipeline.may_duplicate() {
            return;
        }
        for queue in [self.pipeline.last().0, Queue::Sibling] {
            let acked_at = self
                .find(Step::Acked, |own| own == queue)
                .map_or(NEVER, |own| own.at);
            let mut later = self
                .entries
                .iter()
                .filter(|own| own.queue == queue && own.at > acked_at);
            // "A message that is published while a link starts can arrive twice"
            // (`docs/reference/federation.md`), and a link may start long after its fault.
            let since = if self.pipeline.has_hop(Hop::FederatedExchange) {
                Duration::ZERO
            } else {
                self.published.at.saturating_sub(LINK_MOVE_TIME)
            };
            if let Some(again) = later.find(|own| matches!(own.step, Step::Delivered { .. }))
                && !may_repeat(self.timeline, self.pipeline, since..again.at)
            {
                let text = "was delivered again after its ack, although nothing has failed";
                violations.push(Violation::of_message(Check::Duplicate, again, text));
            }
        }
    }

    fn check_delays(&self, violations: &mut Vec<Violation>) {
        let delays = self.pipeline.stages.iter().map(|stage| {
            let expires = stage.hop == Some(Hop::Expiry) && !stage.has(Setting::DropHead);
            u32::from(expires) + u32::from(stage.entrance == Entrance::DelayedExchange)
        });
        let mut earliest = self.published.at + DELAY * delays.sum();
        // The time of a transaction's message counts from before its commit. The prober gives none.
        if self.pipeline.stages[0].has(Setting::Scheduled)
            && !self.timeline.connection(self.published).is_prober()
        {
            earliest = earliest.max(self.entries[0].at + scheduled_delay(self.published.message));
        }
        if let Some(delivery) = self.first_delivery(self.pipeline.last().0)
            && delivery.at + CLOCK_RESOLUTION < earliest
            && !self.timeline.has_clock_jump(Duration::ZERO..delivery.at)
        {
            let text = format!("was delivered {:?} early", earliest - delivery.at);
            violations.push(Violation::of_message(Check::TooEarly, delivery, &text));
        }
    }
}

/// Compares the messages that clients miss with the drops that all processes have counted.
fn check_counts(
    timeline: &Timeline,
    pipeline: &Pipeline,
    fates: &[Fate],
    violations: &mut Vec<Violation>,
) {
    let mut report = |text: String| violations.push(Violation::of_run(Check::Counts, NEVER, text));
    let mut counted = 0;
    for (reason, is_set) in [
        (
            RemovalReason::Expired,
            pipeline.drops_by(Setting::MessageTtl),
        ),
        (
            RemovalReason::MaxLength,
            pipeline.drops_by(Setting::DropHead),
        ),
        (
            RemovalReason::Purged,
            pipeline.actions.contains(&Action::Purge),
        ),
        (RemovalReason::Discarded, false),
    ] {
        let messages = timeline.removed.get(reason);
        counted += messages;
        if messages > 0 && !is_set {
            let name = reason.name();
            report(format!(
                "{messages} messages left as {name}, which the seed has not asked for"
            ));
        }
    }
    let count = |which: fn(Fate) -> bool| fates.iter().filter(|own| which(**own)).count() as u64;
    let (dropped, missing) = (
        count(|own| own == Fate::Dropped),
        count(|own| own != Fate::Arrived),
    );
    if counted < dropped {
        report(format!(
            "{dropped} accepted messages are gone, but the brokers count {counted} drops"
        ));
    }
    // A drop of a second copy is counted too.
    let is_exact = !pipeline.may_duplicate()
        && !pipeline.may_purge_original()
        && !may_repeat(timeline, pipeline, Duration::ZERO..NEVER);
    if is_exact && counted > missing {
        report(format!(
            "the brokers count {counted} drops, but only {missing} messages are gone"
        ));
    }
}
