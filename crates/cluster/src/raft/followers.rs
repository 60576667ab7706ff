//! When each member was last seen to follow this leader.
//!
//! openraft tells how long ago that was at its last look, which says nothing after a standstill. These are moments,
//! so they age by themselves. Knows members and terms; not logs or links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// By member, the term and when the last call left that it has accepted. Bounded by the nodes.
#[derive(Clone, Default)]
pub(super) struct Followers(Arc<Mutex<BTreeMap<u64, (u64, Instant)>>>);

impl Followers {
    pub(super) fn accepted(&self, member: u64, term: u64, sent_at: Instant) {
        let mut seen = self.0.lock();
        let last = seen.entry(member).or_insert((term, sent_at));
        *last = (term, sent_at).max(*last);
    }

    /// Whether the leader and those who followed it within the lease are most of the voters.
    pub(super) fn are_majority(
        &self,
        voters: &BTreeSet<u64>,
        (leader, term): (u64, u64),
        lease: Duration,
    ) -> bool {
        let seen = self.0.lock();
        let follows = |member: &&u64| {
            let is_fresh = |(own, at): &(u64, Instant)| *own == term && at.elapsed() < lease;
            **member == leader || seen.get(member).is_some_and(is_fresh)
        };
        voters.iter().filter(follows).count() * 2 > voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_count_in_their_term_and_within_the_lease() {
        let (followers, voters) = (Followers::default(), BTreeSet::from([1, 2, 3]));
        followers.accepted(4, 7, Instant::now());
        assert!(!followers.are_majority(&voters, (1, 7), Duration::MAX));
        followers.accepted(2, 7, Instant::now());
        assert!(followers.are_majority(&voters, (1, 7), Duration::MAX));
        assert!(!followers.are_majority(&voters, (1, 8), Duration::MAX));
        assert!(!followers.are_majority(&voters, (1, 7), Duration::ZERO));
    }
}
