//! Handles the frames that other nodes send to a replica group.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use openraft::Snapshot;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use serde::Serialize;
use tokio::time::Instant;

use super::bootstrap;
use super::forwarding::{Forwarded, Step};
use super::network::SnapshotPiece;
use super::non_member::Shown;
use super::pending::{Outcome, Pending, Source};
use super::shared::Shared;
use super::snapshot_receive::{Arrived, Parts, Spool};
use super::transfer;
use super::types::{Chunks, Command, TypeConfig};
use super::validation;
use crate::group::NodeId;
use crate::links::{Frame, Inbound, Kind};
use crate::machine::{Abandoned, SnapshotMachine};

impl<M: SnapshotMachine> Inbound for Shared<M> {
    fn receive(&self, from: NodeId, frame: Frame) {
        // A node sends nothing to itself, so such a frame comes from an impostor.
        let Some(this) = self.this.upgrade().filter(|_| from != self.links.node()) else {
            return;
        };
        match frame.kind {
            Kind::Append => this.on_append(from, frame),
            Kind::Vote => this.on_vote(from, frame),
            Kind::Snapshot => this.on_snapshot(from, frame),
            Kind::Propose | Kind::ProposeInTerm => this.on_propose(from, frame),
            Kind::Outcome => this.on_outcome(from, &frame),
            Kind::Elect => this.on_elect(from, &frame),
            Kind::Ask => this.on_ask(from, frame),
            Kind::Members => this.on_members(from, frame),
            Kind::Leading => this.on_leading(from, &frame),
            Kind::Recall => this.on_recall(from, &frame),
            Kind::HandOver => this.on_hand_over(from, &frame),
            Kind::Parting => this.former.lock().parts(from, Instant::now()),
            Kind::Reply | Kind::Message | Kind::Join | Kind::Relay => {}
        }
    }

    fn down(&self, node: NodeId) {
        self.arriving.forget(node);
        self.give_up_forwarded(Some(node));
        self.release_held();
    }
}

impl<M: SnapshotMachine> Shared<M> {
    pub(super) fn reply<T: Serialize>(&self, to: NodeId, number: u64, answer: &T) {
        match postcard::to_stdvec(answer) {
            Ok(body) => {
                self.links.send(to, Kind::Reply, self.stream, number, &body);
            }
            Err(error) => tracing::error!(%error, "failed to encode a reply to another node"),
        }
    }

    fn on_append(self: Arc<Self>, from: NodeId, frame: Frame) {
        let mut request: AppendEntriesRequest<TypeConfig> = match postcard::from_bytes(&frame.body)
        {
            Ok(request) => request,
            Err(error) => return garbled(from, &error),
        };
        let bytes_max = self.log.disk().record_bytes_max();
        if let Err(error) = validation::check_append(&request, self.links.node(), bytes_max) {
            return self.log_invalid(from, error);
        }
        let Some(raft) = self.raft() else { return };
        self.links.runtime().clone().spawn(async move {
            // A deposed leader must get openraft's refusal. Otherwise two members that are behind
            // could each wait for a leader whose vote is as high as the other's.
            let is_outvoted = self.log.vote() > Some(request.vote);
            if !is_outvoted && !self.may_follow(request.vote).await {
                return;
            }
            let entries = request.entries.iter().map(|entry| entry.log_id);
            let ids = Vec::from_iter(entries.chain(request.prev_log_id));
            if self.stop_if_diverged(from, request.vote, ids.iter().copied()) {
                return;
            }
            if !is_outvoted && let Err(error) = self.check_history(&raft, &ids).await {
                return self.log_invalid(from, error);
            }
            let committed = bootstrap::committed(&request);
            request.leader_commit = validation::commit_of(&request, |index| self.log.log_id(index));
            let answer = raft.append_entries(request).await;
            if matches!(&answer, Ok(answer) if !matches!(answer, AppendEntriesResponse::HigherVote(_))) {
                self.ear.hear();
                self.caught_up(committed).await;
            }
            self.reply(from, frame.number, &answer);
        });
    }

    fn on_vote(self: Arc<Self>, from: NodeId, frame: Frame) {
        let (request, leave) = match transfer::read_vote(&frame.body) {
            Ok(read) => read,
            Err(error) => return garbled(from, &error),
        };
        if let Err(error) = validation::check_vote_request(&request, self.links.node()) {
            return self.log_invalid(from, error);
        }
        let Some(raft) = self.raft() else { return };
        self.links.runtime().clone().spawn(async move {
            if !self.may_vote_for(request.last_log_id).await {
                return;
            }
            if let Some(leave) = leave {
                self.let_go_of_leader(&raft, &request, leave).await;
            }
            let answer = raft.vote(request).await;
            if answer.as_ref().is_ok_and(|answer| answer.vote_granted) {
                self.ear.hear();
            }
            self.reply(from, frame.number, &answer);
        });
    }

    fn on_snapshot(self: Arc<Self>, from: NodeId, frame: Frame) {
        let key = (from, frame.number);
        let kept = match postcard::from_bytes(&frame.body) {
            Ok(SnapshotPiece::Begin { vote, meta }) => self.machine.scratch().map(|scratch| {
                let chunks = Spool::new(scratch);
                self.arriving.begin(key, Parts { vote, meta, chunks });
            }),
            Ok(SnapshotPiece::Chunk { number, bytes }) => self.arriving.chunk(key, number, &bytes),
            Ok(SnapshotPiece::End { chunks }) => return self.on_snapshot_end(key, chunks),
            Err(error) => return garbled(from, &error),
        };
        if let Err(error) = kept {
            tracing::error!(stream = %self.stream, %error, "failed to store an incoming snapshot");
        }
    }

