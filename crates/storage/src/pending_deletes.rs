//! Segments in which nothing lives, until the ends of their items are committed.
//!
//! Knows when one may be removed; not how.

use std::collections::BTreeMap;

use crate::owner::{Ends, Owner};
use crate::segment::Key;

/// Bounded by the number of segments.
#[derive(Default)]
pub(crate) struct Condemned(BTreeMap<Key, Option<Ends>>);

impl Condemned {
    /// One that is here already has had new items since, and waits for their ends.
    pub(crate) fn add(&mut self, segments: Vec<Key>, owner: &dyn Owner) {
        let waiting = segments
            .into_iter()
            .map(|key| (key, owner.open_ends(key.0)));
        self.0.extend(waiting);
    }

    /// Those that may be removed now.
    pub(crate) fn take_due(&mut self) -> Vec<Key> {
        let is_committed = |ends: &Ends| ends();
        let due = self
            .0
            .extract_if(.., |_, ends| ends.as_ref().is_none_or(is_committed));
        due.map(|(key, _)| key).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
