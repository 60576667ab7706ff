//! Checks the Raft messages of other nodes before openraft sees them.
//!
//! openraft trusts its peers. It panics, or reports a storage failure, when entries have gaps, a
//! commit index is not in the log, or a reply does not fit its request. A correct node sends none
//! of these, so such a message is logged and dropped.

use openraft::EntryPayload;
use openraft::raft::AppendError;
use storage::LogStreamId;

use super::encoding::AppendReply;
use super::log::RaftLog;
use super::types::{
    Append, AppendResult, LogId, Membership, NOBODY, NotReachable, Raft, SnapshotMeta, Vote,
    VoteRequest, last_of,
};
use crate::group::NodeId;

/// The highest term or log index that a peer may name. Adding to it cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// The latest leader, and the last entry that this member has accepted from it. openraft relies on
/// that entry staying in the log until there is another leader.
#[derive(Default)]
pub(super) struct Accepted(Option<(Vote, Option<LogId>)>);

impl Accepted {
    pub(super) fn record(&mut self, leader: Vote, last: Option<LogId>) {
        if Some((leader, last)) > self.0 {
            self.0 = Some((leader, last));
        }
    }

    pub(super) fn last_from(&self, leader: Vote) -> Option<LogId> {
        self.0.filter(|(own, _)| *own == leader)?.1
    }
}

/// The rule that a message breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidMessage {
    #[error("a term or log index exceeds {NUMBER_MAX}")]
    Number,
    #[error("the vote is not one that its sender can have")]
    Vote,
    #[error("the log ids are not in order")]
    Order,
    #[error("the membership has an empty set of voters")]
    Membership,
    #[error("it names other members than this node's entry with the same id")]
    OtherMembers,
    #[error("an entry has {bytes} bytes, but this node's journal accepts at most {bytes_max}")]
    TooLarge { bytes: u64, bytes_max: u64 },
    #[error("it contradicts entry {0}, which is committed or came from the same leader")]
    Committed(LogId),
    #[error("the reply does not fit the request")]
    Reply,
}

fn require(holds: bool, otherwise: InvalidMessage) -> Result<(), InvalidMessage> {
    if holds { Ok(()) } else { Err(otherwise) }
}

pub(super) fn check_term(term: u64) -> Result<(), InvalidMessage> {
    require(term <= NUMBER_MAX, InvalidMessage::Number)
}

pub(super) fn check_size(payload: &[u8], bytes_max: u64) -> Result<(), InvalidMessage> {
    let bytes = payload.len() as u64;
    require(
        bytes <= bytes_max,
        InvalidMessage::TooLarge { bytes, bytes_max },
    )
}

/// A leader's vote is committed, a candidate's is not, and neither names the receiver.
fn check_vote(vote: Vote, is_leader: bool, me: NodeId) -> Result<(), InvalidMessage> {
    check_term(vote.leader_id.term)?;
    let is_possible = vote.committed == is_leader && vote.leader_id.node_id != me.0;
    require(is_possible, InvalidMessage::Vote)
}

/// A leader has no entry of a later leader.
fn check_log_id(id: LogId, leader: Vote) -> Result<(), InvalidMessage> {
    require(id.index <= NUMBER_MAX, InvalidMessage::Number)?;
    require(id.leader_id <= leader.leader_id, InvalidMessage::Order)
}

/// Whether one log can hold both entries: leader ids never decrease along a log.
fn can_share_log(a: LogId, b: LogId) -> bool {
    a.cmp(&b) == a.index.cmp(&b.index)
}

fn check_membership(membership: &Membership) -> Result<(), InvalidMessage> {
    let has_voters = membership
        .get_joint_config()
        .iter()
        .all(|set| !set.is_empty());
    require(has_voters, InvalidMessage::Membership)
}

pub(super) fn check_vote_request(request: &VoteRequest, me: NodeId) -> Result<(), InvalidMessage> {
    check_vote(request.vote, false, me)
}

pub(super) fn check_append(
    request: &Append,
    me: NodeId,
    bytes_max: u64,
) -> Result<(), InvalidMessage> {
    check_vote(request.vote, true, me)?;
    let mut previous = request.prev_log_id;
    if let Some(id) = previous {
        check_log_id(id, request.vote)?;
    }
    for entry in &request.entries {
        let id = entry.log_id;
        check_log_id(id, request.vote)?;
        let index = previous.map_or(0, |previous| previous.index + 1);
        require(
            id.index == index && Some(id) > previous,
            InvalidMessage::Order,
        )?;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => check_size(&command.payload, bytes_max)?,
            EntryPayload::Membership(membership) => check_membership(membership)?,
        }
        previous = Some(id);
    }
    Ok(())
}

pub(super) fn check_snapshot(
    vote: Vote,
    meta: &SnapshotMeta,
    me: NodeId,
) -> Result<(), InvalidMessage> {
    check_vote(vote, true, me)?;
    if let Some(last) = meta.last_log_id {
        check_log_id(last, vote)?;
        let members_at = *meta.last_membership.log_id();
        let is_covered = members_at.is_none_or(|id| id <= last && id.index <= last.index);
        require(is_covered, InvalidMessage::Order)?;
    }
    check_membership(meta.last_membership.membership())
}

