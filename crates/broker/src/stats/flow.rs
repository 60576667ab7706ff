//! Counters of flow control.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// What flow control did since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlowCounts {
    /// Times that something began to hold a channel.
    pub holds: u64,
    /// Of these, for overfull queues.
    pub holds_for_capacity: u64,
    /// For memory: a queue's own, its vhost's or the node's.
    pub holds_for_memory: u64,
    /// For alarms of the node.
    pub holds_for_alarms: u64,
    /// `channel.flow` frames sent.
    pub flow_frames: u64,
    /// Clients that did not pause, and channels that were closed for it.
    pub flow_ignored: u64,
    /// Messages refused since they waited too long.
    pub timed_out: u64,
    /// Messages refused since there was no room for them to wait.
    pub no_room: u64,
    /// Times that a channel had more parked than memory is for.
    pub readings_stopped: u64,
    /// Bytes that the broker's own messages went beyond capacities.
    pub internal_overshoot_bytes: u64,
}

/// Products that are counted apart; clients may call themselves what they like.
const PRODUCTS_MAX: usize = 64;

/// What flow control did since the node started.
#[derive(Debug, Default)]
pub(crate) struct FlowTally {
    /// For capacity, memory and alarms.
    pub(crate) holds: [AtomicU64; 3],
    pub(crate) flow_frames: AtomicU64,
    /// By what clients call their library. Bounded by [`PRODUCTS_MAX`].
    ignored: Mutex<BTreeMap<Box<str>, u64>>,
    pub(crate) timed_out: AtomicU64,
    pub(crate) no_room: AtomicU64,
    pub(crate) readings_stopped: AtomicU64,
    pub(crate) internal_overshoot_bytes: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, by: u64) {
    counter.fetch_add(by, Ordering::Relaxed);
}

impl FlowTally {
    /// A client of this product went on although it was asked to pause, or lost its channel for it.
    pub(crate) fn ignored(&self, product: &str) {
        let mut ignored = self.ignored.lock();
        let is_known = ignored.contains_key(product) || ignored.len() < PRODUCTS_MAX;
        let product = if is_known { product } else { "others" };
        *ignored.entry(product.into()).or_default() += 1;
    }

    /// How often clients of each product went on.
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
            flow_frames: load(&self.flow_frames),
            flow_ignored: self.ignored.lock().values().sum(),
            timed_out: load(&self.timed_out),
            no_room: load(&self.no_room),
            readings_stopped: load(&self.readings_stopped),
            internal_overshoot_bytes: load(&self.internal_overshoot_bytes),
        }
    }
}
