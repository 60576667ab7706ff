//! The leader lease: tracks when a follower last heard from a leader, and when each follower last
//! acknowledged this leader.
//!
//! A follower does not vote for another candidate within the lease time after it has received a
//! request from its leader, except during a leadership transfer. So while a majority has
//! acknowledged requests that were *sent* less than the lease time ago, no other leader can have
//! been elected. Counting from the time of sending keeps this true when a reply is delayed.
//!
//! openraft's own metric is the age of the last acknowledgement at the time of its last update,
//! which is stale after the process was paused. This module stores instants, whose age is always
//! current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// When this member last had contact with a leader.
#[derive(Default)]
pub(super) struct LastContact(Mutex<Option<Instant>>);

impl LastContact {
    /// Records a message from a leader, or a vote that this member granted.
    pub(super) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(super) fn get(&self) -> Option<Instant> {
        *self.0.lock()
    }
}

/// For each member, the term and send time of the last request that it acknowledged. Bounded by the
/// number of nodes.
#[derive(Clone, Default)]
pub(super) struct FollowerAcks(Arc<Mutex<BTreeMap<u64, (u64, Instant)>>>);

impl FollowerAcks {
    pub(super) fn accepted(&self, member: u64, term: u64, sent_at: Instant) {
        let mut acks = self.0.lock();
        let last = acks.entry(member).or_insert((term, sent_at));
        *last = (term, sent_at).max(*last);
    }

    /// Returns whether the leader and the members that acknowledged it within the lease are a
    /// majority of the voters.
    pub(super) fn has_quorum(
        &self,
        voters: &BTreeSet<u64>,
        leader: u64,
        term: u64,
        lease: Duration,
    ) -> bool {
        let acks = self.0.lock();
        let follows = |member: &&u64| {
            let is_fresh = |(own, at): &(u64, Instant)| *own == term && at.elapsed() < lease;
            **member == leader || acks.get(member).is_some_and(is_fresh)
        };
        voters.iter().filter(follows).count() * 2 > voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_count_in_their_term_and_within_the_lease() {
        let (followers, voters) = (FollowerAcks::default(), BTreeSet::from([1, 2, 3]));
        followers.accepted(4, 7, Instant::now());
        assert!(!followers.has_quorum(&voters, 1, 7, Duration::MAX));
        followers.accepted(2, 7, Instant::now());
        assert!(followers.has_quorum(&voters, 1, 7, Duration::MAX));
        assert!(!followers.has_quorum(&voters, 1, 8, Duration::MAX));
        assert!(!followers.has_quorum(&voters, 1, 7, Duration::ZERO));
    }
}
