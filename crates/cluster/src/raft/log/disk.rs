//! The interfaces through which a Raft log writes its records and reports their positions.

use std::io;

use bytes::Bytes;
use storage::{Position, StreamId};

/// Called once when a record is durable, with its place, or when it never will be.
pub type LogDone = Box<dyn FnOnce(io::Result<Option<Position>>) + Send>;

/// Where records go. Records become durable in the order of these calls.
pub trait LogDisk: Send + Sync {
    /// Appends a record and returns at once.
    fn append(&self, stream: StreamId, index: u64, payload: Bytes, done: LogDone);

    /// Whether the disk keeps up; when not, publishers should be held.
    fn has_room(&self) -> bool;

    /// Largest payload that `append` takes.
    fn record_bytes_max(&self) -> u64;
}

/// Told where a group's records lie, so that its state is saved before they go.
pub trait LogNotes: Send + Sync {
    /// A record of the group is durable at this place; `index` is its entry's, for machines, if it
    /// is an entry.
    fn durable(&self, at: Position, index: Option<u64>);

    /// Entries behind this one, counted as machines count, are void. All of them were told as durable.
    fn truncated(&self, _last_index: u64) {}
}

/// The control stream of a group.
pub fn control_stream(stream: StreamId) -> StreamId {
    StreamId(stream.0 | 1 << 30)
}
