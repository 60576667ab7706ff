//! A member whose majority is gone for good goes on alone, because an operator says so.
//!
//! Consensus has no such step: what the others had and this member had not is lost, and they must not come
//! back with what they know. So it is taken before the group opens, never by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::storage::RaftLogStorage;
use openraft::{EmptyNode, EntryPayload, Membership};

use super::log::RaftLog;
use super::types::{Entry, LeaderId, LogId, Vote};
use crate::group::NodeId;

/// How far the term goes ahead: what the others may have promised each other meanwhile is of the past.
const TERMS_AHEAD: u64 = 1_000;

/// Makes this node the only member, as of a new last entry. Ends when that is durable.
pub(super) async fn stand_alone(log: &RaftLog, node: NodeId) -> io::Result<()> {
    let last = log.last_log_id();
    let term = log.vote().map_or(0, |vote| vote.leader_id().get_term()) + TERMS_AHEAD;
    let index = last.map_or(0, |last| last.index + 1);
    let log_id = LogId::new(LeaderId::new(term, node.0), index);
    let members = Membership::new(
        vec![BTreeSet::from([node.0])],
        BTreeMap::from([(node.0, EmptyNode {})]),
    );
    tracing::warn!(stream = %log.stream(), entry = %log_id,
        "this node is now the only member of the replica group; data that only the other members \
         had is lost");
    log.set_behind(false).await?;
    let saved = log.clone().save_vote(&Vote::new(term, node.0)).await;
    saved.map_err(io::Error::other)?;
    log.write_entry(Entry {
        log_id,
        payload: EntryPayload::Membership(members),
    })
    .await
}
