//! Implements openraft's network on the links: sends a group's requests and snapshots to its other
//! members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError,
    Unreachable as NotReachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, Snapshot};
use serde::{Deserialize, Serialize};
use storage::LogStreamId;
use tokio::sync::mpsc;

use super::encoding::{self, Encoded, GroupStopped};
use super::lease::FollowerAcks;
use super::log::RaftLog;
use super::log_retention::LogRetention;
use super::transfer_state::TransferPermit;
use super::types::{SnapshotContent, SnapshotMeta, TypeConfig, Vote};
use super::validation::{self, InvalidMessage};
use super::workarounds::commit_notice::CommitNotices;
use super::workarounds::forged;
use super::workarounds::inflight_append::{InflightAppend, last_of};
use crate::group::NodeId;
use crate::links::{Frame, LinkFrameKind, Links};

/// Chunks of a snapshot that are read ahead of the link.
const CHUNKS_AHEAD: usize = 4;
/// How long to wait before retrying when the link is full.
const LINK_FULL_PAUSE: Duration = Duration::from_millis(2);
/// How often the end of a snapshot is resent until the member replies. It may take long to install
/// the snapshot, or may have restarted.
const RESEND_END_EVERY: Duration = Duration::from_millis(500);
/// A snapshot pauses while this much is queued on the link, because the heartbeats of all groups
/// share it.
const LINK_BYTES_MAX: usize = 4 << 20;
/// How soon a member that cannot be reached is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long entries may go unanswered before a heartbeat is sent beside them.
const HEARTBEAT_BESIDE_AFTER: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct Network {
    pub(super) links: Arc<Links>,
    pub(super) stream: LogStreamId,
    pub(super) log: RaftLog,
    pub(super) commit_notice_delay: Duration,
    pub(super) transfer_permit: TransferPermit,
    pub(super) followers: FollowerAcks,
    pub(super) retention: LogRetention,
}

/// The client for one other member.
pub(super) struct MemberClient {
    links: Arc<Links>,
    stream: LogStreamId,
    log: RaftLog,
    commit_notices: CommitNotices,
    transfer_permit: TransferPermit,
    followers: FollowerAcks,
    retention: LogRetention,
    to: NodeId,
    heartbeat: Option<InflightAppend>,
    entries: Option<InflightAppend>,
}

/// A piece of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SnapshotPiece {
    Begin {
        #[serde(with = "encoding")]
        vote: Vote,
        #[serde(with = "encoding")]
        meta: SnapshotMeta,
    },
    /// Chunks are numbered from 0, because a link may lose or reorder frames and a partial snapshot
    /// is useless.
    Chunk {
        number: u64,
        bytes: Bytes,
    },
    End {
        chunks: u64,
    },
}

type CallError<E> = RPCError<u64, EmptyNode, RaftError<u64, E>>;

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> MemberClient {
        MemberClient {
            links: Arc::clone(&self.links),
            stream: self.stream,
            log: self.log.clone(),
            commit_notices: CommitNotices::new(self.commit_notice_delay),
            transfer_permit: self.transfer_permit.clone(),
            followers: self.followers.clone(),
            retention: self.retention.clone(),
            to: NodeId(target),
            heartbeat: None,
            entries: None,
        }
    }
}

impl MemberClient {
    async fn call<A: Encoded>(
        &self,
        kind: LinkFrameKind,
        request: Result<Vec<u8>, postcard::Error>,
    ) -> Result<A, CallError<openraft::error::Infallible>> {
        let body = request.map_err(|error| NetworkError::new(&error))?;
        let reply = self.links.call(self.to, kind, self.stream, &body).await;
        self.read(&reply.map_err(|error| NotReachable::new(&error))?)
    }

    #[allow(clippy::result_large_err, reason = "openraft's own type")]
    fn read<A: Encoded>(&self, reply: &[u8]) -> Result<A, CallError<openraft::error::Infallible>> {
        let reply: Result<A, GroupStopped> =
            encoding::decode(reply).map_err(|error| NetworkError::new(&error))?;
        reply.map_err(|error| NetworkError::new(&error).into())
    }

    /// Logs an invalid reply. openraft waits before it calls an unreachable member again.
    fn invalid(&self, error: InvalidMessage) -> NotReachable {
        tracing::error!(stream = %self.stream, node = self.to.0, %error, "dropped an invalid Raft reply from another node");
        NotReachable::new(&error)
    }

    /// Starts or resumes the call for a request, in `heartbeat` or `entries`. Returns false if the
    /// request cannot be sent.
    fn send_append(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let (links, to, stream) = (&self.links, self.to, self.stream);
        let slot = if request.entries.is_empty() {
            &mut self.heartbeat
        } else {
            &mut self.entries
        };
        let Ok(mut call) = InflightAppend::resume_or_start(request, slot.take(), links, to) else {
            return false;
        };
        if call.should_send() {
            let header = Frame::begin_chunks(LinkFrameKind::Append, stream, call.call.0);
            let Ok(frame) = encoding::append_to_frame(request, header) else {
                return false;
            };
            let parts = frame.into_parts();
            let bytes = parts.iter().map(Bytes::len).sum();
            let is_sent = if request.entries.is_empty() {
                links.send_urgent_frame(to, parts.concat().into())
            } else {
                links.send_parts(to, parts)
            };
            if !is_sent {
                return false;
            }
            call.sent(bytes);
        }
        *slot = Some(call);
        true
    }

