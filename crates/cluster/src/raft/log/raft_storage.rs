//! Implements openraft's log storage traits for [`RaftLog`].

use std::fmt::Debug;
use std::io;
use std::mem;
use std::ops::RangeBounds;
use std::sync::atomic::Ordering;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader, StorageIOError};

use super::{LogDone, RaftLog};
use crate::raft::control::ControlRecord;
use crate::raft::types::{Entry, LogId, StorageError, TypeConfig, Vote};

/// The most bytes of entries in one request to a lagging member.
const READ_BYTES_MAX: usize = 4 << 20;

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.read(range, usize::MAX))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let entries = self.read(start..end, READ_BYTES_MAX);
        if entries
            .first()
            .is_some_and(|first| first.log_id.index == start)
        {
            return Ok(entries);
        }
        // If the start of the range is purged, this sends nothing rather than later entries.
        let kept = self.0.overflow.read(start..end).await;
        kept.map_err(|error| StorageIOError::read_logs(&error).into())
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let state = self.0.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last_log_id(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.0.state.lock().vote = Some(*vote);
        self.write_control(&ControlRecord::Vote(*vote), None)
            .await
            .map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.0.state.lock().vote)
    }

    /// Kept for statistics only; `note_committed` writes the index that a restart uses.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let index = committed.map_or(0, |id| id.index + 1);
        self.0.commit_index.store(index, Ordering::Relaxed);
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        if self.parallel_writes().has_failed() {
            let error = io::Error::other("an earlier entry could not be written");
            return Err(StorageIOError::write_logs(&error).into());
        }
        let mut entries = entries.into_iter().peekable();
        let mut callback = Some(callback);
        let mut state = self.0.state.lock();
        while let Some(entry) = entries.next() {
            let is_last = entries.peek().is_none();
            let is_early = self.parallel_writes().begin(&state, &entry);
            // The journal reports in order, so the last record's callback covers all before it.
            let done: LogDone = match callback.take_if(|_| is_last && !is_early) {
                Some(callback) => Box::new(move |result| {
                    callback.log_io_completed(result.map(|_| ()));
                }),
                None if is_early => {
                    let log = self.clone();
                    Box::new(move |result| log.parallel_writes().complete(result.is_ok()))
                }
                None => Box::new(|_| {}),
            };
            self.append_entry(&mut state, entry, done)
                .map_err(|error| StorageIOError::write_logs(&error))?;
        }
        let void = mem::take(&mut state.discarded);
        drop(state);
        drop(void);
        self.0.appended.notify_waiters();
        if let Some(callback) = callback {
            callback.log_io_completed(Ok(()));
        }
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let from = log_id.index;
        self.0.observer.truncated(from);
        let durable = {
            let mut state = self.0.state.lock();
            state.truncate(from);
            state.written_leader = None;
            let void = mem::take(&mut state.discarded);
            drop(state);
            drop(void);
            self.write_control(&ControlRecord::Truncate { from }, None)
        };
        durable
            .await
            .map_err(|error| StorageIOError::write_logs(&error).into())
    }

    /// Waits until the state machine has reached `log_id`. openraft purges as soon as a snapshot
    /// has arrived, and would continue as if it were installed. A checkpoint could then claim
    /// entries that are not on this disk, and later entries could be acknowledged after a gap.
    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        if let Some(mut applied) = self.0.applied.get().cloned() {
            let reached = applied.wait_for(|last| *last >= Some(log_id)).await;
            reached.map_err(|error| StorageIOError::write_logs(&error))?;
        }
        self.drop_from_memory(log_id);
        self.0.overflow.purge(log_id.index);
        Ok(())
    }
}
