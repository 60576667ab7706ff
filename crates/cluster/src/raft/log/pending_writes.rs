//! Tracks which entries of a log are not durable yet.
//!
//! openraft takes a durable vote to mean that all earlier entries are durable, but a vote overtakes
//! them in the journal. So a member waits here before it acknowledges an entry, and also before it
//! applies one.

use std::collections::VecDeque;
use std::io;

use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(in crate::raft) struct PendingWrites {
    state: Mutex<WriteState>,
    completed: Notify,
}

#[derive(Default)]
struct WriteState {
    /// In ascending order. Bounded by what the proposers or the leader have in flight.
    indexes: VecDeque<u64>,
    has_failed: bool,
}

impl PendingWrites {
    /// Records the start of a write that changes the log at this index.
    pub(super) fn begin(&self, index: u64) {
        self.state.lock().indexes.push_back(index);
    }

    /// Records the outcome of the oldest write. After a failure, no further one counts as durable.
    pub(super) fn complete(&self, is_durable: bool) {
        let mut state = self.state.lock();
        state.has_failed |= !is_durable;
        if !state.has_failed {
            state.indexes.pop_front();
        }
        drop(state);
        self.completed.notify_waiters();
    }

    /// Returns the first index at which the log is not durable.
    pub(in crate::raft) fn oldest(&self) -> Option<u64> {
        self.state.lock().indexes.front().copied()
    }

    pub(in crate::raft) fn is_durable(&self, index: u64) -> bool {
        self.oldest().is_none_or(|oldest| oldest > index)
    }

    /// Waits until the log is durable up to this index.
    pub(in crate::raft) async fn wait_for(&self, index: u64) -> io::Result<()> {
        loop {
            let completed = self.completed.notified();
            if self.is_durable(index) {
                return Ok(());
            }
            if self.state.lock().has_failed {
                return Err(io::Error::other("an entry could not be written"));
            }
            completed.await;
        }
    }

    pub(in crate::raft) async fn wait_for_all(&self) -> io::Result<()> {
        self.wait_for(u64::MAX).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn an_entry_is_durable_when_its_write_and_all_earlier_ones_have_succeeded() {
        let writes = PendingWrites::default();
        let outcome = |index| writes.wait_for(index).now_or_never().map(|end| end.is_ok());
        (1..=3).for_each(|index| writes.begin(index));
        writes.complete(true);
        assert_eq!([1, 2].map(outcome), [Some(true), None]);
        writes.complete(false);
        writes.complete(true);
        assert_eq!([1, 2, 3].map(outcome), [true, false, false].map(Some));
    }
}
