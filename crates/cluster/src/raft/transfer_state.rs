//! The state of a leadership transfer on this node, and the encoding of its permit. `transfer` has
//! the protocol.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::encoding::{self, Encoded};
use super::types::VoteRequest;
use crate::format_error::FormatError;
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
    /// The terms of the last elections that this member started with a permit.
    elections: Mutex<Option<RangeInclusive<u64>>>,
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
    pub(super) fn propose_or_defer(&self, from: NodeId, frame: Frame, propose: impl FnOnce(Frame)) {
        let mut deferred = self.deferred.lock();
        if self.is_in_progress() {
            deferred.push((from, frame));
        } else {
            propose(frame);
        }
    }

    /// Waits for a thread that is in `propose_or_defer`.
    pub(super) fn wait_for_proposer(&self) {
        drop(self.deferred.lock());
    }

    /// Ends the transfer and proposes the deferred batches, under one lock so that they keep their
    /// order.
    pub(super) fn end(&self, propose: impl Fn(NodeId, Frame)) {
        let mut deferred = self.deferred.lock();
        self.in_progress.store(false, Ordering::Release);
        for (from, frame) in deferred.drain(..) {
            propose(from, frame);
        }
    }

    pub(super) fn permit_elections(&self, terms: RangeInclusive<u64>) {
        *self.elections.lock() = Some(terms);
    }

    /// Returns whether this member had a permit for the election of this term.
    pub(super) fn is_permitted(&self, term: u64) -> bool {
        let elections = self.elections.lock();
        elections
            .as_ref()
            .is_some_and(|terms| terms.contains(&term))
    }

    /// Forgets the permit if it was for the election of this term.
    pub(super) fn expire_permit(&self, term: u64) {
        self.elections.lock().take_if(|terms| terms.contains(&term));
    }
}

/// Encodes a vote request, followed by the term of its permit if it has one.
pub(super) fn write_vote(request: &VoteRequest) -> Result<Vec<u8>, FormatError> {
    let mut body = encoding::encode(request)?;
    if let Some(leader) = request.leadership_transfer_from {
        postcard::to_extend(&leader.leader_id.term, &mut body)?;
    }
    Ok(body)
}

/// Encodes `TimeoutNow` with the permit's term.
pub(super) fn write_timeout_now(term: u64) -> Result<Vec<u8>, FormatError> {
    Ok(postcard::to_vec(&term)?)
}

/// Decodes `TimeoutNow`, and returns the permit's term.
pub(super) fn read_timeout_now(body: &[u8]) -> Result<u64, FormatError> {
    Ok(postcard::from_bytes(body)?)
}

/// Decodes a vote request and the term of the candidate's permit, if it has one.
pub(super) fn read_vote(body: &[u8]) -> Result<(VoteRequest, Option<u64>), FormatError> {
    let (request, rest) = postcard::take_from_bytes(body)?;
    Ok((Encoded::from_form(request), postcard::from_bytes(rest).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    #[test]
    fn vote_request_carries_the_term_of_its_permit() {
        let plain = VoteRequest::new(Vote::new(5, 2), None);
        for term in [None, Some(4)] {
            let mut request = plain.clone();
            request.leadership_transfer_from = term.map(|term| Vote::new_committed(term, 1));
            let body = write_vote(&request).expect("it can be written");
            assert_eq!(read_vote(&body), Ok((plain.clone(), term)));
        }
    }

    #[test]
    fn timeout_now_needs_only_its_term() {
        assert_eq!(write_timeout_now(4), Ok(vec![4]));
        assert_eq!(read_timeout_now(&[4]), Ok(4));
        assert!(read_timeout_now(&[]).is_err());
    }
}
