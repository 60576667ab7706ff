//! How many of the segments that were on disk at the start have been loaded.
//!
//! `lifecycle::preload` loads them in the background; a queue that is needed first loads its own.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The progress of loading, over all queues.
#[derive(Default)]
pub(crate) struct Warming {
    /// The number of segments at the start.
    segments: AtomicU64,
    /// The number of segments loaded so far.
    taken_in: AtomicU64,
    /// When progress was last logged. `None` before `begin` and after `finish`.
    told: Mutex<Option<Instant>>,
    is_over: AtomicBool,
}

impl Warming {
    /// Starts reporting progress towards this number of segments.
    pub(crate) fn begin(&self, segments: u64) {
        self.segments.store(segments, Ordering::Relaxed);
        *self.told.lock() = Some(Instant::now());
    }

    /// Counts segments that the preload thread, the journal replay or a client has loaded.
    pub(crate) fn segments_taken_in(&self, count: u64) {
        let taken_in = self.taken_in.fetch_add(count, Ordering::Relaxed) + count;
        let of = self.segments.load(Ordering::Relaxed).max(taken_in);
        let mut told = self.told.lock();
        if told.is_some_and(|told| told.elapsed() >= PROGRESS_EVERY) {
            *told = Some(Instant::now());
            let percent = taken_in * 100 / of;
            tracing::info!(segments = taken_in, of, percent, "recovering queues");
        }
    }

    pub(crate) fn end(&self) {
        *self.told.lock() = None;
        self.is_over.store(true, Ordering::Release);
    }

    /// Returns whether all segments that existed at the start are loaded.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }
}
