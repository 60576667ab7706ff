//! [`Readers`]: whether clients take messages from a queue. A commit that exceeds the queue's whole
//! capacity is admitted only then.

use broker_core::queue::QueueCounts;

use crate::stats::traffic::QueueTraffic;

/// A queue's consumers and its `basic.get` calls, at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Readers {
    has_consumers: bool,
    gets: u64,
}

impl Readers {
    pub(crate) fn of(counts: &QueueCounts, traffic: &QueueTraffic) -> Self {
        Self {
            has_consumers: counts.consumers > 0,
            gets: traffic.get + traffic.get_no_ack + traffic.get_empty,
        }
    }

    /// Returns whether the queue has a consumer, or has been polled since `earlier`.
    pub(super) fn are_active_since(self, earlier: Self) -> bool {
        self.has_consumers || self.gets > earlier.gets
    }
}
