//! The messages of `salvage`.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::metadata::QueueRecord;
use bytes::Bytes;
use cluster::{EntryCopy, LogHistory, LogPosition, LogReport};
use serde::{Deserialize, Serialize};
use storage::StoredItem;

/// A request for stored data. `Checkpoint`, `Index` and `Items` concern the queue that the call names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SalvageCall {
    /// What the node has of each log.
    Reports,
    /// Entries of one log, from `last` backwards and above the index `after`.
    Entries {
        stream: u32,
        last: LogPosition,
        after: u64,
    },
    Checkpoint,
    /// The index of the next segment.
    Index {
        after: Option<u32>,
    },
    /// The first of these items that are intact.
    Items {
        segment: u32,
        ids: BTreeSet<u64>,
    },
    Histories,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SalvageReply {
    /// By stream.
    Reports(BTreeMap<u32, LogReport>),
    Entries(Vec<EntryCopy>),
    Checkpoint(Option<Bytes>),
    /// A segment, and the fields of its `SegmentIndex`.
    Index(Option<(u32, Vec<Option<u64>>, Vec<u64>)>),
    Items(Vec<StoredItem>),
    Histories(Histories),
}

/// What a member whose history has diverged compares itself with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Histories {
    /// By stream.
    pub(crate) logs: BTreeMap<u32, LogHistory>,
    /// `None` while the node starts, because its metadata may be old.
    pub(crate) queues: Option<BTreeSet<QueueIdentity>>,
}

/// Two histories of the metadata can give the same id to different queues. This tells them apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct QueueIdentity {
    id: u64,
    /// Of its names, its type and its place.
    checksum: u32,
}

impl QueueIdentity {
    pub(crate) fn of(record: &QueueRecord) -> Self {
        let names = (record.vhost.as_str(), record.name.as_str());
        let fields = (names, record.kind, record.group, record.home.0);
        let bytes = postcard::to_vec(&fields).expect("names and numbers can always be encoded");
        Self {
            id: record.id.0,
            checksum: storage::crc32c(&bytes),
        }
    }
}
