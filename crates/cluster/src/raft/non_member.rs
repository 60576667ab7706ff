//! A group in the eyes of a node that is no member: it hears no heartbeats, so leaders show themselves.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::shared::Shared;
use super::types::{LeaderId, LogId, Raft, Vote};
use crate::group::NodeId;
use crate::links::Kind;
use crate::machine::SnapshotMachine;

/// How long a leader is believed to lead after it has shown itself.
const BELIEVED_FOR: Duration = Duration::from_secs(2);
/// Longer than that: whoever was shown to be outside has not become a member since.
const LEFT_ALONE_AFTER: Duration = Duration::from_secs(3);

/// What a leader shows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Shown {
    pub(super) term: u64,
    pub(super) members: BTreeSet<u64>,
}

/// Who leads a group and is in it, as far as an outsider knows.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Believed {
    pub(super) leader: NodeId,
    pub(super) committed: Option<LogId>,
    pub(super) term: u64,
    pub(super) members: BTreeSet<u64>,
}

/// What a node was shown last.
#[derive(Default)]
pub(super) struct Outside(Mutex<Option<Heard>>);

struct Heard {
    leader: NodeId,
    shown: Shown,
    /// As far as the leader has said; those of the release before do not.
    committed: Option<LogId>,
    at: Instant,
}

impl Outside {
    pub(super) fn hear(&self, leader: NodeId, shown: Shown, committed: Option<LogId>) {
        let mut heard = self.0.lock();
        // One that was outvoted may not know it yet.
        if heard
            .as_ref()
            .is_none_or(|last| last.shown.term <= shown.term)
        {
            let at = Instant::now();
            *heard = Some(Heard {
                leader,
                shown,
                committed,
                at,
            });
        }
    }

    /// The leader that says lately, in this term or a later one, that this node is no member. One
    /// that was removed may not have got the entry that says so.
    pub(super) fn leader(&self, term: u64) -> Option<Believed> {
        let heard = self.0.lock();
        let believed = heard
            .as_ref()
            .filter(|heard| heard.at.elapsed() < BELIEVED_FOR && heard.shown.term >= term);
        believed.map(|heard| Believed {
            leader: heard.leader,
            committed: heard.committed,
            term: heard.shown.term,
            members: heard.shown.members.clone(),
        })
    }

    /// The members, as of the last time that anybody showed itself.
    pub(super) fn last_members(&self) -> BTreeSet<u64> {
        let heard = self.0.lock();
        heard
            .as_ref()
            .map_or_else(BTreeSet::new, |heard| heard.shown.members.clone())
    }
}

impl<M: SnapshotMachine> Shared<M> {
    /// openraft tells a member that was removed no more what has become of its last entries, and as long as they are not
    /// applied their journal file cannot go. It applies those that it is sure of. The rest it drops, for the others have all that
    /// counts, and has no say until it has caught up again.
    pub(super) async fn end_tail_if_removed(&self, raft: &Raft) {
        let applied = self.applied_index.load(Ordering::Acquire);
        if applied >= self.log.last_index() {
            return;
        }
        let Some(shown) = self.outside.leader(self.term()) else {
            return;
        };
        let heartbeat = async |prev_log_id| {
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(shown.term, shown.leader.0),
                prev_log_id,
                entries: Vec::new(),
                leader_commit: shown.committed.min(self.log.last_log_id()),
            };
            raft.append_entries(request).await.is_ok()
        };
        // One that is being added is outside as well, but is spoken to.
        let is_left_alone = || {
            self.ear
                .heard()
                .is_none_or(|at| at.elapsed() > LEFT_ALONE_AFTER)
        };
        // First: openraft counts on all that it has taken from this leader, and only what is committed is safe from the cut.
        if shown.committed < self.log.last_log_id() || !heartbeat(None).await || !is_left_alone() {
            return;
        }
        if !self.newcomer.is_behind() {
            // Takes its time: the next look decides anew.
            return self.fall_behind("this member was removed").await;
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
        // The log is cut where a leader has another entry, and no leader ever had this one.
        heartbeat(Some(LogId::new(LeaderId::new(0, u64::MAX), applied))).await;
    }

    /// Members that did not hear of their removal may have held elections among themselves. They believe no leader of an
    /// earlier term, and none asks them for theirs. So it is made to vote for nobody in that term, and the next one is later.
    pub(super) fn end_past_term(&self, leader: NodeId, shown: &Shown) {
        let (term, nobody) = (self.term(), u64::MAX);
        let request = VoteRequest::new(
            Vote::new(term, nobody),
            Some(LogId::new(LeaderId::new(term, nobody), 0)),
        );
        if shown.term < term
            && let Ok(body) = postcard::to_stdvec(&request)
        {
            self.links
                .send(leader, Kind::Vote, self.stream, self.links.number(), &body);
        }
    }

    /// Shows the leader to the nodes that are no members.
    pub(super) fn show_outside(&self) {
        let Some(term) = self.leading_term() else {
            return;
        };
        let members = self.members();
        let outside: Vec<NodeId> = self
            .links
            .other_nodes()
            .into_iter()
            .filter(|node| !members.contains(&node.0))
            .collect();
        if outside.is_empty() {
            return;
        }
        let committed = self.applied_in(term);
        if let Ok(body) = postcard::to_stdvec(&(Shown { term, members }, committed)) {
            for node in outside {
                // One that is away is shown the next one.
                let _ = self.links.send(node, Kind::Leading, self.stream, 0, &body);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(term: u64) -> Shown {
        let members = [1, 2, 3].into();
        Shown { term, members }
    }

    #[test]
    fn the_leader_of_the_latest_term_is_believed() {
        let outside = Outside::default();
        outside.hear(NodeId(1), shown(4), None);
        outside.hear(NodeId(2), shown(3), None);
        let believed = outside.leader(4).expect("it was shown");
        assert_eq!((believed.leader, believed.members.len()), (NodeId(1), 3));
    }

    #[test]
    fn a_leader_of_a_term_that_is_over_is_not_believed() {
        let outside = Outside::default();
        outside.hear(NodeId(1), shown(4), None);
        assert_eq!(outside.leader(5), None);
        assert_eq!(outside.last_members().len(), 3);
    }
}
