//! Decides whether a node's files may replace those that are in effect in its cluster. No I/O.
//!
//! Files say nothing about their age, so the order comes from the nodes: one whose files change *from*
//! the revision in effect is ahead of the cluster. Any other node with different files is behind.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The number of applied revisions that a cluster remembers.
const HISTORY_MAX: usize = 128;
/// The bytes of a hash that identify a revision.
const REVISION_BYTES: usize = 12;

/// Identifies the contents of a set of files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revision(String);

impl Revision {
    /// The revision of files that define nothing.
    pub(crate) fn empty() -> Self {
        Self("empty".to_owned())
    }

    /// Returns its first characters, for a person to type.
    pub(crate) fn short(&self) -> &str {
        self.0.get(..12).unwrap_or(&self.0)
    }

    pub(crate) fn of(contents: &impl Serialize) -> Self {
        let json = serde_json::to_vec(contents).expect("settings can be written as JSON");
        let hash = Sha256::digest(json).into_iter().take(REVISION_BYTES);
        Self(hash.map(|byte| format!("{byte:02x}")).collect())
    }
}

/// The revisions that a cluster has applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// Counts the changes of the revision in effect.
    generation: u64,
    /// The last one is in effect.
    revisions: Vec<Revision>,
}

/// The revision that a node had when it last read its files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeRevision {
    revision: Revision,
    /// The generation that was in effect, if the node had its files just before these.
    changed_from: Option<u64>,
}

/// How a node has come by its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    /// It has started with them, or has read them again and found no change.
    Start,
    /// They have changed while it was running.
    Edit,
}

impl History {
    pub(super) fn current(&self) -> Option<&Revision> {
        self.revisions.last()
    }

    pub(super) fn has_applied(&self, revision: &Revision) -> bool {
        self.revisions.contains(revision)
    }

    pub(super) fn push(&mut self, revision: Revision) {
        self.revisions.retain(|earlier| *earlier != revision);
        if self.revisions.len() >= HISTORY_MAX {
            self.revisions.remove(0);
        }
        self.revisions.push(revision);
        self.generation += 1;
    }

    /// Returns the record of a node that now has this revision.
    pub(super) fn record(
        &self,
        before: Option<&NodeRevision>,
        revision: &Revision,
    ) -> NodeRevision {
        match before {
            Some(before) if before.revision == *revision => before.clone(),
            _ => NodeRevision {
                revision: revision.clone(),
                changed_from: before
                    .filter(|before| self.current() == Some(&before.revision))
                    .map(|_| self.generation),
            },
        }
    }

    /// Returns whether a node may apply its files. `nodes` has the record of each node with files,
    /// including `own`.
    pub(super) fn admits(
        &self,
        own: &NodeRevision,
        nodes: &BTreeMap<u64, NodeRevision>,
        occasion: Occasion,
    ) -> bool {
        let is_ahead = |node: &NodeRevision| node.changed_from == Some(self.generation);
        let agreeing = || nodes.values().filter(|node| node.revision == own.revision);
        let is_new = !self.has_applied(&own.revision);
        if self
            .current()
            .is_none_or(|current| *current == own.revision)
            || agreeing().count() == nodes.len()
        {
            return true;
        }
        match occasion {
            Occasion::Edit => is_new || is_ahead(own),
            Occasion::Start if is_new && is_ahead(own) => true,
            // One node that starts with earlier files may have an old image. A majority is a revert.
            Occasion::Start => agreeing().filter(|node| is_ahead(node)).count() > nodes.len() / 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Occasion::{Edit, Start};
    use super::*;

    #[derive(Default)]
    struct Cluster {
        history: History,
        nodes: BTreeMap<u64, NodeRevision>,
    }

    impl Cluster {
        /// Three nodes have had the files `a`, and now have `b`.
        fn new() -> Self {
            let mut cluster = Self::default();
            for (files, occasion) in [('a', Start), ('b', Edit)] {
                assert!((1..=3).all(|node| cluster.reads(node, files, occasion)));
            }
            cluster
        }

        /// Returns whether the files are in effect afterwards.
        fn reads(&mut self, node: u64, files: char, occasion: Occasion) -> bool {
            let revision = Revision::of(&files);
            let own = self.history.record(self.nodes.get(&node), &revision);
            self.nodes.insert(node, own.clone());
            let is_admitted = self.history.admits(&own, &self.nodes, occasion);
            if is_admitted && self.history.current() != Some(&revision) {
                self.history.push(revision);
            }
            is_admitted
        }
    }

    #[test]
    fn a_node_that_was_down_applies_nothing_until_it_has_the_current_files() {
        for stale in ['a', 'b', 'x'] {
            let mut cluster = Cluster::new();
            assert!(cluster.reads(1, 'c', Edit));
            assert!(!cluster.reads(3, stale, Start), "{stale}");
            assert!(!cluster.reads(2, 'b', Start), "a majority may lag");
            assert!(!cluster.reads(4, stale, Start), "a new node");
            assert!(cluster.reads(3, 'c', Edit));
        }
    }

    #[test]
    fn new_files_apply_with_the_first_restart_and_earlier_ones_with_a_majority() {
        for [first, second] in [[1, 2], [2, 3], [3, 1]] {
            let mut cluster = Cluster::new();
            assert!(!cluster.reads(first, 'a', Start) && !cluster.reads(first, 'a', Start));
            assert!(cluster.reads(second, 'a', Start));
            assert!(cluster.reads(second, 'c', Start));
        }
    }

    #[test]
    fn a_revert_is_not_repeated_after_the_cluster_has_moved_on() {
        let mut cluster = Cluster::new();
        assert!(cluster.reads(1, 'a', Edit));
        assert!(cluster.reads(2, 'a', Edit) && cluster.reads(3, 'a', Edit));
        assert!(cluster.reads(1, 'b', Edit));
        assert!(!cluster.reads(2, 'a', Start) && !cluster.reads(3, 'a', Start));
    }

    #[test]
    fn a_node_that_gets_each_change_late_undoes_none() {
        let mut cluster = Cluster::new();
        assert!(cluster.reads(1, 'c', Edit) && cluster.reads(1, 'd', Edit));
        assert!(!cluster.reads(3, 'c', Edit));
        assert!(cluster.reads(3, 'd', Edit));
    }

    #[test]
    fn files_that_all_nodes_have_are_applied() {
        let mut cluster = Cluster::new();
        assert!(cluster.reads(1, 'c', Start));
        assert!(cluster.reads(1, 'b', Start));
    }

    #[test]
    fn the_history_is_bounded() {
        let mut history = History::default();
        (0..2 * HISTORY_MAX).for_each(|number| history.push(Revision::of(&number)));
        assert_eq!(history.revisions.len(), HISTORY_MAX);
    }
}