    fn on_snapshot_end(self: Arc<Self>, (from, number): (NodeId, u64), chunks: u64) {
        let parts = match self.arriving.end((from, number), chunks) {
            Arrived::Whole(parts) => parts,
            Arrived::BeingInstalled => return,
            Arrived::InVain => return self.reply(from, number, &None::<SnapshotResponse<u64>>),
        };
        self.links.runtime().clone().spawn(async move {
            let answer = self.install(from, *parts).await;
            self.reply(from, number, &answer);
            self.arriving.installed();
        });
    }

    async fn install(&self, from: NodeId, parts: Parts) -> Option<SnapshotResponse<u64>> {
        let Parts { vote, meta, chunks } = parts;
        let raft = self.raft()?;
        if let Err(error) = validation::check_snapshot(vote, &meta, self.links.node()) {
            self.log_invalid(from, error);
            return None;
        }
        if !self.may_follow(vote).await
            || self.stop_if_diverged(from, vote, meta.last_log_id.into_iter())
        {
            return None;
        }
        // An outvoted leader is not checked: openraft refuses it, and it must learn that.
        let is_outvoted = self.log.vote() > Some(vote);
        if let Some(end) = meta.last_log_id.filter(|_| !is_outvoted)
            && let Err(error) = self.check_snapshot_end(&raft, end).await
        {
            self.log_invalid(from, error);
            return None;
        }
        tracing::info!(stream = %self.stream, chunks = chunks.len(), from = from.0,
            "installing a snapshot from another member");
        let snapshot = Box::new(Chunks::Received(chunks));
        let answer = raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        self.ear.hear();
        answer.ok()
    }

    /// Handles a batch that another node forwarded to this one as the leader.
    fn on_propose(self: Arc<Self>, from: NodeId, frame: Frame) {
        let mut asked = self.asked.lock();
        match self.is_transferring() {
            true => asked.push((from, frame)),
            false => self.propose_for(from, &frame),
        }
    }

    /// Proposes another node's batch, or replies that this node is not the leader.
    pub(super) fn propose_for(&self, from: NodeId, frame: &Frame) {
        let number = frame.number;
        let (mut batch, leading) = (&frame.body[..], self.leading_term());
        // A batch for an earlier term may have been abandoned, and later batches may have been
        // committed by another leader since.
        let is_stale = frame.kind == Kind::ProposeInTerm && batch.try_get_u64_le().ok() != leading;
        if leading.is_none() || is_stale {
            // The sender may know the new leader by now.
            return self.tell(from, number, &Outcome::NotTaken);
        }
        if let Err(error) = validation::check_size(batch, self.log.disk().record_bytes_max()) {
            self.log_invalid(from, error);
            return self.tell(from, number, &Outcome::Refused);
        }
        let source = Source::Node { node: from, number };
        let pending = Pending::new(self.this.clone(), source);
        let payload = Bytes::copy_from_slice(batch);
        self.hand_to_raft(Step::Propose(Command {
            payload,
            proposal: Some(Arc::new(pending)),
        }));
    }

    fn on_outcome(self: Arc<Self>, from: NodeId, frame: &Frame) {
        self.former.lock().answered(from, Instant::now());
        let outcome = Outcome::read(&frame.body);
        if let Outcome::NotTaken = outcome {
            return self.hold_again(frame.number);
        }
        let forwarded = self
            .end_forwarded(frame.number..=frame.number, |_| true)
            .pop();
        let Some(forwarded) = forwarded else {
            return;
        };
        match outcome {
            Outcome::Committed(answer) => {
                self.in_flight.fetch_sub(1, Ordering::AcqRel);
                let Forwarded {
                    payload, contexts, ..
                } = forwarded;
                self.machine.answered(payload, contexts, answer);
                self.tell_observer();
            }
            Outcome::Refused | Outcome::NotTaken => {
                self.refuse(forwarded.into(), Abandoned::LeadershipLost);
            }
        }
        self.release_held();
    }

    fn on_leading(&self, from: NodeId, frame: &Frame) {
        match postcard::take_from_bytes::<Shown>(&frame.body) {
            Ok((shown, rest)) => {
                if let Err(error) = validation::check_term(shown.term) {
                    return self.log_invalid(from, error);
                }
                let committed = postcard::from_bytes(rest).unwrap_or_default();
                self.end_past_term(from, &shown);
                self.outside.hear(from, shown, committed);
            }
            Err(error) => garbled(from, &error),
        }
    }

    fn on_ask(self: Arc<Self>, from: NodeId, frame: Frame) {
        match postcard::from_bytes(&frame.body) {
            Ok(last) => {
                self.links.runtime().clone().spawn(async move {
                    let yes = self.would_vote_for(last) && self.may_vote_for(last).await;
                    let answer = [u8::from(yes)];
                    self.links
                        .send(from, Kind::Reply, self.stream, frame.number, &answer);
                });
            }
            Err(error) => garbled(from, &error),
        }
    }

    fn on_members(self: Arc<Self>, from: NodeId, frame: Frame) {
        match postcard::take_from_bytes(&frame.body) {
            Ok((wanted, rest)) => match postcard::from_bytes(rest) {
                Ok(node) => self.set_member(node, &wanted),
                Err(_) => self.set_members(wanted),
            },
            Err(error) => garbled(from, &error),
        }
    }
}

pub(super) fn garbled(from: NodeId, error: &postcard::Error) {
    tracing::error!(node = from.0, %error, "failed to decode a frame from another node");
}
