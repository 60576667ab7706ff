//! Bytes that were published and wait to be stored, and the brake that follows from them.
//!
//! A publisher's connection is not read while the sum is over its bound. What brings the sum down
//! (the journal and the commit threads) never waits for a connection, so the brake always ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::memory::buffer_share;
use crate::base::limits::STAGED_BYTES_MAX;
use crate::base::wait::until;

/// A step is a quarter of a buffer's share, which is a 32nd of the memory watermark.
const STEPS_PER_SHARE: usize = 4;

#[derive(Debug)]
pub(crate) struct Pressure {
    bytes_max: usize,
    staged_bytes: AtomicUsize,
    /// The journal is beyond its cap: its room is for the records that end that.
    is_overdrawn: AtomicBool,
    eased: Notify,
    /// Held while a large body waits for its reservation, so that such bodies go one by one.
    large_bodies: tokio::sync::Mutex<()>,
    /// All bytes that were ever stored; wraps around.
    stored_bytes: AtomicUsize,
    step_bytes: usize,
    /// Notified whenever publishers have brought in another step. With a low watermark, they could
    /// otherwise use up all memory between two periodic checks.
    pub(crate) step_stored: Arc<Notify>,
}

impl Pressure {
    /// With the bound for a node of this memory watermark.
    pub(crate) fn new(memory_limit_bytes: Option<u64>) -> Self {
        Self {
            bytes_max: STAGED_BYTES_MAX.min(buffer_share(memory_limit_bytes) as usize),
            staged_bytes: AtomicUsize::new(0),
            is_overdrawn: AtomicBool::new(false),
            eased: Notify::new(),
            large_bodies: tokio::sync::Mutex::default(),
            stored_bytes: AtomicUsize::new(0),
            step_bytes: buffer_share(memory_limit_bytes) as usize / STEPS_PER_SHARE,
            step_stored: Arc::default(),
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the bytes of a large body once they fit, or once the sum is under half of its bound.
    pub(crate) async fn reserve(&self, bytes: usize) {
        let _first_in_line = self.large_bodies.lock().await;
        if self.is_above(self.bytes_max.saturating_sub(bytes)) {
            self.eased().await;
        }
        self.add(bytes);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        let before = self.staged_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.bytes_max / 2 && before - bytes <= self.bytes_max / 2 {
            self.eased.notify_waiters();
        }
        let stored = self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
        if stored % self.step_bytes + bytes >= self.step_bytes {
            self.step_stored.notify_one();
        }
    }

    pub(crate) fn set_overdrawn(&self, is_overdrawn: bool) {
        self.is_overdrawn.store(is_overdrawn, Ordering::Release);
        self.eased.notify_waiters();
    }

    fn is_above(&self, bytes: usize) -> bool {
        self.staged_bytes.load(Ordering::Relaxed) > bytes
            || self.is_overdrawn.load(Ordering::Acquire)
    }

    /// Bytes on their way to the journal.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.staged_bytes.load(Ordering::Relaxed) as u64
    }

    /// Whether publishers must wait.
    pub(crate) fn is_high(&self) -> bool {
        self.is_above(self.bytes_max)
    }

    /// Returns once the sum is under half of its bound.
    pub(crate) async fn eased(&self) {
        until(&self.eased, || !self.is_above(self.bytes_max / 2)).await;
    }
}
