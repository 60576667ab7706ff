//! The state of a leadership transfer on this node, and the encoding of its permit. `transfer` has
//! the protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;

use super::encoding::{self, Encoded};
use super::types::Vote;
use crate::group::NodeId;
use crate::links::Frame;

/// The state of the transfers that this node starts or is the successor in.
#[derive(Default)]
pub(super) struct TransferState {
    /// Whether a transfer is in progress. Nothing is proposed meanwhile. Once a permit is sent, this
    /// stays set until the term is over.
    in_progress: AtomicBool,
    /// Batches that other nodes forwarded during a transfer. Bounded by their proposers.
    deferred: Mutex<Vec<(NodeId, Frame)>>,
    permit: TransferPermit,
}

impl TransferState {
    /// Begins a transfer. Returns false if one is in progress.
    pub(super) fn try_begin(&self) -> bool {
        !self.in_progress.swap(true, Ordering::AcqRel)
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.in_progress.load(Ordering::Acquire)
    }

    /// Proposes a batch that another node forwarded, or defers it until the transfer ends.
    pub(super) fn propose_or_defer(
        &self,
        from: NodeId,
        frame: Frame,
        propose: impl FnOnce(&Frame),
    ) {
        let mut deferred = self.deferred.lock();
        if self.is_in_progress() {
            deferred.push((from, frame));
        } else {
            propose(&frame);
        }
    }

    /// Waits for a thread that is in `propose_or_defer`.
    pub(super) fn wait_for_proposer(&self) {
        drop(self.deferred.lock());
    }

    /// Ends the transfer and proposes the deferred batches, under one lock so that they keep their
    /// order.
    pub(super) fn end(&self, propose: impl Fn(NodeId, &Frame)) {
        let mut deferred = self.deferred.lock();
        self.in_progress.store(false, Ordering::Release);
        for (from, frame) in deferred.drain(..) {
            propose(from, &frame);
        }
    }

    pub(super) fn permit(&self) -> &TransferPermit {
        &self.permit
    }
}

#[derive(Clone, Copy)]
pub(super) struct Permit {
    /// The term whose leader gave the permit.
    given_in: u64,
    /// The term of the election that it is used for.
    election: u64,
}

impl Permit {
    /// Returns the permit that `TimeoutNow` from `leader` gives to a member with this vote, or
    /// `None` if the member no longer follows that leader in the permit's term.
    pub(super) fn for_successor(vote: Vote, leader: NodeId, given_in: u64) -> Option<Self> {
        (vote == Vote::new_committed(given_in, leader.0)).then(|| Self {
            given_in,
            election: given_in + 1,
        })
    }

    /// Returns the permit with which the leader of this term campaigns after a failed transfer. It
    /// skips the term in which its successor would campaign.
    pub(super) fn for_leader(term: u64) -> Self {
        Self {
            given_in: term,
            election: term + 2,
        }
    }
}

/// The permit of the last election that this member started with one.
#[derive(Clone, Default)]
pub(super) struct TransferPermit(Arc<Mutex<Option<Permit>>>);

impl TransferPermit {
    pub(super) fn set(&self, permit: Permit) {
        *self.0.lock() = Some(permit);
    }

    fn of_election(&self, term: u64) -> Option<Permit> {
        let permit = *self.0.lock();
        permit.filter(|permit| permit.election == term)
    }

    /// Returns whether the permit was given for the election of this term.
    pub(super) fn is_for(&self, term: u64) -> bool {
        self.of_election(term).is_some()
    }

    /// Forgets the permit if it was given for the election of this term.
    pub(super) fn expire(&self, term: u64) {
        self.0.lock().take_if(|permit| permit.election == term);
    }

    /// Encodes a vote request. The permit is appended if it was given for this election.
    pub(super) fn write_vote(
        &self,
        request: &VoteRequest<u64>,
    ) -> Result<Vec<u8>, postcard::Error> {
        let body = encoding::encode(request)?;
        match self.of_election(request.vote.leader_id().get_term()) {
            Some(permit) => postcard::to_extend(&permit.given_in, body),
            None => Ok(body),
        }
    }
}

/// Encodes `TimeoutNow`: the permit's term, and a flag that says that the leader will not resume in
/// that term. Release 0.3.0 reads the flag, and always sets it.
pub(super) fn write_timeout_now(term: u64) -> Result<Vec<u8>, postcard::Error> {
    postcard::to_stdvec(&(term, true))
}

/// Decodes `TimeoutNow`, and returns the permit's term. A permit without the flag is invalid.
pub(super) fn read_timeout_now(body: &[u8]) -> Result<u64, postcard::Error> {
    match postcard::from_bytes(body)? {
        (term, true) => Ok(term),
        (_, false) => Err(postcard::Error::DeserializeBadEncoding),
    }
}

/// Decodes a vote request and the term of the candidate's permit, if it has one.
pub(super) fn read_vote(body: &[u8]) -> Result<(VoteRequest<u64>, Option<u64>), postcard::Error> {
    let (request, rest) = postcard::take_from_bytes(body)?;
    Ok((Encoded::from_form(request), postcard::from_bytes(rest).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vote_request_carries_the_permit_only_in_its_election() {
        let permit = TransferPermit::default();
        permit.set(Permit {
            given_in: 4,
            election: 5,
        });
        let round_trip = |term| {
            let request = VoteRequest::new(Vote::new(term, 2), None);
            let body = permit.write_vote(&request).expect("it can be written");
            read_vote(&body).expect("it can be read")
        };
        assert_eq!(
            round_trip(5),
            (VoteRequest::new(Vote::new(5, 2), None), Some(4))
        );
        assert_eq!(round_trip(6).1, None);
    }

    #[test]
    fn timeout_now_keeps_its_bytes_and_needs_its_flag() {
        assert_eq!(write_timeout_now(4), Ok(vec![4, 1]));
        assert_eq!(read_timeout_now(&[4, 1]), Ok(4));
        for body in [&[4, 0][..], &[4], &[]] {
            assert!(read_timeout_now(body).is_err(), "{body:?}");
        }
    }
}
