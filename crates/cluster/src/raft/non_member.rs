//! A replica group on a node that is not a member.
//!
//! Such a node receives no heartbeats, so the leader periodically sends it an *announcement* with
//! the term, the members and the commit index. The node uses that to forward batches and, if it was
//! removed from the group, to resolve the last entries of its log.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::encoding::{self, Encoded};
use super::shared::GroupState;
use super::types::{LogId, Raft, Vote};
use super::workarounds::forged;
use crate::group::NodeId;
use crate::links::LinkFrameKind;
use crate::machine::SnapshotMachine;

/// How long an announcement is valid.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(2);
/// Longer than `ANNOUNCEMENT_TTL`. So a node that has a valid announcement, and has had no Raft
/// message for this long, has not become a member since.
const NO_CONTACT_AFTER: Duration = Duration::from_secs(3);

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
    /// The leader's commit index. Older releases do not send it.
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

impl<M: SnapshotMachine> GroupState<M> {
    /// Resolves the unapplied entries of a removed member. openraft no longer tells it whether they
    /// were committed, and their journal file cannot be recycled until they are applied. It applies
    /// those that it knows to be committed and drops the rest, since the members have all committed
    /// entries. It then counts as behind, and does not vote until it has caught up again.
    pub(super) async fn resolve_tail_if_removed(&self, raft: &Raft) {
        let applied = self.applied_index.load(Ordering::Acquire);
        if applied >= self.log.last_index() {
            return;
        }
        let Some(announced) = self.non_member.leader(self.term()) else {
            return;
        };
        let heartbeat = async |prev_log_id| {
            let vote = Vote::new_committed(announced.term, announced.leader.0);
            let committed = announced.committed.min(self.log.last_log_id());
            let request = forged::heartbeat(vote, prev_log_id, committed);
            raft.append_entries(request).await.is_ok()
        };
        // A learner is not a member either, but it receives Raft messages.
        let has_no_contact = || {
            self.last_contact
                .get()
                .is_none_or(|at| at.elapsed() > NO_CONTACT_AFTER)
        };
        // The lock is taken while a snapshot is being installed, which resolves the entries too.
        let Ok(_changing) = self.changing_log.try_lock() else {
            return;
        };
        // Check this first. openraft relies on all entries that it accepted from this leader, and
        // only committed ones are safe from truncation.
        if announced.committed < self.log.last_log_id()
            || !heartbeat(None).await
            || !has_no_contact()
        {
            return;
        }
        if !self.bootstrap.is_behind() {
            // This takes a while, so the next poll checks the conditions again.
            return self.mark_behind("this member was removed").await;
        }
        // Committed entries must be applied before the log is truncated. After a restart, openraft
        // also counts the membership before the last as committed: the last could not have been
        // proposed otherwise.
        let committed = raft.with_raft_state(|state| {
            let membership = *state.membership_state.committed().log_id();
            state.committed.max(membership)
        });
        let Ok(committed) = committed.await else {
            return;
        };
        if committed.is_some_and(|id| id.index >= applied) {
            heartbeat(committed).await;
            return;
        }
        // This truncates the unapplied entries.
        heartbeat(Some(forged::unmatched_log_id(applied))).await;
    }

    /// Forces a new term if the announcing leader's term is lower than this node's. Members that
    /// missed their removal may have raised their terms in elections among themselves. They then
    /// reject the leader, which never asks for their term. A vote request for a nonexistent node in
    /// this term makes it step down, so that the next leader has a higher term.
    pub(super) fn depose_stale_leader(&self, leader: NodeId, announcement: &Announcement) {
        let term = self.term();
        if announcement.term < term
            && let Ok(body) = encoding::encode(&forged::step_down_request(term))
        {
            self.links.send(
                leader,
                LinkFrameKind::Vote,
                self.stream,
                self.links.next_call_id(),
                &body,
            );
        }
    }

    /// If this node is the leader, sends an announcement to the nodes that are not members.
    pub(super) fn announce_to_non_members(&self) {
        let Some(term) = self.leading_term() else {
            return;
        };
        let members = self.members();
        let non_members: Vec<NodeId> = self
            .links
            .other_nodes()
            .into_iter()
            .filter(|node| !members.contains(&node.0))
            .collect();
        if non_members.is_empty() {
            return;
        }
        let committed = self.applied_in(term).to_form();
        if let Ok(body) = postcard::to_stdvec(&(Announcement { term, members }, committed)) {
            for node in non_members {
                // An unreachable node gets the next announcement.
                let _ = self.links.send(
                    node,
                    LinkFrameKind::LeaderAnnouncement,
                    self.stream,
                    0,
                    &body,
                );
            }
        }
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
