//! Bytes that were published and wait to be stored, and the brake that follows from them.
//!
//! A publisher's connection is not read while the sum is over its bound. What brings the sum down
//! (the journal and the commit threads) never waits for a connection, so the brake always ends.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::bounds::STAGED_BYTES_MAX;
use crate::flow::memory::buffer_share;
use crate::until::until;

#[derive(Debug)]
pub(crate) struct Pressure {
    bytes_max: usize,
    staged_bytes: AtomicUsize,
    /// The journal is beyond its cap: its room is for the records that end that.
    is_overdrawn: AtomicBool,
    eased: Notify,
}

impl Pressure {
    /// With the bound for a node of this memory watermark.
    pub(crate) fn new(memory_limit_bytes: Option<u64>) -> Self {
        Self {
            bytes_max: STAGED_BYTES_MAX.min(buffer_share(memory_limit_bytes) as usize),
            staged_bytes: AtomicUsize::new(0),
            is_overdrawn: AtomicBool::new(false),
            eased: Notify::new(),
        }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, bytes: usize) {
        let before = self.staged_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.bytes_max / 2 && before - bytes <= self.bytes_max / 2 {
            self.eased.notify_waiters();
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