    /// Waits for the reply to entries. openraft sends no heartbeat meanwhile, so if they take long,
    /// this sends one and returns whichever reply comes first. That of the heartbeat counts as a
    /// success for no entries, which renews the leader's lease, and openraft then asks again.
    async fn reply_to_entries(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<(InflightAppend, Bytes)> {
        let soon = tokio::time::timeout(HEARTBEAT_BESIDE_AFTER, reply_to(&mut self.entries)).await;
        if let Ok(replied) = soon {
            return replied;
        }
        let is_sent =
            forged::heartbeat_beside(request).is_some_and(|heartbeat| self.send_append(&heartbeat));
        tokio::select! {
            biased;
            replied = reply_to(&mut self.entries) => replied,
            replied = reply_to(&mut self.heartbeat), if is_sent => replied,
        }
    }

    async fn send_piece(&self, number: u64, piece: &SnapshotPiece) -> Result<(), StreamError> {
        let body = postcard::to_stdvec(piece).map_err(|error| NetworkError::new(&error))?;
        while self.links.waiting_bytes(self.to) > LINK_BYTES_MAX
            || !self
                .links
                .send(self.to, LinkFrameKind::Snapshot, self.stream, number, &body)
        {
            if !self.links.is_up(self.to) {
                return Err(NotReachable::new(&crate::links::Unreachable(self.to)).into());
            }
            tokio::time::sleep(LINK_FULL_PAUSE).await;
        }
        Ok(())
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
    ) -> Result<SnapshotResponse<u64>, StreamError> {
        let Snapshot { meta, snapshot } = snapshot;
        let SnapshotContent::Live(source) = *snapshot else {
            return Err(NetworkError::new(&crate::links::Unreachable(self.to)).into());
        };
        let unreachable = |error: crate::links::Unreachable| NotReachable::new(&error);
        let mut transfer = self.retention.begin(self.to, meta.last_log_id);
        let (call, mut reply) = self.links.register_call(self.to).map_err(unreachable)?;
        self.send_piece(call.0, &SnapshotPiece::Begin { vote, meta })
            .await?;
        let (sender, mut chunks) = mpsc::channel(CHUNKS_AHEAD);
        let receiver = self.to;
        let reading = tokio::task::spawn_blocking(move || {
            source.read(receiver, &mut |chunk| sender.blocking_send(chunk).is_ok())
        });
        let mut number = 0;
        while let Some(bytes) = chunks.recv().await {
            let len = Bytes::len(&bytes);
            self.send_piece(call.0, &SnapshotPiece::Chunk { number, bytes })
                .await?;
            transfer.on_chunk_sent(len);
            number += 1;
        }
        let read = reading.await.map_err(|error| NetworkError::new(&error))?;
        // Only after this kind of error does openraft pause before the next attempt.
        read.map_err(|why| NotReachable::new(&std::io::Error::other(why)))?;
        transfer.on_all_sent();
        let reply = loop {
            self.send_piece(call.0, &SnapshotPiece::End { chunks: number })
                .await?;
            if let Ok(reply) = tokio::time::timeout(RESEND_END_EVERY, &mut reply).await {
                break reply.map_err(|error| NetworkError::new(&error))?;
            }
        };
        let reply: Option<Vote> =
            encoding::decode(&reply).map_err(|error| NetworkError::new(&error))?;
        let reply = reply.ok_or_else(|| NotReachable::new(&crate::links::Unreachable(self.to)))?;
        let vote = validation::replied_vote(reply, vote).map_err(|error| self.invalid(error))?;
        transfer.on_installed();
        Ok(SnapshotResponse { vote })
    }
}

/// Waits for the reply to the call in `slot`, and takes the call. If the wait is cancelled, the call
/// stays.
async fn reply_to(slot: &mut Option<InflightAppend>) -> Option<(InflightAppend, Bytes)> {
    let reply = (&mut slot.as_mut()?.reply).await;
    slot.take().zip(reply.ok())
}

type StreamError = StreamingError<TypeConfig, Fatal<u64>>;

impl RaftNetwork<TypeConfig> for MemberClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError<openraft::error::Infallible>> {
        let to = self.to;
        let unreachable = || NotReachable::new(&crate::links::Unreachable(to));
        if self.commit_notices.is_superseded(&request, &self.log).await {
            return Ok(AppendEntriesResponse::Success);
        }
        self.log.parallel_writes().wait_if_stalled().await;
        if !self.send_append(&request) {
            return Err(unreachable().into());
        }
        // openraft already counts this node's own copy. See `workarounds::parallel_write`.
        if let Some(last) = last_of(&request) {
            let own_writes = self.log.parallel_writes();
            own_writes.wait_until_written(last.index).await;
        }
        let replied = if request.entries.is_empty() {
            reply_to(&mut self.heartbeat).await
        } else {
            self.reply_to_entries(&request).await
        };
        let (call, reply) = replied.ok_or_else(unreachable)?;
        let reply = validation::append_reply(self.read(&reply)?, &request);
        let reply = call.interpret(reply.map_err(|error| self.invalid(error))?, &request);
        if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
            let term = request.vote.leader_id().get_term();
            self.followers.accepted(self.to.0, term, call.since);
        }
        if matches!(reply, AppendEntriesResponse::Success) {
            self.commit_notices.record_success(&request, call.since);
        }
        let matched = match &reply {
            AppendEntriesResponse::Success => last_of(&request),
            AppendEntriesResponse::PartialSuccess(last) => *last,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        self.retention
            .on_acknowledged(to, matched, request.leader_commit);
        Ok(reply)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError<openraft::error::Infallible>> {
        let reply: VoteResponse<u64> = self
            .call(
                LinkFrameKind::Vote,
                self.transfer_permit.write_vote(&request),
            )
            .await?;
        let vote = validation::replied_vote(reply.vote, request.vote)
            .map_err(|error| self.invalid(error))?;
        Ok(VoteResponse { vote, ..reply })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamError> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}
