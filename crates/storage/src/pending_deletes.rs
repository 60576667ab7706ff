//! Dead segments that may not be deleted until the removals of their items are committed.

use std::collections::BTreeMap;

use crate::owner::{Owner, RemovalCommitCheck};
use crate::segment::SegmentKey;

/// The waiting segments, each with its commit check. Bounded by the number of segments.
#[derive(Default)]
pub(crate) struct PendingDeletes(BTreeMap<SegmentKey, Option<RemovalCommitCheck>>);

impl PendingDeletes {
    /// Adds dead segments. If one is already listed, it has received new items since, and now waits
    /// for their removals to commit.
    pub(crate) fn add(&mut self, segments: Vec<SegmentKey>, owner: &dyn Owner) {
        let waiting = segments
            .into_iter()
            .map(|key| (key, owner.pending_removals(key.0)));
        self.0.extend(waiting);
    }

    /// Takes the segments that may be deleted now.
    pub(crate) fn take_due(&mut self) -> Vec<SegmentKey> {
        let is_committed = |ends: &RemovalCommitCheck| ends();
        let due = self
            .0
            .extract_if(.., |_, ends| ends.as_ref().is_none_or(is_committed));
        due.map(|(key, _)| key).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
