//! The state of a leadership transfer on this node, and the encoding of its permit. `transfer` has
//! the protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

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
    /// The leader that gave a permit that is not final, until it has voted in that election.
    awaited: Option<NodeId>,
}

impl Permit {
    /// Returns the permit that `TimeoutNow` from `leader` gives to a member with this vote, or
    /// `None` if the member no longer follows that leader in the permit's term.
    pub(super) fn for_successor(
        vote: Vote,
        leader: NodeId,
        term: Option<u64>,
        is_final: bool,
    ) -> Option<Self> {
        let given_in = term.unwrap_or(vote.leader_id.term);
        (vote == Vote::new_committed(given_in, leader.0)).then(|| Self {
            given_in,
            election: given_in + 1,
            awaited: (!is_final).then_some(leader),
        })
    }

    /// Returns the permit with which the leader of this term campaigns after a failed transfer. It
    /// skips the term in which its successor would campaign.
    pub(super) fn for_leader(term: u64) -> Self {
        Self {
            given_in: term,
            election: term + 2,
            awaited: None,
        }
    }
}

/// The permit of the last election that this member started with one.
#[derive(Clone, Default)]
pub(super) struct TransferPermit(Arc<watch::Sender<Option<Permit>>>);

impl TransferPermit {
    pub(super) fn set(&self, permit: Permit) {
        self.0.send_replace(Some(permit));
    }

    fn of_election(&self, term: u64) -> Option<Permit> {
        let permit = *self.0.borrow();
        permit.filter(|permit| permit.election == term)
    }

    /// Returns whether the permit was given for the election of this term.
    pub(super) fn is_for(&self, term: u64) -> bool {
        self.of_election(term).is_some()
    }

    /// Forgets the permit if it was given for the election of this term.
    pub(super) fn expire(&self, term: u64) {
        self.0
            .send_if_modified(|permit| permit.take_if(|own| own.election == term).is_some());
    }

    /// Waits until `voter` may be asked for its vote in the election of this term.
    pub(super) async fn wait_until_may_ask(&self, voter: NodeId, term: u64) {
        let mut changes = self.0.subscribe();
        let awaited = || self.of_election(term).and_then(|permit| permit.awaited);
        while awaited().is_some_and(|leader| leader != voter) {
            // This cannot fail, because `self` has the sender.
            let _ = changes.changed().await;
        }
    }

    /// Records that `voter` has granted its vote in the election of this term.
    pub(super) fn record_vote(&self, voter: NodeId, term: u64) {
        self.0.send_if_modified(|permit| {
            let permit = permit.as_mut().filter(|own| own.election == term);
            permit.is_some_and(|own| own.awaited.take_if(|leader| *leader == voter).is_some())
        });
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

/// Decodes `TimeoutNow`: the permit's term, and whether the permit is final. Release 0.2.0 sends no
/// flag, and no term either while it has not linked with every member.
pub(super) fn read_timeout_now(body: &[u8]) -> Result<(Option<u64>, bool), postcard::Error> {
    if body.is_empty() {
        return Ok((None, false));
    }
    let (term, rest) = postcard::take_from_bytes::<u64>(body)?;
    Ok((Some(term), postcard::from_bytes(rest).unwrap_or(false)))
}

/// Decodes a vote request and the term of the candidate's permit, if it has one.
pub(super) fn read_vote(body: &[u8]) -> Result<(VoteRequest<u64>, Option<u64>), postcard::Error> {
    let (request, rest) = postcard::take_from_bytes(body)?;
    Ok((Encoded::from_form(request), postcard::from_bytes(rest).ok()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn permit(awaited: Option<NodeId>) -> TransferPermit {
        let permit = TransferPermit::default();
        permit.set(Permit {
            given_in: 4,
            election: 5,
            awaited,
        });
        permit
    }

    #[test]
    fn vote_request_carries_the_permit_only_in_its_election() {
        let permit = permit(None);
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
    fn a_permit_that_is_not_final_needs_the_vote_of_its_leader_first() {
        let (leader, other) = (NodeId(1), NodeId(3));
        let permit = permit(Some(leader));
        let may_ask = |voter, term| {
            let waiting = permit.wait_until_may_ask(voter, term);
            waiting.now_or_never().is_some()
        };
        assert!(may_ask(leader, 5) && may_ask(other, 6));
        permit.record_vote(other, 5);
        permit.record_vote(leader, 4);
        assert!(!may_ask(other, 5));
        permit.record_vote(leader, 5);
        assert!(may_ask(other, 5));
    }

    #[test]
    fn timeout_now_is_compatible_with_the_previous_release() {
        let body = postcard::to_stdvec(&(4_u64, true)).expect("it can be written");
        let read = |body: &[u8]| read_timeout_now(body).expect("it can be read");
        assert_eq!(read(&body), (Some(4), true));
        assert_eq!(read(&[4]), (Some(4), false));
        assert_eq!(read(&[]), (None, false));
        // This is how 0.2.0 reads it.
        assert_eq!(postcard::from_bytes::<u64>(&body).ok(), Some(4));
    }
}
