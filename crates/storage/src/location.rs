//! The ids and positions that this crate exchanges with its owner.

use std::fmt;

/// Identifies the log that a journal record belongs to: that of a replica group, the metadata group
/// or a local group. The owner assigns the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogStreamId(pub u32);

/// Identifies a set of segments; there is one per queue. The owner never reuses an id, even after
/// the queue is deleted, so that orphaned files cannot be mistaken for those of a new queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreId(pub u64);

/// Identifies one generation of a journal file. Ids only increase over the life of a data
/// directory. A recycled file gets a new one, so its stale records can never be mistaken for
/// current ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

/// The position of a record's payload in the journal. 16 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The file, valid until its release is reported (`Owner::released`).
    pub file: FileId,
    /// First byte of the payload, counted from the start of the file.
    pub offset: u32,
    /// Payload bytes.
    pub len: u32,
}

/// The location of an item in the segments of its store. 12 bytes, and meaningful only together
/// with the `StoreId`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location {
    /// The sequence number of the segment within its store. Higher is newer.
    pub segment: u32,
    /// First byte of the item's frame (its header), counted from the start of the segment.
    pub offset: u32,
    /// Bytes of the item itself, without its header.
    pub len: u32,
}

/// The two kinds of segments: those that survive a restart, and those that only free memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tier {
    /// Items that outlive their journal file.
    Durable,
    /// Items that were paged out of memory and need not survive a restart. They are never synced,
    /// and are deleted at startup.
    Paged,
}

impl fmt::Display for LogStreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
