//! Compares a queue's logical size with its capacity, with hysteresis, to decide whether it is
//! overfull.
//!
//! Admission follows [`Fullness::is_overfull`] immediately. Log lines and signals to clients follow
//! the reported [`FullnessChange`]s instead. These are rate-limited if the capacity equals the
//! resume capacity, because the state can then flip with every message.

use crate::settings::{Overflow, QueueSettings};
use crate::time::{Millis, Timestamp};

/// Minimum time between two reported changes of a queue without hysteresis, unless its size has
/// dropped a whole message below the capacity.
const REPORT_INTERVAL_MS: u64 = 1_000;

const UNLIMITED: u64 = u64::MAX;

/// The sizes at which a queue becomes overfull and underfull. Exceeding either capacity makes it
/// overfull. It becomes underfull when both measures are at or below their resume values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapacityLimits {
    bytes: u64,
    resume_bytes: u64,
    messages: u64,
    resume_messages: u64,
}

impl CapacityLimits {
    /// Returns the limits for these settings, or `None` if the queue never holds publishers.
    pub fn of(settings: &QueueSettings) -> Option<Self> {
        let some = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
        let (bytes, messages) = (
            some(settings.capacity_bytes),
            some(settings.capacity_messages),
        );
        if settings.overflow == Overflow::FlowToDisk || (bytes, messages) == (None, None) {
            return None;
        }
        let (bytes, messages) = (bytes.unwrap_or(UNLIMITED), messages.unwrap_or(UNLIMITED));
        let eighty_percent = match messages {
            UNLIMITED => UNLIMITED,
            messages => messages - messages.div_ceil(5),
        };
        Some(Self {
            bytes,
            resume_bytes: settings
                .flow_resume_capacity_bytes
                .map_or(bytes, |resume| resume.min(bytes)),
            messages,
            resume_messages: settings
                .flow_resume_messages
                .map_or(eighty_percent, |resume| resume.min(messages)),
        })
    }

    /// Returns the bytes above which the queue is overfull. `u64::MAX` means no limit.
    pub fn capacity_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the bytes at or below which the queue is underfull.
    pub fn resume_bytes(&self) -> u64 {
        self.resume_bytes
    }

    /// Returns the message count above which the queue is overfull. `u64::MAX` means no limit.
    pub fn capacity_messages(&self) -> u64 {
        self.messages
    }

    /// Returns the message count at or below which the queue is underfull.
    pub fn resume_messages(&self) -> u64 {
        self.resume_messages
    }

    fn is_over(&self, bytes: u64, messages: u64) -> bool {
        bytes > self.bytes || messages > self.messages
    }

    // Qpid: its handbook says "less than", and its code "not above". With the former, a resume
    // capacity of 0 would never resume.
    fn is_under(&self, bytes: u64, messages: u64) -> bool {
        bytes <= self.resume_bytes && messages <= self.resume_messages
    }

    fn has_hysteresis(&self) -> bool {
        let bytes = self.bytes == UNLIMITED || self.resume_bytes < self.bytes;
        let messages = self.messages == UNLIMITED || self.resume_messages < self.messages;
        bytes && messages
    }

    /// Returns whether the size is at least one average message below both capacities.
    fn is_one_message_under(&self, bytes: u64, messages: u64) -> bool {
        let average = bytes.checked_div(messages).unwrap_or(0).max(1);
        let bytes_under = self.bytes == UNLIMITED || bytes.saturating_add(average) <= self.bytes;
        let messages_under = self.messages == UNLIMITED || messages < self.messages;
        bytes_under && messages_under
    }
}

/// A change between overfull and underfull that should be logged and signalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullnessChange {
    /// The queue has started to hold its publishers.
    Overfull,
    /// The queue has stopped holding its publishers.
    Underfull,
}

/// Tracks whether a queue is overfull, and which state was last reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fullness {
    limits: Option<CapacityLimits>,
    overfull: bool,
    /// See `set_backlog`.
    cannot_drain: bool,
    /// The state that was last reported. `reported_at` is the time of that report.
    reported_overfull: bool,
    reported_at: Option<Timestamp>,
    overfull_at: Option<Timestamp>,
    times_overfull: u64,
    overfull_ms: u64,
}

