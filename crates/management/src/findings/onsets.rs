//! Remembers when conditions began. For some the broker keeps no time, and for others its time
//! starts again while the condition lasts, as when a blocked publisher reconnects.

use std::collections::HashMap;

use broker_core::metadata::QueueId;
use broker_core::{QueueName, VhostName};

use super::Kind;

/// A condition that is followed from one check to the next.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum Tracked {
    /// A problem of the node with this name.
    Node(String, Kind),
    /// The replica group with this number is unavailable.
    Group(u32),
    /// The replica group with this number has fewer members than a queue asks for.
    SmallGroup(u32),
    /// The exchange whose counters have this id drops messages.
    Unroutable(u64),
    VhostDiskLimit(VhostName),
    ObjectMemory(VhostName),
    Link(bridge::LinkId),
    /// The destination holds the link back, and the link has moved this many messages.
    LinkProgress(bridge::LinkId, u64),
    /// A problem of this queue.
    Queue(QueueId, Kind),
    /// The queue of this name has dropped messages, or with `true` the delayed exchange.
    Drops(VhostName, QueueName, bool),
    /// The message with this entry id is the queue's oldest, and pins disk space.
    Pin(QueueId, u64),
}

/// For each condition, the time since which every check has observed it.
#[derive(Debug, Default)]
pub(crate) struct Onsets {
    previous: HashMap<Tracked, u64>,
    current: HashMap<Tracked, u64>,
}

impl Onsets {
    /// Records that a condition holds, and returns since when. That is `at_ms` if it is new.
    pub(crate) fn observe(&mut self, condition: Tracked, at_ms: u64) -> u64 {
        let since_ms = self.previous.get(&condition).copied().unwrap_or(at_ms);
        *self.current.entry(condition).or_insert(since_ms)
    }

    /// Forgets the conditions that this check did not observe.
    pub(crate) fn end_check(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_its_time_until_a_check_misses_it() {
        let mut onsets = Onsets::default();
        assert_eq!(onsets.observe(Tracked::Group(1), 5), 5);
        onsets.end_check();
        assert_eq!(onsets.observe(Tracked::Group(1), 10), 5);
        onsets.end_check();
        onsets.end_check();
        assert_eq!(onsets.observe(Tracked::Group(1), 20), 20);
    }
}
