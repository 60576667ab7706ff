//! The leader lease: tracks when a follower last heard from a leader, and when each follower last
//! acknowledged this leader.
//!
//! A follower does not vote for another candidate within the lease time after it has received a
//! request from its leader, except during a leadership transfer. So while a majority has
//! acknowledged requests that were *sent* less than the lease time ago, no other leader can have
//! been elected. Counting from the time of sending keeps this true when a reply is delayed.
//!
//! openraft's own lease can be longer (`heartbeats`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::encoding::Eligibility;
use super::quorum::is_majority;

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

/// For each member, the last request that it acknowledged. Bounded by the number of nodes.
#[derive(Default)]
pub(super) struct FollowerAcks(Mutex<BTreeMap<u64, Ack>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ack {
    term: u64,
    sent_at: Instant,
    eligibility: Eligibility,
}

impl FollowerAcks {
    pub(super) fn accepted(
        &self,
        member: u64,
        term: u64,
        sent_at: Instant,
        eligibility: Eligibility,
    ) {
        let (mut acks, ack) = (
            self.0.lock(),
            Ack {
                term,
                sent_at,
                eligibility,
            },
        );
        let last = acks.entry(member).or_insert(ack);
        *last = ack.max(*last);
    }

    /// Returns what the member's last reply in this term says.
    pub(super) fn eligibility(&self, member: u64, term: u64) -> Option<Eligibility> {
        let ack = *self.0.lock().get(&member)?;
        (ack.term == term).then_some(ack.eligibility)
    }

    /// Returns whether the member's last reply in this term says that it cannot lead.
    pub(super) fn declines(&self, member: u64, term: u64) -> bool {
        self.eligibility(member, term)
            .is_some_and(|own| !own.can_lead)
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
        let (acks, now) = (self.0.lock(), Instant::now());
        let follows = |member: &u64| {
            let is_fresh = |ack: &Ack| ack.term == term && now - ack.sent_at < lease;
            *member == leader || acks.get(member).is_some_and(is_fresh)
        };
        is_majority(voters, follows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_count_in_their_term_and_within_the_lease() {
        let (followers, voters) = (FollowerAcks::default(), BTreeSet::from([1, 2, 3]));
        let eligibility = Eligibility {
            can_lead: true,
            may_vote: true,
        };
        followers.accepted(4, 7, Instant::now(), eligibility);
        assert!(!followers.has_quorum(&voters, 1, 7, Duration::MAX));
        followers.accepted(2, 7, Instant::now(), eligibility);
        assert!(followers.has_quorum(&voters, 1, 7, Duration::MAX));
        assert!(!followers.has_quorum(&voters, 1, 8, Duration::MAX));
        assert!(!followers.has_quorum(&voters, 1, 7, Duration::ZERO));
    }
}