impl Fullness {
    /// Creates the state of a queue that has these limits and is not overfull.
    pub fn new(limits: Option<CapacityLimits>) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Returns the limits, or `None` if the queue never holds publishers.
    pub fn limits(&self) -> Option<CapacityLimits> {
        self.limits
    }

    /// Replaces the limits. Call [`Fullness::update`] afterwards.
    pub fn set_limits(&mut self, limits: Option<CapacityLimits>) {
        self.limits = limits;
    }

    /// Notes the number of ready messages, and the size of the scheduled and delayed ones. If
    /// consumers have taken all they can and the rest exceeds the resume level, the queue resumes
    /// below its capacity. Call [`Fullness::update`] afterwards.
    pub fn set_backlog(&mut self, ready: u64, delayed_bytes: u64, delayed: u64) {
        let exceeds = |limits: CapacityLimits| !limits.is_under(delayed_bytes, delayed);
        self.cannot_drain = ready == 0 && self.limits.is_some_and(exceeds);
    }

    /// Returns whether new messages must be parked.
    pub fn is_overfull(&self) -> bool {
        self.overfull
    }

    /// Returns whether the last reported state is overfull. Signals to clients follow this state.
    pub fn is_reported_overfull(&self) -> bool {
        self.reported_overfull
    }

    /// Returns when the queue became overfull, or `None` if it is not overfull.
    pub fn overfull_since(&self) -> Option<Timestamp> {
        self.overfull_at.filter(|_| self.overfull)
    }

    /// Returns how often the queue has become overfull.
    pub fn times_overfull(&self) -> u64 {
        self.times_overfull
    }

    /// Returns the total time that the queue has been overfull, in milliseconds.
    pub fn overfull_ms(&self, now: Timestamp) -> u64 {
        let current = self.overfull_since().map_or(0, |since| now.since(since).0);
        self.overfull_ms + current
    }

    /// Returns whether a change has not been reported yet. If so, call [`Fullness::update`] again
    /// later.
    pub fn has_unreported_change(&self) -> bool {
        self.reported_overfull != self.overfull
    }

    /// Updates the state after the queue's size has changed or time has passed. Returns the change
    /// to report, if any.
    pub fn update(&mut self, now: Timestamp, bytes: u64, messages: u64) -> Option<FullnessChange> {
        let Some(limits) = self.limits else {
            self.set_overfull(now, false);
            return self.report(now);
        };
        let is_drained = self.cannot_drain && bytes < limits.bytes && messages < limits.messages;
        if !self.overfull && limits.is_over(bytes, messages) {
            self.set_overfull(now, true);
        } else if self.overfull && (is_drained || limits.is_under(bytes, messages)) {
            self.set_overfull(now, false);
        }
        if !self.has_unreported_change() {
            return None;
        }
        let waited = self
            .reported_at
            .is_none_or(|at| now.since(at) >= Millis(REPORT_INTERVAL_MS));
        let moved = !self.overfull && limits.is_one_message_under(bytes, messages);
        if limits.has_hysteresis() || waited || moved {
            self.report(now)
        } else {
            None
        }
    }

    fn set_overfull(&mut self, now: Timestamp, overfull: bool) {
        if self.overfull == overfull {
            return;
        }
        if overfull {
            self.times_overfull += 1;
            self.overfull_at = Some(now);
        } else {
            self.overfull_ms = self.overfull_ms(now);
        }
        self.overfull = overfull;
    }

