//! The state machine of a run. It does no I/O: it takes the time and the counters, and returns
//! directives for the connections.
//!
//! A run has four phases. In `Subscribing`, producers wait until the consumers have subscribed,
//! unless consuming is delayed. `Publishing` lasts until every producer has stopped and received
//! its outstanding confirms. `Draining` waits for the published messages to arrive, and records how
//! that wait ended, which decides whether missing messages count as lost. In `Finishing`, consumers
//! settle and close. A run that makes no progress for too long is abandoned.

use crate::clock::{NS_PER_MS, NS_PER_SECOND, seconds_to_ns};
use crate::control::{Directive, Directives};
use crate::options::LoadOptions;
use crate::stats::Counts;

/// A run that makes no progress for this long is abandoned.
const STALL_NS_MAX: u64 = 120 * NS_PER_SECOND;
/// How long a verified run waits for duplicates after all messages have arrived.
const LATE_DUPLICATE_NS: u64 = 300 * NS_PER_MS;
/// How long consumers may take to settle and close.
const FINISH_NS_MAX: u64 = 10 * NS_PER_SECOND;

/// The limits and delays that control the phases.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule {
    pub(crate) producers: u64,
    pub(crate) consumers: u64,
    pub(crate) messages: Option<u64>,
    pub(crate) time_ns: Option<u64>,
    pub(crate) consume_after: Option<u64>,
    pub(crate) consume_delay_ns: Option<u64>,
    pub(crate) publish_delay_ns: u64,
    pub(crate) drain_ns_max: u64,
    pub(crate) idle_ns_max: u64,
    pub(crate) verify: bool,
    /// Whether bodies carry sequence numbers, so that distinct messages can be counted.
    pub(crate) has_sequence_numbers: bool,
    /// How many queues receive each message.
    pub(crate) copies: u64,
}

impl Schedule {
    pub(crate) fn of(load: &LoadOptions, producers: usize, consumers: usize, copies: u64) -> Self {
        Self {
            producers: producers as u64,
            consumers: consumers as u64,
            messages: load.messages,
            time_ns: load.time.map(seconds_to_ns),
            consume_after: load.consume_after,
            consume_delay_ns: load.consume_delay.map(seconds_to_ns),
            publish_delay_ns: load.publish_delay.map_or(0, seconds_to_ns),
            drain_ns_max: seconds_to_ns(load.drain),
            idle_ns_max: seconds_to_ns(load.idle),
            verify: load.verify,
            has_sequence_numbers: load.size.smallest() >= crate::body::IDENTITY_BYTES,
            copies,
        }
    }
}

/// How the wait for the published messages ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DrainOutcome {
    /// All messages arrived.
    Complete,
    /// Messages are missing, but none arrived for the idle timeout.
    Idle,
    /// The drain timed out while messages were still arriving.
    TimedOut,
    /// The run has no consumers or no producers, so there was no drain.
    Skipped,
    /// The user interrupted the run, or it was abandoned.
    Interrupted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Consumers subscribe while producers wait for them.
    Subscribing,
    Publishing,
    Draining {
        since_ns: u64,
        complete_ns: Option<u64>,
    },
    Finishing {
        since_ns: u64,
        drain: DrainOutcome,
    },
}

#[derive(Debug)]
pub(crate) struct PhaseMachine {
    schedule: Schedule,
    phase: Phase,
    directives: Directives,
    start_ns: u64,
    stop_ns: Option<u64>,
    last_counts: Counts,
    last_progress_ns: u64,
    last_arrival_ns: u64,
    interrupted: bool,
    stalled: bool,
}

impl PhaseMachine {
    pub(crate) fn new(schedule: Schedule, start_ns: u64) -> Self {
        Self {
            schedule,
            phase: Phase::Subscribing,
            directives: Directives::wait(),
            start_ns,
            stop_ns: None,
            last_counts: Counts::default(),
            last_progress_ns: start_ns,
            last_arrival_ns: start_ns,
            interrupted: false,
            stalled: false,
        }
    }

