//! Keeps the work on the whole metadata that the plans of several sets can share.

use std::ops::Deref;
use std::sync::Arc;

use super::displaced::PolicyHolders;
use crate::metadata::Metadata;

#[cfg(test)]
thread_local! {
    /// Counts the copies of the metadata, and the passes over a vhost's queues, that this thread has made
    /// for plans and fingerprints.
    pub(super) static WHOLE_PASSES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// What sets without a change share, for as long as the metadata stays as it is. It holds up to two copies
/// of the metadata, so drop it after the last set.
#[derive(Default)]
pub struct PlanningCache {
    /// The version and the file sequence of the metadata from which the rest was made.
    stamp: (u64, u64),
    before: Option<Arc<Metadata>>,
    /// The copy on which the last plan has tried its changes, none of which had an effect.
    pub(super) scratch: Option<Arc<Metadata>>,
    pub(super) holders: PolicyHolders,
}

impl PlanningCache {
    /// Forgets what was made from other metadata. A lock's guard is released before the copies are freed.
    pub fn forget_outdated(&mut self, metadata: impl Deref<Target = Metadata>) {
        let stamp = (metadata.version(), metadata.file_sequence());
        drop(metadata);
        if stamp != self.stamp {
            *self = Self {
                stamp,
                ..Self::default()
            };
        }
    }

    /// Returns a copy of the metadata, with which plans need no lock.
    pub fn copy_of(&mut self, metadata: &Metadata) -> Arc<Metadata> {
        self.forget_outdated(metadata);
        let before = self.before.get_or_insert_with(|| Arc::new(copy(metadata)));
        Arc::clone(before)
    }
}

pub(super) fn copy(metadata: &Metadata) -> Metadata {
    #[cfg(test)]
    WHOLE_PASSES.set(WHOLE_PASSES.get() + 1);
    metadata.clone()
}
