//! The same trouble again and again in one queue: how often, and when somebody is to be told. However
//! much of it there is, it is told as one event a minute.

use broker_core::{Millis, Timestamp};

use super::unreadable::SetAside;

/// Least time between two events about one queue.
const TELL_EVERY: Millis = Millis(60_000);

/// One for each kind of trouble.
#[derive(Debug, Default)]
pub(crate) struct Storms {
    /// Publishes that the queue refused since it was full.
    pub(crate) refusals: Storm,
    /// Messages that could not be read from the disk.
    pub(crate) unreadable: Storm,
    /// Those of them that wait for a retry.
    pub(crate) set_aside: SetAside,
}

/// See the module. Under the queue's lock.
#[derive(Debug, Default)]
pub(crate) struct Storm {
    /// Since the queue came to this node.
    total: u64,
    last_at: Option<Timestamp>,
    told_at: Option<Timestamp>,
    untold: u64,
}

impl Storm {
    /// So many more. Answers how many an event is to tell of, if one is due.
    pub(crate) fn add(&mut self, now: Timestamp, more: u64) -> Option<u64> {
        self.total += more;
        self.untold += more;
        self.last_at = Some(now);
        if self
            .told_at
            .is_some_and(|told| now.since(told) < TELL_EVERY)
        {
            return None;
        }
        self.told_at = Some(now);
        Some(std::mem::take(&mut self.untold))
    }

    /// How often in all, and when last.
    pub(crate) fn so_far(&self) -> Option<(u64, Timestamp)> {
        Some((self.total, self.last_at?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_is_told_once_a_minute_and_counted_in_full() {
        let mut storm = Storm::default();
        assert_eq!(storm.add(Timestamp(5), 1), Some(1));
        for at in 0..1_000 {
            assert_eq!(storm.add(Timestamp(6 + at), 1), None);
        }
        assert_eq!(storm.add(Timestamp(60_005), 2), Some(1_002));
        assert_eq!(storm.total, 1_003);
        assert_eq!(storm.last_at, Some(Timestamp(60_005)));
    }
}
