//! Bounds and orders the requests of leaders that a member has not answered yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// About the memory that a request takes besides its frame.
const REQUEST_OVERHEAD_BYTES: usize = 2 << 10;

/// Requests that are handled in the order of their arrival.
pub(super) struct Inbox {
    bytes_max: usize,
    bytes: Arc<AtomicUsize>,
    /// Closes when the turn of the newest request ends.
    newest: Mutex<Option<oneshot::Receiver<()>>>,
}

/// A request's share of an [`Inbox`], until it is dropped.
pub(super) struct Admission {
    bytes: usize,
    total: Arc<AtomicUsize>,
    previous: Option<oneshot::Receiver<()>>,
    turn: Option<oneshot::Sender<()>>,
}

impl Inbox {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: Arc::default(),
            newest: Mutex::default(),
        }
    }

    /// Admits a frame of any size, unless the limit is reached already.
    pub(super) fn admit(&self, frame_bytes: usize) -> Option<Admission> {
        let mut newest = self.newest.lock();
        if self.bytes.load(Ordering::Relaxed) >= self.bytes_max {
            return None;
        }
        let bytes = frame_bytes + REQUEST_OVERHEAD_BYTES;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let (turn, ended) = oneshot::channel();
        Some(Admission {
            bytes,
            total: Arc::clone(&self.bytes),
            previous: newest.replace(ended),
            turn: Some(turn),
        })
    }
}

impl Admission {
    /// Waits until the turns of all earlier requests have ended.
    pub(super) async fn wait_for_turn(&mut self) {
        if let Some(previous) = self.previous.take() {
            // The channel is only ever closed.
            let _ = previous.await;
        }
    }

    pub(super) fn end_turn(&mut self) {
        self.turn = None;
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn requests_take_turns_and_count_until_they_are_dropped() {
        let inbox = Inbox::new(1 << 20);
        let [mut first, mut second] = [1, 2 << 20].map(|bytes| inbox.admit(bytes).unwrap());
        let mut turn = Box::pin(second.wait_for_turn());
        assert!((&mut turn).now_or_never().is_none());
        first.end_turn();
        assert!(turn.now_or_never().is_some());
        second.end_turn();
        assert!(inbox.admit(1).is_none());
        drop(second);
        assert!(inbox.admit(1).is_some());
    }
}
