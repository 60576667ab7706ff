//! The counters of flow control.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// A snapshot of the flow-control counters since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlowCounts {
    /// How often a hold on a channel began, for any cause.
    pub holds: u64,
    /// Holds caused by an overfull queue.
    pub holds_for_capacity: u64,
    /// Holds caused by the memory limit of a queue, its vhost or the node.
    pub holds_for_memory: u64,
    /// Holds caused by a resource alarm.
    pub holds_for_alarms: u64,
    /// Holds caused by a limit on disk usage.
    pub holds_for_disk: u64,
    /// `channel.flow` frames sent.
    pub flow_frames: u64,
    /// Messages rejected because they were parked for too long.
    pub timed_out: u64,
    /// Messages rejected because they could not be parked.
    pub not_parked: u64,
    /// How often a channel's parked messages exceeded their memory bound.
    pub read_stops: u64,
    /// Bytes of the broker's own messages that were enqueued beyond a queue's capacity.
    pub internal_overshoot_bytes: u64,
}

/// The maximum number of client products that are counted separately. Clients can send any name.
const PRODUCTS_MAX: usize = 64;

/// The flow-control counters since the node started.
#[derive(Debug, Default)]
pub(crate) struct FlowCounters {
    /// Indexed by cause: capacity, memory, alarm, disk.
    pub(crate) holds: [AtomicU64; 4],
    pub(crate) flow_frames: AtomicU64,
    /// Keyed by the `product` in the client properties. Bounded by [`PRODUCTS_MAX`].
    ignored: Mutex<BTreeMap<Box<str>, u64>>,
    pub(crate) timed_out: AtomicU64,
    pub(crate) not_parked: AtomicU64,
    pub(crate) read_stops: AtomicU64,
    pub(crate) internal_overshoot_bytes: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, by: u64) {
    counter.fetch_add(by, Ordering::Relaxed);
}

impl FlowCounters {
    /// Counts a client of this product that ignored a request to pause or had a channel closed by
    /// flow control.
    pub(crate) fn count_ignored(&self, product: &str) {
        let mut ignored = self.ignored.lock();
        let is_known = ignored.contains_key(product) || ignored.len() < PRODUCTS_MAX;
        let product = if is_known { product } else { "others" };
        *ignored.entry(product.into()).or_default() += 1;
    }

    /// Returns those counts by product.
    pub(crate) fn ignored_by_product(&self) -> Vec<(Box<str>, u64)> {
        let ignored = self.ignored.lock();
        let counts = ignored.iter();
        counts
            .map(|(product, count)| (product.clone(), *count))
            .collect()
    }

    pub(crate) fn counts(&self) -> FlowCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        FlowCounts {
            holds: self.holds.iter().map(load).sum(),
            holds_for_capacity: load(&self.holds[0]),
            holds_for_memory: load(&self.holds[1]),
            holds_for_alarms: load(&self.holds[2]),
            holds_for_disk: load(&self.holds[3]),
            flow_frames: load(&self.flow_frames),
            timed_out: load(&self.timed_out),
            not_parked: load(&self.not_parked),
            read_stops: load(&self.read_stops),
            internal_overshoot_bytes: load(&self.internal_overshoot_bytes),
        }
    }
}
