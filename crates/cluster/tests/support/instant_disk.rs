//! A disk for Raft logs that stores nothing and reports every write as durable at once.

use bytes::Bytes;
use cluster::{LogDisk, LogDone, LogObserver};
use storage::{FileId, LogStreamId, Position};

pub(crate) struct InstantDisk;

impl LogDisk for InstantDisk {
    fn append(&self, _: LogStreamId, _: u64, _: Bytes, done: LogDone) {
        let at = Position {
            file: FileId(1),
            offset: 0,
            len: 0,
        };
        // The caller holds a lock that `done` takes.
        tokio::spawn(async move { done(Ok(Some(at))) });
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        u64::MAX
    }
}

impl LogObserver for InstantDisk {
    fn durable(&self, _: Position, _: Option<u64>) {}
}