    /// Advances the state machine and returns the current directives.
    pub(crate) fn step(&mut self, now_ns: u64, counts: &Counts) -> Directives {
        self.track_progress(now_ns, counts);
        self.start_consumers_if_due(now_ns, counts);
        match self.phase {
            Phase::Subscribing => self.subscribing(now_ns, counts),
            Phase::Publishing => self.publishing(now_ns, counts),
            Phase::Draining {
                since_ns,
                complete_ns,
            } => self.draining(now_ns, counts, since_ns, complete_ns),
            Phase::Finishing { since_ns, .. } => {
                let late = now_ns.saturating_sub(since_ns) > FINISH_NS_MAX;
                self.directives.abandon |= late;
            }
        }
        self.directives
    }

    /// Handles a signal. The first stops publishing and waits only for outstanding confirms. The
    /// second abandons the run.
    pub(crate) fn interrupt(&mut self, now_ns: u64) {
        if self.interrupted {
            self.directives.abandon = true;
        }
        self.interrupted = true;
        self.directives.publish = Directive::Stop;
        self.stop_ns.get_or_insert(now_ns);
    }

    /// Returns how the drain ended; `None` until it has.
    pub(crate) fn drain(&self) -> Option<DrainOutcome> {
        match self.phase {
            Phase::Finishing { drain, .. } => Some(drain),
            _ => None,
        }
    }

    /// Returns whether the run was abandoned for lack of progress.
    pub(crate) fn stalled(&self) -> bool {
        self.stalled
    }

    /// Returns whether publishing and draining are over and the connections are closing.
    pub(crate) fn is_finishing(&self) -> bool {
        matches!(self.phase, Phase::Finishing { .. })
    }

    fn track_progress(&mut self, now_ns: u64, counts: &Counts) {
        if counts.consumed + counts.requeued
            != self.last_counts.consumed + self.last_counts.requeued
        {
            self.last_arrival_ns = now_ns;
        }
        // Empty replies to `basic.get` are not progress.
        let moving = Counts {
            empty_gets: 0,
            ..*counts
        };
        if moving != self.last_counts {
            self.last_counts = moving;
            self.last_progress_ns = now_ns;
        }
        let idle_ns = now_ns.saturating_sub(self.last_progress_ns);
        let waits_for_broker = match self.phase {
            Phase::Subscribing => self.directives.consume != Directive::Wait,
            _ => self.schedule.producers > 0,
        };
        if idle_ns > STALL_NS_MAX && waits_for_broker && !self.is_finishing() {
            self.stalled = true;
            self.give_up(now_ns);
        }
    }

    fn give_up(&mut self, now_ns: u64) {
        self.directives.abandon = true;
        self.phase = Phase::Finishing {
            since_ns: now_ns,
            drain: DrainOutcome::Interrupted,
        };
    }

    fn start_consumers_if_due(&mut self, now_ns: u64, counts: &Counts) {
        if self.directives.consume != Directive::Wait {
            return;
        }
        let elapsed_ns = now_ns.saturating_sub(self.start_ns);
        let all_published = matches!(self.phase, Phase::Draining { .. });
        let due = match (self.schedule.consume_after, self.schedule.consume_delay_ns) {
            (Some(after), _) => counts.published >= after || all_published,
            (None, Some(delay_ns)) => elapsed_ns >= delay_ns,
            (None, None) => true,
        };
        if due {
            self.directives.consume = Directive::Go { since_ns: now_ns };
        }
    }

    fn subscribing(&mut self, now_ns: u64, counts: &Counts) {
        let consumers_come_first =
            self.schedule.consume_after.is_none() && self.schedule.consume_delay_ns.is_none();
        let are_ready = counts.consumers_ready >= self.schedule.consumers;
        if self.interrupted {
            self.phase = Phase::Publishing;
            return;
        }
        if consumers_come_first && !are_ready {
            return;
        }
        let since_start_ns = now_ns.saturating_sub(self.start_ns);
        if self.schedule.producers > 0 && since_start_ns < self.schedule.publish_delay_ns {
            return;
        }
        self.directives.publish = Directive::Go { since_ns: now_ns };
        self.phase = Phase::Publishing;
    }

