//! Implements openraft's network on the links: sends a group's requests and snapshots to its other
//! members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::EmptyNode;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::append_stream::{AppendStream, LINK_FULL_PAUSE};
use super::encoding::{self, GroupStopped, PreVote};
use super::heartbeats::Heartbeats;
use super::log_retention::LogRetention;
use super::replica::Replica;
use super::transfer_state;
use super::types::{
    Append, AppendResult, CallError, NotReachable, Snapshot, SnapshotContent, SnapshotMeta,
    TypeConfig, Vote, VoteRequest, VoteResponse,
};
use super::validation;
use crate::format_error::FormatError;
use crate::group::NodeId;
use crate::links::LinkFrameKind;

/// Chunks of a snapshot that are read ahead of the link.
const CHUNKS_AHEAD: usize = 4;
/// How often the end of a snapshot is resent until the member replies. It may take long to install
/// the snapshot, or may have restarted.
const RESEND_END_EVERY: Duration = Duration::from_millis(500);
/// A snapshot pauses while this much is queued on the link, because the heartbeats of all groups
/// share it.
const LINK_BYTES_MAX: usize = 4 << 20;
/// How soon a member that cannot be reached is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long the reply to a vote request is awaited. It counts until the next election begins.
const VOTE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Network {
    pub(super) replica: Arc<Replica>,
    pub(super) commit_notice_delay: Duration,
    pub(super) retention: LogRetention,
}

