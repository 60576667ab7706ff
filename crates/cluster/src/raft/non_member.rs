//! A replica group on a node that is not a member.
//!
//! Such a node receives no heartbeats, so the leader periodically sends it an *announcement* with
//! the term, the members and the commit index. The node uses that to forward batches and, if it was
//! removed from the group, to resolve the last entries of its log.
//!
//! openraft has no calls for that, nor for raising a leader's term. So this module makes requests
//! that no instance of openraft has made.

use std::time::Duration;

use super::announcement::Announcement;
use super::bootstrap::Bootstrap;
use super::encoding::{self, Encoded};
use super::replica::Replica;
use super::types::{LogId, NOBODY, Raft, Vote, VoteRequest, empty_append, leader_id};
use crate::group::NodeId;
use crate::links::LinkFrameKind;

/// Longer than an announcement is valid. So a node that has a valid one, and has had no Raft
/// message for this long, has not become a member since.
const NO_CONTACT_AFTER: Duration = Duration::from_secs(3);

/// Resolves the unapplied entries of a removed member. openraft no longer tells it whether they
/// were committed, and their journal file cannot be recycled until they are applied. It applies
/// those that it knows to be committed and drops the rest, since the members have all committed
/// entries. It then counts as behind, and does not vote until it has caught up again.
///
/// The heartbeats have the vote of the announcement, but the leader did not send them, and the last
/// one names an entry that never existed. A running follower of openraft commits and truncates only
/// at a leader's request. The leader cannot make that request: it replicates only to its members
/// and learners, and may have purged the entries with which this log would be compared.
pub(super) async fn resolve_tail_if_removed(replica: &Replica, bootstrap: &Bootstrap, raft: &Raft) {
    let applied = replica.applied_index();
    // In a group that keeps its learners, the leader goes on replicating to a former voter.
    if applied >= replica.log.last_index() || replica.keeps_learners() {
        return;
    }
    let Some(announced) = replica.non_member.leader(replica.term()) else {
        return;
    };
    let vote = Vote::new_committed(announced.term, announced.leader.0);
    let heartbeat = async |previous, commit| {
        let request = empty_append(vote, previous, commit);
        raft.append_entries(request).await.is_ok()
    };
    // A learner is not a member either, but it receives Raft messages.
    let has_no_contact = || {
        replica
            .last_contact
            .get()
            .is_none_or(|at| at.elapsed() > NO_CONTACT_AFTER)
    };
    // The lock is taken while a snapshot is being installed, which resolves the entries too.
    let (Ok(accepted), Ok(_marking)) = (
        replica.changing_log.try_lock(),
        replica.marking_behind.try_lock(),
    ) else {
        return;
    };
    // Check this first. openraft relies on all entries that it accepted from this leader, and
    // only committed ones are safe from truncation.
    if announced.committed < replica.log.last_log_id()
        || !heartbeat(None, accepted.last_from(vote)).await
        || !has_no_contact()
    {
        return;
    }
    if !bootstrap.is_behind() {
        // This takes a while, so the next poll checks the conditions again.
        return bootstrap.mark_behind("this member was removed").await;
    }
    // Committed entries must be applied before the log is truncated. After a restart, openraft
    // also counts the membership before the last as committed: the last could not have been
    // proposed otherwise.
    let committed = raft.with_raft_state(|state| {
        let membership = *state.membership_state.committed().log_id();
        state.local_committed().copied().max(membership)
    });
    let Ok(committed) = committed.await else {
        return;
    };
    if committed.is_some_and(|id| id.index >= applied) {
        heartbeat(committed, committed).await;
        return;
    }
    // This truncates the unapplied entries, because no leader ever had this one.
    heartbeat(Some(LogId::new(leader_id(0, NOBODY), applied)), None).await;
}

/// Forces a new term if the announcing leader's term is lower than this node's. Members that
/// missed their removal may have raised their terms in elections among themselves. They then
/// reject the leader, which never asks for their term. A vote request for a nonexistent node in
/// this term makes it step down, so that the next leader has a higher term.
///
/// No candidate made this request. openraft ignores `Trigger::elect` on a leader and has no call
/// that sets a term. A real request of this node would be refused, because its log is older.
pub(super) fn depose_stale_leader(replica: &Replica, leader: NodeId, announcement: &Announcement) {
    let term = replica.term();
    let newer_than_its_log = LogId::new(leader_id(term, NOBODY), 0);
    let request = VoteRequest::new(Vote::new(term, NOBODY), Some(newer_than_its_log));
    if announcement.term < term
        && let Ok(body) = encoding::encode(&request)
    {
        replica.send(
            leader,
            LinkFrameKind::Vote,
            replica.links.next_call_id(),
            &body,
        );
    }
}

/// If this node is the leader, sends an announcement to the nodes that are not members.
pub(super) fn announce(replica: &Replica) {
    let Some(term) = replica.leading_term() else {
        return;
    };
    let members = replica.members();
    let non_members: Vec<NodeId> = replica
        .links
        .other_nodes()
        .into_iter()
        .filter(|node| !members.contains(&node.0))
        .collect();
    if non_members.is_empty() {
        return;
    }
    let committed = replica.applied_in(term).to_form();
    if let Ok(body) = postcard::to_vec(&(Announcement { term, members }, committed)) {
        for node in non_members {
            // An unreachable node gets the next announcement.
            replica.send(node, LinkFrameKind::LeaderAnnouncement, 0, &body);
        }
    }
}