    fn report(&mut self, now: Timestamp) -> Option<FullnessChange> {
        if !self.has_unreported_change() {
            return None;
        }
        self.reported_overfull = self.overfull;
        self.reported_at = Some(now);
        Some(if self.overfull {
            FullnessChange::Overfull
        } else {
            FullnessChange::Underfull
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduled_messages_do_not_keep_a_queue_blocked_below_its_capacity() {
        let mut fullness = Fullness::new(CapacityLimits::of(&settings(100, Some(80))));
        for (ready, scheduled, is_overfull) in [
            (16, 85, true),
            (1, 85, true),
            (0, 85, false),
            (0, 101, true),
        ] {
            fullness.set_backlog(ready, scheduled, scheduled);
            fullness.update(Timestamp(1), ready + scheduled, ready + scheduled);
            assert_eq!(fullness.is_overfull(), is_overfull, "{ready}, {scheduled}");
        }
    }

    fn settings(capacity: u64, resume: Option<u64>) -> QueueSettings {
        QueueSettings {
            capacity_bytes: Some(capacity),
            flow_resume_capacity_bytes: resume,
            ..QueueSettings::default()
        }
    }

    fn of(settings: &QueueSettings) -> Fullness {
        Fullness::new(CapacityLimits::of(settings))
    }

    #[test]
    fn a_queue_is_overfull_above_its_capacity_and_underfull_at_its_resume_capacity() {
        let mut queue = of(&settings(1_000, Some(800)));
        assert_eq!(queue.update(Timestamp(0), 1_000, 5), None);
        assert_eq!(
            queue.update(Timestamp(0), 1_200, 6),
            Some(FullnessChange::Overfull)
        );
        assert_eq!(queue.update(Timestamp(0), 801, 4), None);
        assert!(queue.is_overfull());
        assert_eq!(
            queue.update(Timestamp(0), 800, 4),
            Some(FullnessChange::Underfull)
        );
        assert!(!queue.is_overfull());
        assert_eq!(queue.times_overfull(), 1);
    }

    #[test]
    fn a_resume_capacity_of_zero_resumes_when_the_queue_is_empty() {
        let mut queue = of(&settings(100, Some(0)));
        queue.update(Timestamp(0), 101, 1);
        assert_eq!(
            queue.update(Timestamp(0), 0, 0),
            Some(FullnessChange::Underfull)
        );
    }

    #[test]
    fn either_measure_over_is_overfull_and_both_under_end_it() {
        let mut queue = of(&QueueSettings {
            capacity_messages: Some(10),
            ..settings(1_000, Some(500))
        });
        assert_eq!(
            queue.update(Timestamp(0), 10, 11),
            Some(FullnessChange::Overfull)
        );
        assert_eq!(queue.update(Timestamp(0), 10, 9), None);
        // The resume count defaults to 80 % of the ten messages.
        assert_eq!(queue.update(Timestamp(0), 600, 8), None);
        assert_eq!(
            queue.update(Timestamp(0), 500, 8),
            Some(FullnessChange::Underfull)
        );
    }

    #[test]
    fn without_a_gap_admission_changes_at_once_and_is_reported_after_a_message_or_a_second() {
        let mut queue = of(&settings(1_000, None));
        assert_eq!(
            queue.update(Timestamp(0), 1_001, 10),
            Some(FullnessChange::Overfull)
        );
        assert_eq!(queue.update(Timestamp(1), 1_000, 10), None);
        assert!(!queue.is_overfull() && queue.has_unreported_change());
        // One average message below the capacity.
        assert_eq!(
            queue.update(Timestamp(2), 900, 9),
            Some(FullnessChange::Underfull)
        );
        assert_eq!(queue.update(Timestamp(3), 1_001, 10), None);
        assert!(queue.is_overfull());
        assert_eq!(
            queue.update(Timestamp(1_002), 1_001, 10),
            Some(FullnessChange::Overfull)
        );
    }

    #[test]
    fn taking_the_capacity_away_ends_the_overfull_state() {
        let mut queue = of(&settings(10, None));
        queue.update(Timestamp(0), 11, 1);
        queue.set_limits(None);
        assert_eq!(
            queue.update(Timestamp(5), 11, 1),
            Some(FullnessChange::Underfull)
        );
        assert_eq!(queue.overfull_ms(Timestamp(100)), 5);
    }

    #[test]
    fn no_capacity_and_flow_to_disk_block_no_publisher() {
        assert_eq!(CapacityLimits::of(&QueueSettings::default()), None);
        assert_eq!(CapacityLimits::of(&settings(0, None)), None);
        let to_disk = QueueSettings {
            overflow: Overflow::FlowToDisk,
            ..settings(10, None)
        };
        assert_eq!(CapacityLimits::of(&to_disk), None);
    }

    #[test]
    fn a_resume_capacity_above_the_capacity_counts_as_the_capacity() {
        let limits = CapacityLimits::of(&settings(10, Some(20))).unwrap();
        assert_eq!(limits.resume_bytes(), 10);
    }
}
