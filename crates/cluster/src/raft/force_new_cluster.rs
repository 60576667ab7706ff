//! Makes this node the only member of a group whose majority is permanently lost, on an operator's
//! command.
//!
//! Raft has no such step. Entries that only the other members had are lost, and those members must
//! not return with their old state. So this runs only on request, and only while openraft does not:
//! before the group is opened, or in a `restart`.

use std::collections::BTreeSet;
use std::io;

use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, Membership};

use super::log::RaftLog;
use super::types::{Entry, LogId, Vote, leader_id};
use crate::group::NodeId;

/// How far the term is raised, so that it exceeds any term that the other members may have reached.
const TERMS_AHEAD: u64 = 1_000;

/// Moves the end of the log up to `restored_index`, as the snapshot whose installation was interrupted
/// would have. No leader will send it again, and the machine would skip new entries up to there.
pub(super) async fn skip_to(log: &RaftLog, restored_index: u64) -> io::Result<()> {
    let leader = log
        .last_log_id()
        .map_or(leader_id(0, 0), |last| last.leader_id);
    let (_, membership) = log.covered(log.last_index());
    let end = LogId::new(leader, restored_index - 1);
    log.installed(end, membership).await
}

/// Appends a membership entry that makes this node the only member, and waits until it is durable.
/// `known_term` is the highest term that other nodes have reported, or 0.
pub(super) async fn become_only_member(
    log: &RaftLog,
    node: NodeId,
    known_term: u64,
) -> io::Result<()> {
    let last = log.last_log_id();
    let own_term = log.vote().map_or(0, |vote| vote.leader_id.term);
    let term = own_term.max(known_term) + TERMS_AHEAD;
    let index = last.map_or(0, |last| last.index + 1);
    let log_id = LogId::new(leader_id(term, node.0), index);
    let members = Membership::from(BTreeSet::from([node.0]));
    tracing::warn!(stream = %log.stream(), entry = %log_id,
        "this node is now the only member of the replica group; data that only the other members \
         had is lost");
    log.set_behind(false).await?;
    log.clone().save_vote(&Vote::new(term, node.0)).await?;
    log.write_entry(Entry {
        log_id,
        payload: EntryPayload::Membership(members),
    })
    .await
}