/// The client for one other member.
pub(super) struct MemberClient {
    replica: Arc<Replica>,
    commit_notice_delay: Duration,
    retention: LogRetention,
    to: NodeId,
    /// Set if openraft uses this client for heartbeats.
    heartbeats: Option<Heartbeats>,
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
    /// Follows `Begin`.
    Requests(super::sessions::CommittedRequests),
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> MemberClient {
        MemberClient {
            replica: Arc::clone(&self.replica),
            commit_notice_delay: self.commit_notice_delay,
            retention: self.retention.clone(),
            to: NodeId(target),
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> MemberClient {
        let mut client = self.new_client(target, node).await;
        client.heartbeats = Some(Heartbeats::default());
        client
    }
}

impl MemberClient {
    async fn call(
        &self,
        kind: LinkFrameKind,
        request: Result<Vec<u8>, FormatError>,
        time_max: Duration,
    ) -> Result<Bytes, NotReachable> {
        let body = request.map_err(|error| NotReachable::new(&error))?;
        let reply = tokio::time::timeout(time_max, self.replica.call(self.to, kind, &body)).await;
        let reply = reply.map_err(|error| NotReachable::new(&error))?;
        reply.map_err(|error| NotReachable::new(&error))
    }

    fn replied_vote(&self, vote: Vote, own: Vote) -> Result<Vote, NotReachable> {
        validation::replied_vote(vote, own)
            .map_err(|error| validation::log_invalid_reply(self.replica.stream, self.to, error))
    }

    async fn send_piece(
        &self,
        number: u64,
        piece: &(impl serde::Serialize + Sync),
    ) -> Result<(), StreamError> {
        let body = postcard::to_vec(piece).map_err(|error| NetworkError::new(&error))?;
        while self.replica.links.waiting_bytes(self.to) > LINK_BYTES_MAX
            || !self.replica.links.send(
                self.to,
                LinkFrameKind::Snapshot,
                self.replica.stream,
                number,
                &body,
            )
        {
            if !self.replica.links.is_up(self.to) {
                return Err(NotReachable::new(&crate::links::Unreachable(self.to)).into());
            }
            tokio::time::sleep(LINK_FULL_PAUSE).await;
        }
        Ok(())
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamError> {
        let Snapshot { meta, snapshot } = snapshot;
        let SnapshotContent::Live(source) = snapshot else {
            return Err(NetworkError::new(&crate::links::Unreachable(self.to)).into());
        };
        let unreachable = |error: crate::links::Unreachable| NotReachable::new(&error);
        let mut transfer = self.retention.begin(self.to, meta.last_log_id);
        let (call, mut reply) = self
            .replica
            .links
            .register_call(self.to)
            .map_err(unreachable)?;
        let history = self
            .replica
            .log
            .inspect(|state| state.history_up_to(meta.last_log_id));
        self.send_piece(call.0, &(SnapshotPiece::Begin { vote, meta }, history))
            .await?;
        let requests = self.replica.log.inspect(|state| state.requests.clone());
        // The metadata group has none.
        if !requests.is_empty() {
            self.send_piece(call.0, &SnapshotPiece::Requests(requests))
                .await?;
        }
        let (sender, mut chunks) = mpsc::channel(CHUNKS_AHEAD);
        let receiver = self.to;
        let reading = tokio::task::spawn_blocking(move || {
            source.read(receiver, &mut |chunk| sender.blocking_send(chunk).is_ok())
        });
        let mut number = 0;
        while let Some(bytes) = chunks.recv().await {
            // A reply before the end is a refusal.
            if reply.try_recv() != Err(oneshot::error::TryRecvError::Empty) {
                return Err(unreachable(crate::links::Unreachable(self.to)).into());
            }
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
        let vote = self.replied_vote(reply, vote)?;
        transfer.on_installed();
        Ok(SnapshotResponse { vote })
    }
}

type StreamError = StreamingError<TypeConfig>;

impl NetStreamAppend<TypeConfig> for MemberClient {
    fn stream_append<'s, S>(
        &'s mut self,
        mut requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, CallError>>, CallError>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let (replica, to, delay) = (&*self.replica, self.to, self.commit_notice_delay);
            let Some(heartbeats) = &mut self.heartbeats else {
                let entries = AppendStream::new(replica, &self.retention, to, delay, requests);
                return Ok(entries.replies().boxed());
            };
            let mut reply = None;
            if let Some(request) = requests.next().await {
                reply = Some(
                    heartbeats
                        .send(replica, to, &request, option.hard_ttl())
                        .await?,
                );
            }
            Ok(stream::iter(reply.map(Ok)).boxed())
        })
    }
}

impl NetVote<TypeConfig> for MemberClient {
    async fn vote(
        &mut self,
        request: VoteRequest,
        _option: RPCOption,
    ) -> Result<VoteResponse, CallError> {
        let body = transfer_state::write_vote(&request);
        let reply = self.call(LinkFrameKind::Vote, body, VOTE_TIMEOUT).await?;
        let reply: Result<VoteResponse, GroupStopped> =
            encoding::decode(&reply).map_err(|error| NetworkError::new(&error))?;
        let reply = reply.map_err(|error| NetworkError::new(&error))?;
        let vote = self.replied_vote(reply.vote, request.vote)?;
        Ok(VoteResponse { vote, ..reply })
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, CallError> {
        // The request names the next term.
        let own = Vote::new(request.vote.leader_id.term - 1, self.replica.node().0);
        let body = encoding::encode(&PreVote(request));
        let body = self
            .call(LinkFrameKind::PreVote, body, option.hard_ttl())
            .await?;
        let PreVote::<VoteResponse>(reply) =
            encoding::decode(&body).map_err(|error| NetworkError::new(&error))?;
        let vote = self.replied_vote(reply.vote, own)?;
        Ok(VoteResponse { vote, ..reply })
    }
}

impl NetTransferLeader<TypeConfig> for MemberClient {
    /// Only the successor is told. The others get the permit with its vote request.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, CallError> {
        if *request.to_node_id() == self.to.0 {
            let body = transfer_state::write_timeout_now(request.from_leader().leader_id.term);
            let body = body.map_err(|error| NetworkError::new(&error))?;
            self.replica
                .send(self.to, LinkFrameKind::TimeoutNow, 0, &body);
        }
        Ok(Ok(()))
    }
}

impl NetSnapshot<TypeConfig> for MemberClient {
    type SnapshotData = SnapshotContent;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamError> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }
}

impl NetBackoff<TypeConfig> for MemberClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}
