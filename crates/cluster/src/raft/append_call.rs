//! One `Append` request of a leader, from its frame to its validated reply.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::encoding;
use super::pacing::DISTANT_FROM;
use super::replica::Replica;
use super::types::{Append, AppendResult, LogId, NotReachable, Vote, last_of};
use super::validation;
use crate::group::NodeId;
use crate::links::{CallGuard, Frame, LinkFrameKind};

/// A request that awaits its reply. It does not keep the entries.
pub(super) struct AppendCall {
    to: NodeId,
    id: CallGuard,
    reply: oneshot::Receiver<Bytes>,
    pub(super) vote: Vote,
    pub(super) previous: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) commit: Option<LogId>,
    /// The size of the frame, once it is sent.
    pub(super) bytes: usize,
    pub(super) since: Instant,
}

impl AppendCall {
    pub(super) fn new(
        replica: &Replica,
        to: NodeId,
        request: &Append,
    ) -> Result<Self, NotReachable> {
        let registered = replica.links.register_call(to);
        let (id, reply) = registered.map_err(|error| NotReachable::new(&error))?;
        Ok(Self {
            to,
            id,
            reply,
            vote: request.vote,
            previous: request.prev_log_id,
            last: last_of(request),
            commit: request.leader_commit,
            bytes: 0,
            since: Instant::now(),
        })
    }

    pub(super) fn has_entries(&self) -> bool {
        self.last != self.previous
    }

    /// Sends the request. Returns false if the link is full, and an error if it is down.
    pub(super) fn send(
        &mut self,
        replica: &Replica,
        request: &Append,
        is_urgent: bool,
    ) -> Result<bool, NotReachable> {
        let header = Frame::begin_chunks(LinkFrameKind::Append, replica.stream, self.id.0);
        let frame = encoding::append_to_frame(request, header);
        let parts = frame
            .map_err(|error| NotReachable::new(&error))?
            .into_parts();
        self.bytes = parts.iter().map(Bytes::len).sum();
        let is_sent = if is_urgent {
            replica
                .links
                .send_urgent_frame(self.to, parts.concat().into())
        } else {
            replica.links.send_parts(self.to, parts)
        };
        if !is_sent && !replica.links.is_up(self.to) {
            return Err(NotReachable::from_string("the link is down"));
        }
        Ok(is_sent)
    }

    /// Polls for the reply, and records it for the lease. Do not poll again once it is ready.
    pub(super) fn poll_reply(
        &mut self,
        replica: &Replica,
        context: &mut Context<'_>,
    ) -> Poll<Result<AppendResult, NotReachable>> {
        let body =
            ready!(self.reply.poll_unpin(context)).map_err(|error| NotReachable::new(&error))?;
        let (reply, eligibility) =
            encoding::read_append_reply(&body).map_err(|error| NotReachable::new(&error))?;
        let reply = reply.map_err(|error| NotReachable::new(&error))?;
        let result = validation::append_reply(reply, self.vote, self.previous, self.last)
            .map_err(|error| validation::log_invalid_reply(replica.stream, self.to, error))?;
        if !matches!(reply, encoding::AppendReply::HigherVote(_)) {
            let term = self.vote.leader_id.term;
            replica
                .followers
                .accepted(self.to.0, term, self.since, eligibility);
        }
        if !self.has_entries() {
            // A fast reply proves that the member is near, which the few probes of a new, busy link
            // can miss. A slow one proves nothing, because it may have waited for a sync.
            let time = self.since.elapsed();
            if time < DISTANT_FROM {
                replica.links.record_round_trip(self.to, time);
            }
        }
        Poll::Ready(Ok(result))
    }
}
