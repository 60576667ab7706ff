//! The messages of `salvage`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cluster::{EntryCopy, LogPosition, LogReport};
use serde::{Deserialize, Serialize};
use storage::StoredItem;

/// A request for stored data. The last three concern the queue that the call names.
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
}
