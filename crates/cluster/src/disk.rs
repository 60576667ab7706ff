//! Implements [`LogDisk`] on the node's journal: appends the records of a Raft log, and runs a
//! callback for each when it is durable.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use storage::{Journal, LogStreamId, Position};

use crate::commit::{CommitShards, CommitTarget, Tag};
use crate::machine::Abandoned;
use crate::raft::{LogDisk, LogDone, control_stream};

/// Writes the records of one replica group to the journal.
pub struct JournalDisk {
    journal: Journal<Tag>,
    shard: usize,
    /// The callbacks, in append order. Bounded by what openraft has in flight.
    waiting: Mutex<VecDeque<PendingCallback>>,
    /// For the group's own stream and its control stream, the highest index whose callback has run.
    completed: [(LogStreamId, AtomicU64); 2],
    /// The number of pending records whose index was completed before. They replace truncated
    /// entries.
    replacing: AtomicU64,
    this: Weak<Self>,
}

struct PendingCallback {
    stream: LogStreamId,
    index: u64,
    replaces: bool,
    done: LogDone,
}

impl JournalDisk {
    /// Registers the group's streams with the commit threads. Call it for every group before the
    /// owner is attached to the storage.
    pub fn open(stream: LogStreamId, journal: Journal<Tag>, commits: &CommitShards) -> Arc<Self> {
        // Replayed records count as completed.
        let completed = [stream, control_stream(stream)]
            .map(|stream| (stream, AtomicU64::new(journal.last_index(stream))));
        let disk = Arc::new_cyclic(|this: &Weak<Self>| Self {
            journal,
            shard: commits.shard_of(stream),
            waiting: Mutex::default(),
            completed,
            replacing: AtomicU64::new(0),
            this: Weak::clone(this),
        });
        for stream in [stream, control_stream(stream)] {
            let target: Weak<Self> = Arc::downgrade(&disk);
            commits.register(stream, target);
        }
        disk
    }

    fn completed_index(&self, stream: LogStreamId) -> Option<&AtomicU64> {
        let found = self.completed.iter().find(|(own, _)| *own == stream);
        found.map(|(_, last)| last)
    }

    fn is_completed(&self, stream: LogStreamId, index: u64) -> bool {
        self.completed_index(stream)
            .is_none_or(|last| last.load(Ordering::Acquire) >= index)
    }

    fn tag(&self) -> Option<Tag> {
        let target = self.this.upgrade()?;
        Some(Tag {
            target,
            shard: self.shard,
        })
    }
}

impl LogDisk for JournalDisk {
    fn append(&self, stream: LogStreamId, index: u64, payload: Bytes, done: LogDone) {
        // Append under the lock, so that the callbacks are queued in journal order.
        let mut waiting = self.waiting.lock();
        let replaces = self.is_completed(stream, index);
        self.replacing.fetch_add(replaces.into(), Ordering::AcqRel);
        let appended = match self.tag() {
            Some(tag) => self.journal.append(stream, index, payload, tag),
            None => Err(storage::AppendError::Closed),
        };
        match appended {
            Ok(()) => waiting.push_back(PendingCallback {
                stream,
                index,
                replaces,
                done,
            }),
            Err(error) => {
                drop(waiting);
                done(Err(io::Error::other(error)));
            }
        }
    }

    fn has_capacity(&self) -> bool {
        self.journal.has_capacity()
    }

    fn record_bytes_max(&self) -> u64 {
        self.journal.record_bytes_max()
    }
}

impl CommitTarget for JournalDisk {
    fn committed(&self, _index: u64, at: Option<Position>) {
        let next = self.waiting.lock().pop_front();
        let Some(PendingCallback {
            stream,
            index,
            replaces,
            done,
        }) = next
        else {
            return;
        };
        done(Ok(at));
        if let Some(last) = self.completed_index(stream) {
            last.fetch_max(index, Ordering::AcqRel);
        }
        self.replacing.fetch_sub(replaces.into(), Ordering::AcqRel);
    }

    fn stop(&self, _why: &Arc<str>) {}

    fn abandon(&self, _why: Abandoned) {
        let waiting: Vec<_> = self.waiting.lock().drain(..).collect();
        for PendingCallback { done, .. } in waiting {
            done(Err(io::Error::other(
                "the journal no longer accepts writes",
            )));
        }
    }

    /// The callback only passes on a notification.
    fn can_apply_inline(&self) -> bool {
        true
    }

    /// Returns whether the log has been given the record's position. `RaftGroup::has_applied` says
    /// whether the state machine has applied the entry.
    fn has_applied(&self, stream: LogStreamId, index: u64) -> bool {
        self.is_completed(stream, index) && self.replacing.load(Ordering::Acquire) == 0
    }
}