    fn publishing(&mut self, now_ns: u64, counts: &Counts) {
        if self.schedule.producers == 0 {
            return self.only_consuming(now_ns, counts);
        }
        let began_ns = match self.directives.publish {
            Directive::Go { since_ns } => Some(since_ns),
            _ => None,
        };
        if let (Some(began_ns), Some(time_ns)) = (began_ns, self.schedule.time_ns)
            && now_ns.saturating_sub(began_ns) >= time_ns
        {
            self.directives.publish = Directive::Stop;
            self.stop_ns = Some(now_ns);
        }
        if counts.producers_done >= self.schedule.producers {
            self.last_arrival_ns = now_ns;
            self.phase = Phase::Draining {
                since_ns: now_ns,
                complete_ns: None,
            };
            return;
        }
        // Stopped producers wait for their confirms, but only for a limited time.
        let timeout_ns = self.schedule.drain_ns_max.max(self.schedule.idle_ns_max);
        if self.stop_ns.is_some() && now_ns.saturating_sub(self.last_progress_ns) > timeout_ns {
            self.stalled = true;
            self.give_up(now_ns);
        }
    }

    fn only_consuming(&mut self, now_ns: u64, counts: &Counts) {
        let began_ns = match self.directives.consume {
            Directive::Go { since_ns } => since_ns,
            _ => now_ns,
        };
        let enough = (self.schedule.messages).is_some_and(|messages| counts.consumed >= messages);
        let elapsed_ns = now_ns.saturating_sub(began_ns);
        let over = (self.schedule.time_ns).is_some_and(|time_ns| elapsed_ns >= time_ns);
        if enough || over || self.interrupted {
            self.finish(now_ns, DrainOutcome::Skipped);
        }
    }

    fn draining(&mut self, now_ns: u64, counts: &Counts, since_ns: u64, complete_ns: Option<u64>) {
        if self.schedule.consumers == 0 {
            return self.finish(now_ns, DrainOutcome::Skipped);
        }
        if self.interrupted {
            return self.finish(now_ns, DrainOutcome::Interrupted);
        }
        if self.arrived(counts) >= self.expected(counts) {
            let complete_ns = complete_ns.unwrap_or(now_ns);
            let listened_ns = now_ns.saturating_sub(complete_ns);
            if !self.schedule.verify || listened_ns >= LATE_DUPLICATE_NS {
                return self.finish(now_ns, DrainOutcome::Complete);
            }
            self.phase = Phase::Draining {
                since_ns,
                complete_ns: Some(complete_ns),
            };
            return;
        }
        let consuming_since_ns = match self.directives.consume {
            Directive::Go { since_ns } => since_ns,
            // Consuming has not started, so the idle timeout does not run yet.
            _ => now_ns,
        };
        let quiet_since_ns = self.last_arrival_ns.max(consuming_since_ns);
        if now_ns.saturating_sub(quiet_since_ns) > self.schedule.idle_ns_max {
            return self.finish(now_ns, DrainOutcome::Idle);
        }
        let drained_ns = now_ns.saturating_sub(since_ns.max(consuming_since_ns));
        if !self.schedule.verify && drained_ns > self.schedule.drain_ns_max {
            self.finish(now_ns, DrainOutcome::TimedOut);
        }
    }

    fn finish(&mut self, now_ns: u64, drain: DrainOutcome) {
        self.directives.publish = Directive::Stop;
        self.directives.consume = Directive::Stop;
        self.phase = Phase::Finishing {
            since_ns: now_ns,
            drain,
        };
    }

    fn expected(&self, counts: &Counts) -> u64 {
        let routed = counts
            .published
            .saturating_sub(counts.nacked + counts.returned);
        routed * self.schedule.copies
    }

    fn arrived(&self, counts: &Counts) -> u64 {
        if self.schedule.has_sequence_numbers {
            counts.distinct
        } else {
            counts.consumed
        }
    }
}

#[cfg(test)]
#[path = "state_machine_tests.rs"]
mod tests;
