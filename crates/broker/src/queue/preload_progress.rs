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
    /// Segments that were there at the start.
    segments: AtomicU64,
    /// Those that were taken in.
    taken_in: AtomicU64,
    /// When the log was last told; nothing while nobody waits for it.
    told: Mutex<Option<Instant>>,
    is_over: AtomicBool,
}

impl Warming {
    /// There are so many segments to be taken in, from here on.
    pub(crate) fn begin(&self, segments: u64) {
        self.segments.store(segments, Ordering::Relaxed);
        *self.told.lock() = Some(Instant::now());
    }

    /// Somebody took in so many segments: the warming thread, the replay of the journal, or a client.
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

    /// Whether everything that was on disk at the start is taken in.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }
}
