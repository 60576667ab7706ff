//! When each damaged segment has its next pass of the repair, and who waits for that pass.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use storage::StoreId;
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause after the first pass over a segment. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

pub(crate) type SegmentKey = (StoreId, u32);

#[derive(Default)]
pub(crate) struct RepairSchedule {
    passes: Mutex<BTreeMap<SegmentKey, NextPass>>,
    is_stopped: AtomicBool,
}

#[derive(Default)]
struct NextPass {
    /// `None` means at once.
    due: Option<Instant>,
    pause: Duration,
    is_stalled: bool,
    waiters: Option<Waiters>,
}

/// Dropping this ends the waits for a pass.
pub(crate) type Waiters = watch::Sender<()>;

impl RepairSchedule {
    /// Adds a segment, unless it is scheduled.
    pub(crate) fn add(&self, key: SegmentKey) {
        self.passes.lock().entry(key).or_default();
    }

    /// Makes a pass over the segment due now, and waits for its end.
    pub(crate) async fn wait_for_pass(&self, key: SegmentKey) {
        let mut ended = {
            let mut passes = self.passes.lock();
            if self.is_stopped() {
                return;
            }
            passes
                .entry(key)
                .or_default()
                .waiters
                .get_or_insert_default()
                .subscribe()
        };
        // Nothing is ever sent.
        let _ = ended.changed().await;
    }

    /// Returns the pass that has been due for the longest time.
    pub(crate) fn begin_pass(&self) -> Option<(SegmentKey, Option<Waiters>)> {
        let mut passes = self.passes.lock();
        let due = passes
            .iter_mut()
            .filter(|(_, next)| next.waiters.is_some() || next.due <= Some(Instant::now()));
        let (key, next) = due.min_by_key(|(_, next)| next.due)?;
        Some((*key, next.waiters.take()))
    }

    /// `missing` is the number of messages that stay unreadable, or `None` if the segment is gone.
    pub(crate) fn end_pass(&self, key: SegmentKey, missing: Option<u64>) {
        let mut passes = self.passes.lock();
        let next = passes.entry(key).or_default();
        // Deliveries wait for three passes, so that a brief failure does not reorder them.
        next.is_stalled = missing > Some(0) && next.pause > PAUSE_MIN;
        next.pause = (next.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        next.due = Some(Instant::now() + next.pause);
        if missing.is_none() && next.waiters.is_none() {
            passes.remove(&key);
        }
    }

    /// Returns whether the repair keeps failing, so that deliveries no longer wait for it.
    pub(crate) fn is_stalled(&self, key: SegmentKey) -> bool {
        self.passes
            .lock()
            .get(&key)
            .is_some_and(|next| next.is_stalled)
    }

    /// Ends all repairs, and the waits for them.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.passes.lock().clear();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }
}
