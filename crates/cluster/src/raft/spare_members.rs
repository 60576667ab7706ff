//! Tells a leader which members it has not needed for a commit.
//!
//! A request costs a member the same frames, wake-ups and sync for one small entry as for ten. A
//! member is *spare* if a majority had its entries before it replied, and its next request then
//! waits for more of them (`append_stream`). The members that are furthest ahead are never spare, so
//! a majority gets each entry at once. If one of those stalls, a spare member overtakes it with its
//! next request, and stops being spare.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use super::quorum::is_majority;
use super::types::LogId;

/// The last entry that each member has acknowledged. Bounded by the number of nodes. openraft's
/// metrics have that too, but not the order of replies that arrive together.
#[derive(Default)]
pub(super) struct SpareMembers(Mutex<BTreeMap<u64, LogId>>);

impl SpareMembers {
    /// Records a reply, and returns whether the member is spare in each of the voter sets.
    pub(super) fn on_reply(
        &self,
        member: u64,
        last: LogId,
        leader: u64,
        voter_sets: &[BTreeSet<u64>],
    ) -> bool {
        let mut matched = self.0.lock();
        matched.insert(member, last);
        let was_earlier =
            |voter: &u64| *voter == leader || *voter != member && matched.get(voter) >= Some(&last);
        voter_sets.iter().all(|set| is_majority(set, was_earlier))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::leader_id;

    /// Each reply is a member and an index. Node 1 leads.
    fn are_spare<const N: usize>(sets: &[BTreeSet<u64>], replies: [(u64, u64); N]) -> [bool; N] {
        let members = SpareMembers::default();
        replies.map(|(member, index)| {
            members.on_reply(member, LogId::new(leader_id(1, 1), index), 1, sets)
        })
    }

    #[test]
    fn a_member_is_spare_until_it_overtakes_another() {
        let spare = are_spare(
            &[BTreeSet::from([1, 2, 3])],
            [(2, 7), (3, 7), (3, 8), (2, 8)],
        );
        assert_eq!(spare, [false, true, false, true]);
    }

    #[test]
    fn each_voter_set_needs_its_majority_and_learners_do_not_count() {
        let sets = [[1, 2, 3], [1, 3, 4]].map(BTreeSet::from);
        let spare = are_spare(&sets, [(5, 7), (2, 7), (4, 7), (3, 7)]);
        assert_eq!(spare, [false, false, false, true]);
    }
}
