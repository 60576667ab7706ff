//! Stops a member instead of letting a leader overwrite its committed entries.
//!
//! Raft never elects a leader that lacks a committed entry, provided that no voter forgets what it
//! acknowledged. A member that an operator restored from an older copy has forgotten. Together with a
//! member that was behind, it can elect such a leader, and an intact member would then discard
//! confirmed messages as if they had never been committed.
//!
//! So each member logs the last entry that it knows to be committed, a few times a second. Leader ids
//! never decrease along a log. If the current leader has, at or before that entry's index, an entry
//! of a *later* leader, its log cannot contain the committed entry. A leader's first entry shows this
//! at once. Entries that were committed in the last moment before a crash are not covered, and neither is
//! a leader that sends only a snapshot from beyond the committed entry.

use super::group::Shared;
use super::types::{LogId, Vote};
use crate::group::NodeId;
use crate::machine::SnapshotMachine;

/// How the reason begins with which a member stops.
pub const DIVERGED: &str = "the cluster's history has diverged";

/// Whether a log that holds `theirs` cannot hold `committed`.
fn excludes(theirs: LogId, committed: LogId) -> bool {
    theirs.index <= committed.index && theirs.leader_id > committed.leader_id
}

impl<M: SnapshotMachine> Shared<M> {
    /// Stops the node if the leader's entries contradict a committed one. Returns whether it did; the
    /// leader's request must then be dropped.
    pub(super) fn stop_if_diverged(
        &self,
        leader: NodeId,
        vote: Vote,
        mut entries: impl Iterator<Item = LogId>,
    ) -> bool {
        // Read before the vote: whoever committed the entry has been voted for by then. A deposed leader
        // may well have other entries, and openraft refuses it.
        let Some(committed) = self.log.committed() else {
            return false;
        };
        if self.log.vote() > Some(vote) || !entries.any(|theirs| excludes(theirs, committed)) {
            return false;
        }
        self.machine.fail(&format!(
            "{DIVERGED}: node {} leads stream {} without entry {committed}, which this node holds as committed",
            leader.0, self.stream
        ));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::LeaderId;
    use super::*;

    #[test]
    fn only_a_later_leaders_entry_up_to_the_committed_index_excludes_it() {
        let entry = |term, index| LogId::new(LeaderId::new(term, 1), index);
        let committed = entry(3, 100);
        assert!(excludes(entry(4, 100), committed));
        assert!(excludes(entry(4, 11), committed));
        for compatible in [entry(4, 101), entry(3, 100), entry(2, 11)] {
            assert!(!excludes(compatible, committed), "{compatible}");
        }
    }
}
