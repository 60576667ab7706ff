//! The control records and the checkpoint of a replica group.
//!
//! A group has two streams in the journal. Its own stream holds the batches, exactly as for a
//! `SoloGroup`. The *control stream* holds what only Raft needs: votes, which leader wrote which
//! batches, and entries without a batch. Both formats begin with a version.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::encoding;
use super::history::History;
use super::migrate::{VERSION_MIN, completed_checkpoint};
use super::sessions::CommittedRequests;
use super::types::{Entry, LeaderId, LogId, Membership, StoredMembership, Vote};
use crate::format_error::FormatError;

/// The version byte of control records and checkpoints.
const VERSION: u8 = 5;

/// A record of the control stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum ControlRecord {
    /// This member's vote.
    Vote(#[serde(with = "encoding")] Vote),
    /// The batches from this index on were appended by this leader.
    Leader {
        from: u64,
        #[serde(with = "encoding")]
        leader: LeaderId,
    },
    /// The empty entry with which a leader begins its term.
    Blank {
        #[serde(with = "encoding")]
        log_id: LogId,
    },
    /// A membership entry.
    Members {
        #[serde(with = "encoding")]
        log_id: LogId,
        #[serde(with = "encoding")]
        membership: Membership,
    },
    /// The entries from this index on were never committed and are discarded.
    Truncate { from: u64 },
    /// A snapshot from another member was installed.
    Installed {
        #[serde(with = "encoding")]
        log_id: LogId,
        #[serde(with = "encoding")]
        membership: StoredMembership,
    },
    /// Whether this member has lost its disk and not caught up yet.
    Behind(bool),
    /// Entries up to this one are committed. See `divergence`.
    Committed(#[serde(with = "encoding")] LogId),
    /// These requests came with a snapshot.
    Requests(CommittedRequests),
}

/// The Raft state that must survive the recycling of journal files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GroupCheckpoint {
    #[serde(with = "encoding")]
    pub(crate) vote: Option<Vote>,
    /// The last entry that the state machine's own checkpoints cover.
    #[serde(with = "encoding")]
    pub(crate) covered: Option<LogId>,
    /// The members as of `covered`.
    #[serde(with = "encoding")]
    pub(crate) membership: StoredMembership,
    /// For the entries after `covered`: the first index of each leader.
    #[serde(with = "encoding")]
    pub(crate) leaders: Vec<(u64, LeaderId)>,
    /// As in `ControlRecord::Behind`.
    pub(crate) behind: bool,
    pub(crate) requests: CommittedRequests,
    /// The entries after `covered` whose journal files were released before they could be applied.
    #[serde(with = "encoding")]
    pub(crate) carried: Vec<Entry>,
    /// The leaders up to `covered`.
    pub(crate) history: History,
}

impl GroupCheckpoint {
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, ControlError> {
        read(completed_checkpoint(bytes).as_deref().unwrap_or(bytes))
    }

    /// Returns the leader of a batch whose `ControlRecord::Leader` this checkpoint covers.
    pub(crate) fn leader_at(&self, index: u64) -> Option<LeaderId> {
        let saved = self.leaders.iter().rfind(|(from, _)| *from <= index);
        saved
            .map(|(_, leader)| *leader)
            .or(self.covered.map(|covered| covered.leader_id))
    }
}

/// Why a control record or checkpoint cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    #[error("unknown format version {0}")]
    Version(u8),
    #[error("the record is empty")]
    Empty,
    #[error(transparent)]
    Format(#[from] FormatError),
}

pub(crate) fn write<T: Serialize>(value: &T) -> Result<Bytes, ControlError> {
    let mut bytes = Vec::new();
    write_to(value, &mut bytes)?;
    Ok(bytes.into())
}

/// As `write`, at the end of `out`.
pub(crate) fn write_to<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), ControlError> {
    out.push(VERSION);
    Ok(postcard::to_extend(value, out).map_err(FormatError::from)?)
}

pub(crate) fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ControlError> {
    match bytes.split_first() {
        Some((VERSION_MIN..=VERSION, rest)) => {
            Ok(postcard::from_bytes(rest).map_err(FormatError::from)?)
        }
        Some((&version, _)) => Err(ControlError::Version(version)),
        None => Err(ControlError::Empty),
    }
}

/// Returns the voters that a group's saved state names, if it can be read.
pub fn voters_in_state(saved: &[u8]) -> Option<Vec<u64>> {
    let saved = GroupCheckpoint::read(saved).ok()?;
    Some(saved.membership.voter_ids().collect())
}

/// Returns the voters that a control record names, if it changes them.
pub fn voters_in_record(record: &[u8]) -> Option<Vec<u64>> {
    match read(record).ok()? {
        ControlRecord::Members { membership, .. } => Some(membership.voter_ids().collect()),
        ControlRecord::Installed { membership, .. } => Some(membership.voter_ids().collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::raft::types::leader_id;

    #[test]
    fn control_record_round_trips() {
        let records = [
            ControlRecord::Vote(Vote::new_committed(3, 2)),
            ControlRecord::Leader {
                from: 7,
                leader: leader_id(3, 2),
            },
            ControlRecord::Blank {
                log_id: LogId::new(leader_id(3, 2), 6),
            },
            ControlRecord::Truncate { from: 9 },
        ];
        for record in records {
            let bytes = write(&record).unwrap();
            assert_eq!(read::<ControlRecord>(&bytes).unwrap(), record);
        }
    }

    #[test]
    fn control_record_of_an_unknown_version_is_an_error() {
        let mut bytes = write(&ControlRecord::Truncate { from: 9 })
            .unwrap()
            .to_vec();
        bytes[0] = 200;
        assert_matches!(
            read::<ControlRecord>(&bytes),
            Err(ControlError::Version(200))
        );
        assert_matches!(read::<ControlRecord>(&[]), Err(ControlError::Empty));
    }
}
