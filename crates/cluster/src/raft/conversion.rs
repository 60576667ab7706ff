//! The saved state with which a stream that a standalone node wrote becomes a replicated log.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use openraft::Membership;

use super::control::{self, GroupCheckpoint};
use super::types::{LogId, StoredMembership, Vote, leader_id};
use crate::group::NodeId;

/// A new node would treat a log with fewer entries as a group that has not started, and would help
/// to initialize it a second time.
const ENTRIES_MIN: u64 = 2;

/// Returns the state of a group whose only member is `node`, and whose log was purged up to
/// `last_index`. The machine's own checkpoints must cover the stream that far. Nodes that join
/// later get a snapshot.
///
/// # Errors
/// The state cannot be encoded.
pub fn single_member_state(node: NodeId, last_index: u64) -> io::Result<Bytes> {
    const TERM: u64 = 1;
    // openraft counts entries from 0.
    let covered = LogId::new(leader_id(TERM, node.0), last_index.max(ENTRIES_MIN) - 1);
    let members = Membership::from(BTreeSet::from([node.0]));
    let saved = GroupCheckpoint {
        vote: Some(Vote::new(TERM, node.0)),
        covered: Some(covered),
        membership: StoredMembership::new(Some(covered), members),
        ..GroupCheckpoint::default()
    };
    control::write(&saved).map_err(io::Error::other)
}
