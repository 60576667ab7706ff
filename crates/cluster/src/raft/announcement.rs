//! The announcement that a leader sends to nodes that are not members, and what such a node
//! remembers of it. See `non_member`.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::types::LogId;
use crate::group::NodeId;

/// How long an announcement is valid.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(2);

/// What a leader announces to non-members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Announcement {
    pub(super) term: u64,
    pub(super) members: BTreeSet<u64>,
}

/// The leader and members of a group, according to a valid announcement.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AnnouncedLeader {
    pub(super) leader: NodeId,
    pub(super) committed: Option<LogId>,
    pub(super) term: u64,
    pub(super) members: BTreeSet<u64>,
}

/// The last announcement that this node received.
#[derive(Default)]
pub(super) struct NonMemberView(Mutex<Option<ReceivedAnnouncement>>);

struct ReceivedAnnouncement {
    leader: NodeId,
    announcement: Announcement,
    /// The leader's commit index, once it has applied an entry of its own term.
    committed: Option<LogId>,
    at: Instant,
}

impl NonMemberView {
    pub(super) fn record(
        &self,
        leader: NodeId,
        announcement: Announcement,
        committed: Option<LogId>,
    ) {
        let mut received = self.0.lock();
        // Ignore a deposed leader that does not know yet that it was replaced.
        if received
            .as_ref()
            .is_none_or(|last| last.announcement.term <= announcement.term)
        {
            let at = Instant::now();
            *received = Some(ReceivedAnnouncement {
                leader,
                announcement,
                committed,
                at,
            });
        }
    }

    /// Returns the leader that recently announced, in this term or a later one, that this node is
    /// not a member. A removed node may never have received the entry that removed it.
    pub(super) fn leader(&self, term: u64) -> Option<AnnouncedLeader> {
        let received = self.0.lock();
        let valid = received.as_ref().filter(|received| {
            received.at.elapsed() < ANNOUNCEMENT_TTL && received.announcement.term >= term
        });
        valid.map(|received| AnnouncedLeader {
            leader: received.leader,
            committed: received.committed,
            term: received.announcement.term,
            members: received.announcement.members.clone(),
        })
    }

    /// Returns the term of the last announcement, or 0. One of a lower term would be ignored.
    pub(super) fn last_term(&self) -> u64 {
        let received = self.0.lock();
        received
            .as_ref()
            .map_or(0, |received| received.announcement.term)
    }

    /// Returns the members in the last announcement, however old it is.
    pub(super) fn last_members(&self) -> BTreeSet<u64> {
        let received = self.0.lock();
        received.as_ref().map_or_else(BTreeSet::new, |received| {
            received.announcement.members.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announcement(term: u64) -> Announcement {
        let members = [1, 2, 3].into();
        Announcement { term, members }
    }

    #[test]
    fn announcement_of_the_latest_term_wins() {
        let view = NonMemberView::default();
        view.record(NodeId(1), announcement(4), None);
        view.record(NodeId(2), announcement(3), None);
        let announced = view.leader(4).expect("it was announced");
        assert_eq!((announced.leader, announced.members.len()), (NodeId(1), 3));
    }

    #[test]
    fn announcement_of_an_earlier_term_names_no_leader() {
        let view = NonMemberView::default();
        view.record(NodeId(1), announcement(4), None);
        assert_eq!(view.leader(5), None);
        assert_eq!(view.last_members().len(), 3);
    }
}
