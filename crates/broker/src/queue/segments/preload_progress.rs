//! How many of the segments that were on disk at the start have been loaded.
//!
//! `lifecycle::preload` loads them in the background; a queue that is needed first loads its own.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::wait::until;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The progress of loading, over all queues.
#[derive(Default)]
pub(crate) struct PreloadProgress {
    /// The number of segments at the start.
    segments: AtomicU64,
    /// The number of segments loaded so far.
    loaded: AtomicU64,
    /// When progress was last logged. `None` before `begin` and after `finish`.
    logged_at: Mutex<Option<Instant>>,
    is_finished: AtomicBool,
    finished: Notify,
}

impl PreloadProgress {
    /// Starts reporting progress towards this number of segments.
    pub(crate) fn begin(&self, segments: u64) {
        self.segments.store(segments, Ordering::Relaxed);
        *self.logged_at.lock() = Some(Instant::now());
    }

    /// Counts segments that the preload thread, the journal replay or a client has loaded.
    pub(crate) fn add_loaded(&self, count: u64) {
        let taken_in = self.loaded.fetch_add(count, Ordering::Relaxed) + count;
        let of = self.segments.load(Ordering::Relaxed).max(taken_in);
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_some_and(|logged_at| logged_at.elapsed() >= PROGRESS_EVERY) {
            *logged_at = Some(Instant::now());
            let percent = taken_in * 100 / of;
            tracing::info!(segments = taken_in, of, percent, "recovering queues");
        }
    }

    pub(crate) fn finish(&self) {
        *self.logged_at.lock() = None;
        self.is_finished.store(true, Ordering::Release);
        self.finished.notify_waiters();
    }

    /// Waits until all segments that existed at the start are loaded.
    pub(crate) async fn wait_finished(&self) {
        until(&self.finished, || self.is_finished()).await;
    }

    /// Returns whether all segments that existed at the start are loaded.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::Acquire)
    }
}
