//! What only a peer of release 0.3.0 needs. Delete it when that release can no longer link.

use super::encoding;
use super::replica::Replica;
use super::types::{Vote, VoteRequest, VoteResponse};
use crate::group::NodeId;
use crate::links::Capability;

/// Returns whether the member may handle requests out of order, and so must get one at a time.
pub(super) fn reorders_appends(replica: &Replica, member: NodeId) -> bool {
    !replica.links.supports(member, Capability::PipelinedAppends)
}

/// Decodes a pre-vote that has only the sender's last entry. It counts as one for the next term.
pub(super) fn read_pre_vote(
    replica: &Replica,
    from: NodeId,
    body: &[u8],
) -> postcard::Result<VoteRequest> {
    let vote = Vote::new(replica.term() + 1, from.0);
    Ok(VoteRequest::new(vote, encoding::decode(body)?))
}

/// Decodes a reply that says only whether the pre-vote is granted. It gets the lowest vote.
pub(super) fn read_pre_vote_reply(body: &[u8]) -> postcard::Result<VoteResponse> {
    Ok(VoteResponse::new(
        Vote::new(0, 0),
        None,
        postcard::from_bytes(body)?,
    ))
}

/// Encodes `TimeoutNow`: the permit's term, and a flag that says that the leader will not resume in
/// that term. Release 0.3.0 reads the flag, and always sets it.
pub(super) fn write_timeout_now(term: u64) -> Result<Vec<u8>, postcard::Error> {
    postcard::to_stdvec(&(term, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_now_keeps_its_bytes() {
        assert_eq!(write_timeout_now(4), Ok(vec![4, 1]));
    }
}
