//! Builds the Raft messages that no instance of openraft has produced.

use openraft::raft::{AppendEntriesRequest, VoteRequest};

use crate::raft::types::{LeaderId, LogId, TypeConfig, Vote};

/// The id of a node that does not exist. Its vote is higher than any other of the same term.
const NOBODY: u64 = u64::MAX;

type Request = AppendEntriesRequest<TypeConfig>;

/// Returns a heartbeat of the leader with this vote. If the log has `prev_log_id`, openraft commits
/// up to it or to `leader_commit`, whichever is lower. Otherwise it truncates the log from there.
pub(in crate::raft) fn heartbeat(
    vote: Vote,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
) -> Request {
    Request {
        vote,
        prev_log_id,
        entries: Vec::new(),
        leader_commit,
    }
}

/// Returns a heartbeat to send while the entries of `request` are in transit, during which openraft
/// sends none. Its reply is reported as a partial success, which needs a previous entry.
pub(in crate::raft) fn heartbeat_beside(request: &Request) -> Option<Request> {
    let previous = request.prev_log_id?;
    Some(heartbeat(
        request.vote,
        Some(previous),
        request.leader_commit,
    ))
}

/// Returns a request that makes openraft adopt a vote that is higher than its own, regardless of
/// the lease.
///
/// openraft adopts the vote of an `AppendEntries` request before it checks the previous log id. This
/// one is beyond every log, so it neither matches nor truncates anything.
pub(in crate::raft) fn vote_adoption(vote: Vote) -> Request {
    let beyond = LogId::new(*vote.leader_id(), u64::MAX - 1);
    heartbeat(vote, Some(beyond), None)
}

/// Returns a vote that outvotes every candidate of this term, and elects nobody.
pub(in crate::raft) fn vote_for_nobody(term: u64) -> Vote {
    Vote::new(term, NOBODY)
}

/// Returns a vote request that makes a leader of an earlier term step down and adopt this term.
pub(in crate::raft) fn step_down_request(term: u64) -> VoteRequest<u64> {
    let newer_than_its_log = LogId::new(LeaderId::new(term, NOBODY), 0);
    VoteRequest::new(vote_for_nobody(term), Some(newer_than_its_log))
}

/// Returns a log id that no leader ever had. A [`heartbeat`] with it truncates the log from `index`,
/// which must not be committed.
pub(in crate::raft) fn unmatched_log_id(index: u64) -> LogId {
    LogId::new(LeaderId::new(0, NOBODY), index)
}
