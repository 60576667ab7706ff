//! Decides which of the queues without consumers are growing.

use broker::admin::QueueSelection;
use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;

/// A backlog is reported once it has been growing for this long.
const GROWING_MS: u64 = 60_000;
/// It is reported sooner if it has grown by this many messages.
const GROWING_MESSAGES: u64 = 1_000;
/// A backlog that has not grown for this long is no longer growing.
const STEADY_MS: u64 = 300_000;

/// The ready messages of the queues that have some, and no consumers on this node.
#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    /// `None` during the first check.
    previous: Option<FxHashMap<QueueId, Backlog>>,
    current: FxHashMap<QueueId, Backlog>,
}

#[derive(Clone, Copy, Debug)]
struct Backlog {
    /// The ready messages before the growth began.
    baseline: u64,
    ready: u64,
    /// When the first and the latest increase were observed.
    increases_ms: Option<(u64, u64)>,
}

/// How a backlog has grown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Growth {
    pub(crate) since_ms: u64,
    pub(crate) added: u64,
}

impl Backlog {
    fn steady(ready: u64) -> Self {
        Self {
            baseline: ready,
            ready,
            increases_ms: None,
        }
    }

    fn updated(self, ready: u64, now_ms: u64) -> Self {
        if ready > self.ready {
            let first_ms = self.increases_ms.map_or(now_ms, |(first_ms, _)| first_ms);
            return Self {
                ready,
                increases_ms: Some((first_ms, now_ms)),
                ..self
            };
        }
        let is_recent = |(_, last_ms): (u64, u64)| now_ms.saturating_sub(last_ms) < STEADY_MS;
        // After a decrease, something other than a consumer takes the messages.
        if ready == self.ready && self.increases_ms.is_some_and(is_recent) {
            self
        } else {
            Self::steady(ready)
        }
    }

    fn growth(self) -> Option<Growth> {
        let (since_ms, last_ms) = self.increases_ms?;
        let added = self.ready - self.baseline;
        let is_growing =
            last_ms.saturating_sub(since_ms) >= GROWING_MS || added >= GROWING_MESSAGES;
        is_growing.then_some(Growth { since_ms, added })
    }
}

impl Backlogs {
    /// Records a queue's ready messages, and returns its growth if that is to be reported.
    ///
    /// `arrived` is how many of them are known to have arrived while it had no consumers. It counts
    /// if the previous check did not observe the queue. What the first check finds was recovered
    /// from disk, and is no growth.
    pub(crate) fn observe(
        &mut self,
        queue: QueueId,
        ready: u64,
        arrived: u64,
        now_ms: u64,
    ) -> Option<Growth> {
        let before = match &self.previous {
            Some(previous) => {
                let unobserved = Backlog::steady(ready.saturating_sub(arrived));
                previous.get(&queue).copied().unwrap_or(unobserved)
            }
            None => Backlog::steady(ready),
        };
        let backlog = before.updated(ready, now_ms);
        self.current.insert(queue, backlog);
        backlog.growth()
    }

    /// Records the messages of a replica that another node leads, so that they do not count as
    /// growth when this node becomes the leader.
    pub(crate) fn observe_follower(&mut self, queue: QueueId, ready: u64) {
        self.current.insert(queue, Backlog::steady(ready));
    }

    /// Forgets the selected queues that this check did not observe.
    pub(crate) fn end_check(&mut self, selection: &QueueSelection) {
        let current = std::mem::take(&mut self.current);
        if let (QueueSelection::Changed(queues), Some(previous)) = (selection, &mut self.previous) {
            queues.iter().for_each(|queue| _ = previous.remove(queue));
            previous.extend(current);
        } else {
            self.previous = Some(current);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a check for each pair of a time in seconds and the ready messages, on a node that has
    /// run for a while. Returns the growth at the last one, as its start and its messages.
    fn growth_after(checks: &[(u64, u64)]) -> Option<(u64, u64)> {
        let mut backlogs = Backlogs::default();
        backlogs.end_check(&QueueSelection::All);
        let mut growth = None;
        for (at_s, ready) in checks {
            growth = backlogs.observe(QueueId(1), *ready, *ready, at_s * 1_000);
            backlogs.end_check(&QueueSelection::All);
        }
        growth.map(|growth| (growth.since_ms / 1_000, growth.added))
    }

    #[test]
    fn a_few_messages_that_wait_are_no_growth() {
        assert_eq!(growth_after(&[(0, 1), (100, 1)]), None);
        assert_eq!(growth_after(&[(0, 1), (59, 999)]), None);
    }

    #[test]
    fn growth_is_reported_after_a_minute_or_a_thousand_messages() {
        assert_eq!(growth_after(&[(5, 1), (65, 2)]), Some((5, 2)));
        assert_eq!(growth_after(&[(5, 1_000)]), Some((5, 1_000)));
    }

    #[test]
    fn growth_ends_when_messages_leave_or_none_arrive_for_five_minutes() {
        assert_eq!(growth_after(&[(0, 5_000), (299, 5_000)]), Some((0, 5_000)));
        assert_eq!(growth_after(&[(0, 5_000), (300, 5_000)]), None);
        assert_eq!(growth_after(&[(0, 5_000), (5, 4_000), (10, 4_500)]), None);
    }

    #[test]
    fn the_messages_that_a_new_leader_had_as_a_follower_are_no_growth() {
        let mut backlogs = Backlogs::default();
        backlogs.observe_follower(QueueId(1), 5_000);
        backlogs.end_check(&QueueSelection::All);
        assert_eq!(backlogs.observe(QueueId(1), 5_000, 5_000, 0), None);
    }

    #[test]
    fn recovered_messages_are_no_growth() {
        let mut backlogs = Backlogs::default();
        assert_eq!(backlogs.observe(QueueId(1), 5_000, 5_000, 0), None);
    }
}
