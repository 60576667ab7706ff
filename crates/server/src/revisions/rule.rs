//! Decides whether a node's files may replace those that are in effect in its cluster. No I/O.
//!
//! Files say nothing about their age, so the order comes from the nodes: one whose files change *from*
//! the revision in effect is ahead of the cluster. Any other node with different files is behind, and stays
//! so whatever else changes in them.
//!
//! A new password makes old files a new revision. So files are also known by their *parts*: each file, and
//! all of them without secrets. Files with a part that the cluster has left behind are earlier ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The number of applied revisions that a cluster remembers.
const HISTORY_MAX: usize = 128;
/// The number of parts that a cluster remembers, and that a node does.
const REMEMBERED_PARTS_MAX: usize = 512;
/// The most parts of one revision. Further files are known only as a part of the whole.
const PARTS_MAX: usize = 128;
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

/// The revision of a node's files, with its parts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Contents {
    pub(super) revision: Revision,
    /// They begin with the revision itself.
    parts: Vec<Revision>,
}

impl Revision {
    pub(crate) fn with_parts(self, parts: impl IntoIterator<Item = Self>) -> Contents {
        let parts = [self.clone()].into_iter().chain(parts).take(PARTS_MAX);
        Contents {
            parts: parts.collect(),
            revision: self,
        }
    }
}

impl From<Revision> for Contents {
    fn from(revision: Revision) -> Self {
        revision.with_parts([])
    }
}

/// Moves these parts to the end of a bounded list.
fn remember(list: &mut Vec<Revision>, parts: &[Revision]) {
    list.retain(|own| !parts.contains(own));
    list.extend_from_slice(parts);
    list.drain(..list.len().saturating_sub(REMEMBERED_PARTS_MAX));
}

/// The revisions that a cluster has applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// Counts the changes of the revision in effect.
    generation: u64,
    /// The last one is in effect.
    revisions: Vec<Revision>,
    /// The parts of the revision in effect.
    parts: Vec<Revision>,
    /// The parts that were in effect, or that nodes have left behind when they changed the revision.
    retired: Vec<Revision>,
    /// The revisions that a node had before it put another into effect.
    replaced: Vec<Revision>,
}

/// The revision that a node had when it last read its files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeRevision {
    revision: Revision,
    /// The generation that was in effect, if the node had its files just before these.
    changed_from: Option<u64>,
    /// The parts that it has had.
    parts: Vec<Revision>,
    /// Whether the files that it had before were never applied, or another node had replaced them.
    was_stale: bool,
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

    pub(super) fn revisions(&self) -> &[Revision] {
        &self.revisions
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether a part was in effect once, and no longer is.
    fn is_earlier(&self, part: &Revision) -> bool {
        self.retired.contains(part) || self.revisions.contains(part) && self.current() != Some(part)
    }

    fn is_new(&self, contents: &Contents) -> bool {
        !contents.parts.iter().any(|own| self.is_earlier(own))
    }

    /// Puts the files of a node into effect.
    pub(super) fn push(&mut self, contents: &Contents, node: &NodeRevision) {
        self.revisions.retain(|own| *own != contents.revision);
        if self.revisions.len() >= HISTORY_MAX {
            self.revisions.remove(0);
        }
        self.revisions.push(contents.revision.clone());
        remember(&mut self.retired, &node.parts);
        remember(
            &mut self.retired,
            &std::mem::replace(&mut self.parts, contents.parts.clone()),
        );
        self.retired.retain(|own| !contents.parts.contains(own));
        let of_node = self.revisions.iter().filter(|own| node.parts.contains(own));
        let of_node = Vec::from_iter(of_node.cloned());
        remember(&mut self.replaced, &of_node);
        self.replaced.retain(|own| *own != contents.revision);
        self.generation += 1;
    }

    /// Returns the record of a node that now has these files.
    pub(super) fn record(
        &self,
        before: Option<&NodeRevision>,
        contents: &Contents,
    ) -> NodeRevision {
        let mut parts = before.map(|own| own.parts.clone()).unwrap_or_default();
        // A node can only go back to what it has had. Anything else has reached it late.
        let is_late =
            (contents.parts.iter()).any(|own| self.is_earlier(own) && !parts.contains(own));
        remember(&mut parts, &contents.parts);
        match before {
            Some(before) if before.revision == contents.revision => NodeRevision {
                parts,
                ..before.clone()
            },
            _ => NodeRevision {
                revision: contents.revision.clone(),
                changed_from: before
                    .filter(|before| self.current() == Some(&before.revision) && !is_late)
                    .map(|_| self.generation),
                parts,
                was_stale: before.is_some_and(|own| {
                    !self.revisions.contains(&own.revision) || self.replaced.contains(&own.revision)
                }),
            },
        }
    }

    /// Returns whether a node may apply its files. `nodes` has the record of each node with files,
    /// including `own`.
    pub(super) fn admits(
        &self,
        (contents, own): (&Contents, &NodeRevision),
        nodes: &BTreeMap<u64, NodeRevision>,
        occasion: Occasion,
    ) -> bool {
        let is_ahead = |node: &NodeRevision| node.changed_from == Some(self.generation);
        let agreeing = || nodes.values().filter(|node| node.revision == own.revision);
        self.current().is_none_or(|current| *current == own.revision)
            || agreeing().count() == nodes.len()
            || is_ahead(own) && (occasion == Occasion::Edit || self.is_new(contents))
            // One node that starts with earlier files may have an old image. A majority is a revert.
            || agreeing().filter(|node| is_ahead(node)).count() > nodes.len() / 2
    }

    /// Returns whether a node may apply files that need not be those of the other nodes.
    pub(super) fn admits_own(&self, contents: &Contents, own: &NodeRevision) -> bool {
        !self.revisions.contains(&contents.revision) && !own.was_stale
    }
}

#[cfg(test)]
mod tests;
