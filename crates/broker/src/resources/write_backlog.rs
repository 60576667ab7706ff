//! Counts the bytes that were published but not yet stored, and applies backpressure.
//!
//! A publisher's connection is not read while the backlog is over its bound. This cannot deadlock,
//! because the journal and commit threads that reduce the backlog never wait for a connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::memory::buffer_share;
use crate::base::limits::STAGED_BYTES_MAX;
use crate::base::wait::until;

/// A step is a quarter of the buffer share, that is, a 32nd of the memory watermark.
const STEPS_PER_SHARE: usize = 4;

#[derive(Debug)]
pub(crate) struct WriteBacklog {
    bytes_max: usize,
    staged_bytes: AtomicUsize,
    /// Whether the journal exceeds its cap. Its space is then reserved for the records that let it
    /// shrink again.
    is_journal_over_cap: AtomicBool,
    drained: Notify,
    /// Held while a large body waits for its reservation, so that large bodies proceed one at a
    /// time.
    large_bodies: tokio::sync::Mutex<()>,
    /// The total of all bytes stored so far. Wraps around.
    stored_bytes: AtomicUsize,
    step_bytes: usize,
    /// Notified each time another step of bytes has been stored, to trigger a memory check. With a
    /// low watermark, publishers could otherwise use up all memory between two periodic checks.
    pub(crate) step_stored: Arc<Notify>,
}

impl WriteBacklog {
    /// Creates a backlog whose bound suits this memory watermark.
    pub(crate) fn new(memory_limit_bytes: Option<u64>) -> Self {
        Self {
            bytes_max: STAGED_BYTES_MAX.min(buffer_share(memory_limit_bytes) as usize),
            staged_bytes: AtomicUsize::new(0),
            is_journal_over_cap: AtomicBool::new(false),
            drained: Notify::new(),
            large_bodies: tokio::sync::Mutex::default(),
            stored_bytes: AtomicUsize::new(0),
            step_bytes: buffer_share(memory_limit_bytes) as usize / STEPS_PER_SHARE,
            step_stored: Arc::default(),
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the bytes of a large body. If they do not fit, first waits until the backlog is down to
    /// half of its bound.
    pub(crate) async fn reserve(&self, bytes: usize) {
        let _first_in_line = self.large_bodies.lock().await;
        if self.is_above(self.bytes_max.saturating_sub(bytes)) {
            self.wait_drained().await;
        }
        self.add(bytes);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        let before = self.staged_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.bytes_max / 2 && before - bytes <= self.bytes_max / 2 {
            self.drained.notify_waiters();
        }
        let stored = self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
        if stored % self.step_bytes + bytes >= self.step_bytes {
            self.step_stored.notify_one();
        }
    }

    pub(crate) fn set_journal_over_cap(&self, is_overdrawn: bool) {
        self.is_journal_over_cap
            .store(is_overdrawn, Ordering::Release);
        self.drained.notify_waiters();
    }

    fn is_above(&self, bytes: usize) -> bool {
        self.staged_bytes.load(Ordering::Relaxed) > bytes
            || self.is_journal_over_cap.load(Ordering::Acquire)
    }

    /// Returns the bytes that are on their way to the journal.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.staged_bytes.load(Ordering::Relaxed) as u64
    }

    /// Returns how many bytes may be stored between two memory checks.
    pub(crate) fn step_bytes(&self) -> usize {
        self.step_bytes
    }

    /// Returns whether publishers must wait.
    pub(crate) fn is_high(&self) -> bool {
        self.is_above(self.bytes_max)
    }

    /// Waits until the backlog is down to half of its bound and the journal is within its cap.
    pub(crate) async fn wait_drained(&self) {
        until(&self.drained, || !self.is_above(self.bytes_max / 2)).await;
    }
}
