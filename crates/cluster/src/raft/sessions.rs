//! Client sessions, as in section 6.3 of the Raft dissertation: a leader appends each request once,
//! and in its sender's order, however often it is repeated. No I/O.
//!
//! A leader's log, together with [`CommittedRequests`] for the entries that it has purged, holds every
//! request that can still be committed before its own entries. So it decides before it appends, and no
//! log ever has a duplicate.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::types::LogId;
use crate::machine::RequestId;

/// The last committed request of each node. It may be ahead of the checkpoint that stores it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CommittedRequests(BTreeMap<u64, LoggedRequest>);

/// Ordered by its position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct LoggedRequest {
    term: u64,
    index: u64,
    epoch: u64,
    sequence: u64,
}

impl CommittedRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn record(
        &mut self,
        entry: LogId,
        RequestId {
            node,
            epoch,
            sequence,
        }: RequestId,
    ) {
        let (term, index) = (entry.leader_id.term, entry.index);
        self.raise(
            node.0,
            LoggedRequest {
                term,
                index,
                epoch,
                sequence,
            },
        );
    }

    pub(super) fn merge(&mut self, other: &Self) {
        other
            .0
            .iter()
            .for_each(|(node, request)| self.raise(*node, *request));
    }

    fn raise(&mut self, node: u64, request: LoggedRequest) {
        let last = self.0.entry(node).or_insert(request);
        *last = request.max(*last);
    }

    /// Returns the last committed sequence number in this request's session, or 0.
    pub(super) fn last_of(&self, id: RequestId) -> u64 {
        let last = self.0.get(&id.node.0).filter(|last| last.epoch == id.epoch);
        last.map_or(0, |last| last.sequence)
    }
}

/// What a leader does with a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Append,
    /// It is in the log, and is answered when it is applied.
    Wait,
    /// It is committed, with this result unless another leader has applied it.
    Answer(Option<Bytes>),
    /// An earlier request is missing.
    OutOfOrder,
}

/// What this member has done as a leader for one node.
#[derive(Default)]
pub(super) struct LeaderSession {
    epoch: u64,
    /// A term, and the last request that was in the log or was appended in it.
    appended: Option<(u64, u64)>,
    /// The requests up to this one have been repeated while they were in the log.
    repeated: u64,
    /// The results that the sender may not have. Bounded by its requests in flight.
    results: BTreeMap<u64, Bytes>,
}

impl LeaderSession {
    /// `first_open` is the sender's first request without an outcome. `last_logged` returns the last one
    /// in the entries that are not applied yet, or 0.
    pub(super) fn decide(
        &mut self,
        id: RequestId,
        first_open: u64,
        term: u64,
        last_committed: u64,
        last_logged: impl FnOnce() -> u64,
    ) -> Decision {
        if self.epoch != id.epoch {
            *self = Self {
                epoch: id.epoch,
                ..Self::default()
            };
        }
        self.results.retain(|sequence, _| *sequence >= first_open);
        self.appended.take_if(|(own, _)| *own != term);
        let (_, last) = self
            .appended
            .get_or_insert_with(|| (term, last_logged().max(last_committed)));
        if id.sequence <= last_committed {
            Decision::Answer(self.results.get(&id.sequence).cloned())
        } else if id.sequence <= *last {
            self.repeated = self.repeated.max(id.sequence);
            Decision::Wait
        } else if id.sequence - 1 == *last || id.sequence == first_open {
            *last = id.sequence;
            Decision::Append
        } else {
            Decision::OutOfOrder
        }
    }

    /// Records that a request is applied, with its result if this member has appended it. Returns
    /// whether its sender waits for this member's answer.
    pub(super) fn on_applied(&mut self, id: RequestId, result: Option<&Bytes>) -> bool {
        if self.epoch != id.epoch {
            return false;
        }
        self.results
            .extend(result.map(|result| (id.sequence, result.clone())));
        result.is_some() || id.sequence <= self.repeated
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::*;
    use super::*;
    use crate::group::NodeId;
    use crate::raft::types::leader_id;

    fn id(epoch: u64, sequence: u64) -> RequestId {
        RequestId {
            node: NodeId(2),
            epoch,
            sequence,
        }
    }

    #[test]
    fn a_new_leader_appends_only_what_its_log_lacks_and_in_order() {
        let mut session = LeaderSession::default();
        let decisions = [11, 12, 14, 13, 14, 13]
            .map(|sequence| session.decide(id(7, sequence), 11, 5, 11, || 12));
        assert_eq!(
            decisions,
            [Answer(None), Wait, OutOfOrder, Append, Append, Wait]
        );
        assert!(session.on_applied(id(7, 12), None));
        let result = Bytes::from_static(b"refused");
        assert!(session.on_applied(id(7, 13), Some(&result)));
        // In a later term, the last entry has been truncated.
        let decisions = [13, 14].map(|sequence| session.decide(id(7, sequence), 13, 7, 13, || 0));
        assert_eq!(decisions, [Answer(Some(result)), Append]);
        assert!(!session.on_applied(id(7, 14), None));
        assert_eq!(session.decide(id(3, 4), 4, 7, 0, || 0), Append);
    }

    #[test]
    fn a_replay_does_not_undo_the_requests_of_a_snapshot() {
        let (mut own, mut leaders) = (CommittedRequests::default(), CommittedRequests::default());
        leaders.record(LogId::new(leader_id(1, 1), 9), id(3, 4));
        own.merge(&leaders);
        own.record(LogId::new(leader_id(1, 1), 8), id(7, 12));
        assert_eq!([3, 7].map(|epoch| own.last_of(id(epoch, 0))), [4, 0]);
    }
}
