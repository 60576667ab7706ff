//! Implements openraft's log storage traits for [`RaftLog`].

use std::fmt::Debug;
use std::io;
use std::mem;
use std::ops::RangeBounds;
use std::sync::atomic::Ordering;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};

use super::{LogDone, RaftLog};
use crate::raft::control::ControlRecord;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// The most bytes of entries in one request to a lagging member.
const READ_BYTES_MAX: usize = 1 << 20;

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.read(range, usize::MAX))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start..end, READ_BYTES_MAX);
        if entries
            .first()
            .is_some_and(|first| first.log_id.index == start)
        {
            return Ok(entries);
        }
        // If the start of the range is purged, this sends nothing rather than later entries.
        self.0.overflow.read(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.0.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last_log_id(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.state.lock().vote = Some(*vote);
        self.write_control(&ControlRecord::Vote(*vote), None).await
    }

    /// Kept for statistics only; `note_committed` writes the index that a restart uses.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let index = committed.map_or(0, |id| id.index + 1);
        self.0.commit_index.store(index, Ordering::Relaxed);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_some() {
            self.0.expects_entries.store(false, Ordering::Relaxed);
            self.note_committed_with_entry();
        }
        let mut callback = Some(callback);
        let mut state = self.0.state.lock();
        while let Some(entry) = entries.next() {
            let is_last = entries.peek().is_none();
            // The journal reports in order, so the last record's callback covers all before it.
            let done: LogDone = match callback.take_if(|_| is_last) {
                Some(callback) => Box::new(move |result| {
                    callback.io_completed(result.map(|_| ()));
                }),
                None => Box::new(|_| {}),
            };
            self.append_entry(&mut state, entry, done)?;
        }
        let void = mem::take(&mut state.discarded);
        drop(state);
        drop(void);
        if let Some(callback) = callback {
            callback.io_completed(Ok(()));
        }
        Ok(())
    }

    /// Does not wait for its record, because the entries that follow become durable after it.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        // The observer must not hear of a discarded entry afterwards.
        self.writes().wait_for_all().await?;
        self.0.observer.truncated(from);
        let mut state = self.0.state.lock();
        state.truncate(from);
        state.written_leader = None;
        let done = self.track_write(from, Box::new(|_| {}));
        let appended =
            self.append_control(&mut state, &ControlRecord::Truncate { from }, None, done);
        let void = mem::take(&mut state.discarded);
        drop(state);
        drop(void);
        appended
    }

    /// Waits until the state machine has reached `log_id`. Otherwise a checkpoint could claim
    /// entries that are not on this disk, and later entries could be acknowledged after a gap.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        if let Some(mut applied) = self.0.applied.get().cloned() {
            let reached = applied.wait_for(|last| *last >= Some(log_id)).await;
            reached.map_err(io::Error::other)?;
        }
        self.drop_from_memory(log_id);
        self.0.overflow.purge(log_id.index);
        Ok(())
    }
}