/// Returns the vote of a reply in a form that can only make this node step down.
///
/// A peer may remember a vote for this node that this node has lost with its disk. openraft would
/// go on leading or campaigning under it, so it becomes a vote for nobody in the same term.
pub(super) fn replied_vote(vote: Vote, own: Vote) -> Result<Vote, InvalidMessage> {
    check_term(vote.leader_id.term)?;
    if vote.leader_id > own.leader_id && vote.leader_id.node_id == own.leader_id.node_id {
        return Ok(Vote::new(vote.leader_id.term, NOBODY));
    }
    Ok(vote)
}

/// Converts the reply to a request with this vote and the entries after `previous` up to `last`.
pub(super) fn append_reply(
    reply: AppendReply,
    own: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult, InvalidMessage> {
    match (reply, previous) {
        (AppendReply::Success, _) => Ok(Ok(last)),
        (AppendReply::Conflict, Some(log_id)) => {
            Ok(Err(AppendError::Conflict { log_id, hint: None }))
        }
        (AppendReply::HigherVote(vote), _) if vote > own => {
            Ok(Err(AppendError::HigherVote(replied_vote(vote, own)?)))
        }
        _ => Err(InvalidMessage::Reply),
    }
}

/// Returns the entry up to which a valid request may commit: the leader's commit index, but no
/// further than the request shows the two logs to be equal. `own` looks up this member's log.
pub(super) fn commit_of(request: &Append, own: impl FnOnce(u64) -> Option<LogId>) -> Option<LogId> {
    let (commit, last) = (request.leader_commit?, last_of(request)?);
    if commit.index >= last.index {
        return can_share_log(commit, last).then_some(last);
    }
    let mut sent = request.entries.iter().map(|entry| entry.log_id);
    let found = sent
        .find(|id| id.index == commit.index)
        .or_else(|| own(commit.index));
    found.filter(|id| *id == commit)
}

pub(super) fn log_invalid(stream: LogStreamId, from: NodeId, error: InvalidMessage) {
    tracing::error!(%stream, node = from.0, %error, "dropped an invalid Raft message from another node");
}

pub(super) fn log_invalid_reply(
    stream: LogStreamId,
    from: NodeId,
    error: InvalidMessage,
) -> NotReachable {
    tracing::error!(%stream, node = from.0, %error, "dropped an invalid Raft reply from another node");
    NotReachable::new(&error)
}

/// Checks that a leader's log ids replace nothing up to the entry that was `accepted` from it, and
/// nothing that openraft counts as committed. That can be more than `divergence` knows of, which
/// goes by the applied entries.
pub(super) async fn check_history(
    log: &RaftLog,
    raft: &Raft,
    ids: &[LogId],
    accepted: Option<LogId>,
) -> Result<(), InvalidMessage> {
    let last = log.last_log_id();
    let differs = |id: &LogId| {
        last.is_some_and(|last| id.index <= last.index && *id != last)
            && log.log_id(id.index) != Some(*id)
    };
    // The usual request only extends the log, and need not wait for openraft's state.
    if !ids.iter().any(differs) {
        return Ok(());
    }
    let committed = raft.with_raft_state(|state| {
        let membership = *state.membership_state.committed().log_id();
        state.local_committed().copied().max(membership)
    });
    let Ok(Some(committed)) = committed.await.map(|id| id.max(accepted)) else {
        return Ok(());
    };
    let fits = |id: &LogId| {
        let is_replaced = log.conflicts_with(*id);
        can_share_log(*id, committed) && !(is_replaced && id.index <= committed.index)
    };
    require(ids.iter().all(fits), InvalidMessage::Committed(committed))
}

/// As `check_history`, for the last entry and the membership of a snapshot.
pub(super) async fn check_snapshot_history(
    log: &RaftLog,
    raft: &Raft,
    meta: &SnapshotMeta,
    accepted: Option<LogId>,
) -> Result<(), InvalidMessage> {
    let Some(end) = meta.last_log_id else {
        return Ok(());
    };
    let last = log.last_log_id().filter(|last| last.index < end.index);
    let before = last.or_else(|| log.log_id(end.index.checked_sub(1)?));
    require(before < Some(end), InvalidMessage::Order)?;
    check_history(log, raft, &[end], accepted).await?;
    let own = raft.with_raft_state(|state| state.membership_state.committed().clone());
    let theirs = &meta.last_membership;
    let differs = own.await.is_ok_and(|own| {
        own.log_id() == theirs.log_id() && own.membership() != theirs.membership()
    });
    require(!differs, InvalidMessage::OtherMembers)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::types::{Command, Entry, StoredMembership, leader_id};
    use super::*;

    const ME: NodeId = NodeId(1);

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(leader_id(term, 2), index)
    }

    /// A request of node 2 in term 5.
    fn append(prev_log_id: Option<LogId>, ids: &[LogId]) -> Append {
        let blank = |id: &LogId| Entry {
            log_id: *id,
            payload: EntryPayload::Blank,
        };
        Append {
            vote: Vote::new_committed(5, 2),
            prev_log_id,
            entries: ids.iter().map(blank).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn entries_must_follow_each_other_and_their_leader() {
        let check = |previous, ids: &[LogId]| check_append(&append(previous, ids), ME, 8);
        assert_eq!(check(None, &[id(0, 0), id(5, 1)]), Ok(()));
        assert_eq!(check(Some(id(3, 7)), &[id(3, 8), id(4, 9)]), Ok(()));
        assert_eq!(check(None, &[id(1, 1)]), Err(InvalidMessage::Order));
        assert_eq!(
            check(Some(id(3, 7)), &[id(3, 9)]),
            Err(InvalidMessage::Order)
        );
        assert_eq!(
            check(Some(id(3, 7)), &[id(2, 8)]),
            Err(InvalidMessage::Order)
        );
        assert_eq!(
            check(Some(id(3, 7)), &[id(6, 8)]),
            Err(InvalidMessage::Order)
        );
        assert_eq!(
            check(Some(id(3, u64::MAX)), &[]),
            Err(InvalidMessage::Number)
        );
    }

    #[test]
    fn a_vote_must_be_one_that_its_sender_can_have() {
        let check = |vote| {
            check_append(
                &Append {
                    vote,
                    ..append(None, &[])
                },
                ME,
                8,
            )
        };
        assert_eq!(check(Vote::new(5, 2)), Err(InvalidMessage::Vote));
        assert_eq!(
            check(Vote::new_committed(5, ME.0)),
            Err(InvalidMessage::Vote)
        );
        assert_eq!(
            check(Vote::new_committed(u64::MAX, 2)),
            Err(InvalidMessage::Number)
        );
        let ask = |vote| check_vote_request(&VoteRequest::new(vote, None), ME);
        assert_eq!(ask(Vote::new(5, u64::MAX)), Ok(()));
        assert_eq!(ask(Vote::new_committed(5, 2)), Err(InvalidMessage::Vote));
    }

    #[test]
    fn an_entry_must_fit_the_journal_and_name_voters() {
        let check = |payload| {
            let mut request = append(None, &[id(1, 0)]);
            request.entries[0].payload = payload;
            check_append(&request, ME, 8)
        };
        let large = Command {
            payload: vec![0_u8; 9].into(),
            proposal: None,
        };
        let too_large = InvalidMessage::TooLarge {
            bytes: 9,
            bytes_max: 8,
        };
        assert_eq!(check(EntryPayload::Normal(large)), Err(too_large));
        let nobody = Membership::new_with_defaults(vec![BTreeSet::new()], []);
        assert_eq!(
            check(EntryPayload::Membership(nobody)),
            Err(InvalidMessage::Membership)
        );
    }

    #[test]
    fn a_snapshot_must_cover_its_membership() {
        let check = |members_at| {
            let members = Membership::new_with_defaults(vec![BTreeSet::from([1, 2])], []);
            let meta = SnapshotMeta {
                last_log_id: Some(id(4, 10)),
                last_membership: StoredMembership::new(Some(members_at), members),
            };
            check_snapshot(Vote::new_committed(5, 2), &meta, ME)
        };
        assert_eq!(check(id(4, 10)), Ok(()));
        assert_eq!(check(id(3, 11)), Err(InvalidMessage::Order));
        assert_eq!(check(id(5, 9)), Err(InvalidMessage::Order));
    }

    #[test]
    fn only_entries_that_both_logs_have_are_committed() {
        let commit = |leader_commit| {
            let mut request = append(Some(id(3, 7)), &[id(4, 8), id(4, 9)]);
            request.leader_commit = Some(leader_commit);
            commit_of(&request, |index| Some(id(3, index)))
        };
        for known in [id(3, 5), id(3, 7), id(4, 8), id(4, 9)] {
            assert_eq!(commit(known), Some(known));
        }
        assert_eq!(commit(id(5, 1_000)), Some(id(4, 9)));
        for unknown in [id(1, 1_000), id(2, 5), id(3, 8), id(5, 9)] {
            assert_eq!(commit(unknown), None);
        }
    }

    #[test]
    fn a_reply_must_fit_its_request() {
        use AppendReply::{Conflict, HigherVote, PartialSuccess};
        let (own, log_id) = (Vote::new_committed(5, 2), id(1, 0));
        let check = |reply, previous| append_reply(reply, own, previous, Some(log_id));
        for reply in [Conflict, PartialSuccess(None), HigherVote(own)] {
            assert_eq!(check(reply, None), Err(InvalidMessage::Reply));
        }
        let conflict = AppendError::Conflict { log_id, hint: None };
        assert_eq!(check(Conflict, Some(log_id)), Ok(Err(conflict)));
        let forgotten = HigherVote(Vote::new_committed(6, 2));
        assert_eq!(
            check(forgotten, None),
            Ok(Err(AppendError::HigherVote(Vote::new(6, NOBODY))))
        );
    }
}
