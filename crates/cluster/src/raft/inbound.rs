//! Handles the frames that other nodes send to a replica group.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::Snapshot;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use serde::Serialize;
use tokio::time::Instant;

use super::announcement::Announcement;
use super::bootstrap;
use super::encoding::{self, Encoded, GroupStopped};
use super::network::SnapshotPiece;
use super::pending::{ForwardedBatch, ProposalOutcome};
use super::shared::GroupState;
use super::snapshot_receive::{ReceivedSnapshot, SnapshotEnd};
use super::spool::Spool;
use super::survey::SURVEY_PROBE;
use super::transfer_state;
use super::types::{SnapshotContent, TypeConfig, Vote};
use super::validation;
use super::workarounds::forged;
use crate::group::NodeId;
use crate::links::{Frame, GroupHandler, LinkFrameKind};
use crate::machine::{Abandoned, SnapshotMachine};

impl<M: SnapshotMachine> GroupHandler for GroupState<M> {
    fn receive(&self, from: NodeId, frame: Frame) {
        // A node sends nothing to itself, so such a frame comes from an impostor.
        let Some(this) = self.this.upgrade().filter(|_| from != self.links.node()) else {
            return;
        };
        match frame.kind {
            // No reply would arrive. The heartbeats of a leader that nobody can reach would prevent
            // an election for as long as that lasts.
            LinkFrameKind::Append if !self.links.is_responsive(from) => {}
            LinkFrameKind::Append => this.on_append(from, frame),
            LinkFrameKind::Vote => this.on_vote(from, frame),
            LinkFrameKind::Snapshot => this.on_snapshot(from, frame),
            LinkFrameKind::Propose | LinkFrameKind::ProposeInTerm => this.on_propose(from, frame),
            LinkFrameKind::Outcome => this.on_outcome(from, &frame),
            LinkFrameKind::TimeoutNow => this.on_timeout_now(from, &frame),
            LinkFrameKind::PreVote => this.on_pre_vote(from, frame),
            LinkFrameKind::Members => this.on_members(from, frame),
            LinkFrameKind::LeaderAnnouncement => this.on_leader_announcement(from, &frame),
            LinkFrameKind::Probe if frame.body[..] == SURVEY_PROBE => {
                this.on_survey_probe(from, frame.number)
            }
            LinkFrameKind::Probe => this.on_probe(from, &frame),
            LinkFrameKind::TransferRequest => this.on_transfer_request(from, &frame),
            LinkFrameKind::TransferNotice => this
                .former_leaders
                .lock()
                .on_transfer_notice(from, Instant::now()),
            LinkFrameKind::Reply
            | LinkFrameKind::Message
            | LinkFrameKind::Join
            | LinkFrameKind::Relay => {}
        }
    }

    fn down(&self, node: NodeId) {
        self.incoming_snapshots.forget(node);
        self.abandon_forwarded(Some(node));
        self.release_held();
    }
}

impl<M: SnapshotMachine> GroupState<M> {
    pub(super) fn reply<T: Serialize>(&self, to: NodeId, number: u64, reply: &T) {
        match postcard::to_stdvec(reply) {
            Ok(body) => {
                self.links
                    .send(to, LinkFrameKind::Reply, self.stream, number, &body);
            }
            Err(error) => tracing::error!(%error, "failed to encode a reply to another node"),
        }
    }

    fn on_append(self: Arc<Self>, from: NodeId, frame: Frame) {
        let mut request: AppendEntriesRequest<TypeConfig> = match encoding::decode(&frame.body) {
            Ok(request) => request,
            Err(error) => return log_decode_error(from, &error),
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
            let _changing = self.changing_log.lock().await;
            let entries = request.entries.iter().map(|entry| entry.log_id);
            let ids = Vec::from_iter(entries.chain(request.prev_log_id));
            if self.stop_if_diverged(from, request.vote, ids.iter().copied()) {
                return;
            }
            if !is_outvoted && let Err(error) = self.check_history(&raft, &ids).await {
                return self.log_invalid(from, error);
            }
            let committed = bootstrap::current_commit_index(&request);
            request.leader_commit = validation::commit_of(&request, |index| self.log.log_id(index));
            let reply = raft.append_entries(request).await;
            if matches!(&reply, Ok(reply) if !matches!(reply, AppendEntriesResponse::HigherVote(_)))
            {
                self.last_contact.record();
                self.check_caught_up(committed).await;
            }
            self.reply(
                from,
                frame.number,
                &reply.map_err(|_| GroupStopped).to_form(),
            );
        });
    }

    fn on_vote(self: Arc<Self>, from: NodeId, frame: Frame) {
        let (request, permit_term) = match transfer_state::read_vote(&frame.body) {
            Ok(read) => read,
            Err(error) => return log_decode_error(from, &error),
        };
        if let Err(error) = validation::check_vote_request(&request, self.links.node()) {
            return self.log_invalid(from, error);
        }
        let Some(raft) = self.raft() else { return };
        self.links.runtime().clone().spawn(async move {
            if !self.may_vote_for(request.last_log_id).await {
                return;
            }
            if let Some(permit_term) = permit_term {
                self.accept_permit(&raft, &request, permit_term).await;
            }
            let reply = raft.vote(request).await;
            if reply.as_ref().is_ok_and(|reply| reply.vote_granted) {
                self.last_contact.record();
            }
            self.reply(
                from,
                frame.number,
                &reply.map_err(|_| GroupStopped).to_form(),
            );
        });
    }

    fn on_snapshot(self: Arc<Self>, from: NodeId, frame: Frame) {
        let key = (from, frame.number);
        let stored = match postcard::from_bytes(&frame.body) {
            Ok(SnapshotPiece::Begin { vote, meta }) => self.machine.scratch().map(|scratch| {
                let chunks = Spool::new(scratch);
                self.incoming_snapshots
                    .begin(key, ReceivedSnapshot { vote, meta, chunks });
            }),
            Ok(SnapshotPiece::Chunk { number, bytes }) => {
                self.incoming_snapshots.chunk(key, number, &bytes)
            }
            Ok(SnapshotPiece::End { chunks }) => {
                return self.on_snapshot_end(from, frame.number, chunks);
            }
            Err(error) => return log_decode_error(from, &error),
        };
        if let Err(error) = stored {
            tracing::error!(stream = %self.stream, %error, "failed to store an incoming snapshot");
        }
    }

    fn on_snapshot_end(self: Arc<Self>, from: NodeId, number: u64, chunks: u64) {
        let received = match self.incoming_snapshots.end((from, number), chunks) {
            SnapshotEnd::Complete(received) => received,
            SnapshotEnd::BeingInstalled => return,
            SnapshotEnd::Rejected => {
                return self.reply(from, number, &None::<Vote>.to_form());
            }
        };
        self.links.runtime().clone().spawn(async move {
            let reply = self.install(from, *received).await;
            self.reply(from, number, &reply.to_form());
            self.incoming_snapshots.installed();
        });
    }

    /// Installs a snapshot. Returns this member's vote, or `None` if it refuses the snapshot.
    async fn install(&self, from: NodeId, received: ReceivedSnapshot) -> Option<Vote> {
        let ReceivedSnapshot { vote, meta, chunks } = received;
        let raft = self.raft()?;
        if let Err(error) = validation::check_snapshot(vote, &meta, self.links.node()) {
            self.log_invalid(from, error);
            return None;
        }
        if !self.may_follow(vote).await {
            return None;
        }
        let _changing = self.changing_log.lock().await;
        if self.stop_if_diverged(from, vote, meta.last_log_id.into_iter()) {
            return None;
        }
        // An outvoted leader is not checked: openraft refuses it, and it must learn that.
        let is_outvoted = self.log.vote() > Some(vote);
        if !is_outvoted && let Err(error) = self.check_snapshot_history(&raft, &meta).await {
            self.log_invalid(from, error);
            return None;
        }
        // If the log has another entry where the snapshot ends, openraft truncates all that it does
        // not know to be committed, and that can include a membership that it has inferred to be.
        // The leader's heartbeat for the same entry truncates only from there.
        if let Some(end) = meta.last_log_id
            && self.log.log_id(end.index).is_some_and(|own| own != end)
        {
            let heartbeat = forged::heartbeat(vote, Some(end), None);
            raft.append_entries(heartbeat).await.ok()?;
        }
        tracing::info!(stream = %self.stream, chunks = chunks.len(), from = from.0,
            "installing a snapshot from another member");
        let snapshot = Box::new(SnapshotContent::Received(chunks));
        let reply = raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        self.last_contact.record();
        reply.ok().map(|reply| reply.vote)
    }

    /// Handles a batch that another node forwarded to this one as the leader.
    fn on_propose(self: Arc<Self>, from: NodeId, frame: Frame) {
        let mut deferred = self.deferred_proposals.lock();
        match self.is_transferring() {
            true => deferred.push((from, frame)),
            false => self.propose_for(from, &frame),
        }
    }

    fn on_outcome(self: Arc<Self>, from: NodeId, frame: &Frame) {
        self.former_leaders.lock().on_outcome(from, Instant::now());
        let outcome = ProposalOutcome::read(&frame.body);
        if let ProposalOutcome::NotLeader = outcome {
            return self.hold_again(frame.number);
        }
        let forwarded = self
            .take_forwarded(frame.number..=frame.number, |_| true)
            .pop();
        let Some(forwarded) = forwarded else {
            return;
        };
        match outcome {
            ProposalOutcome::Committed(result) => {
                self.in_flight.fetch_sub(1, Ordering::AcqRel);
                let ForwardedBatch {
                    payload, contexts, ..
                } = forwarded;
                self.machine.committed_remotely(payload, contexts, result);
                self.notify_observer();
            }
            ProposalOutcome::Refused | ProposalOutcome::NotLeader => {
                self.refuse(forwarded.into(), Abandoned::LeadershipLost);
            }
        }
        self.release_held();
    }

    fn on_leader_announcement(&self, from: NodeId, frame: &Frame) {
        match postcard::take_from_bytes::<Announcement>(&frame.body) {
            Ok((announcement, rest)) => {
                if let Err(error) = validation::check_term(announcement.term) {
                    return self.log_invalid(from, error);
                }
                let committed = encoding::decode(rest).unwrap_or_default();
                self.depose_stale_leader(from, &announcement);
                self.non_member.record(from, announcement, committed);
            }
            Err(error) => log_decode_error(from, &error),
        }
    }

    fn on_pre_vote(self: Arc<Self>, from: NodeId, frame: Frame) {
        match encoding::decode(&frame.body) {
            Ok(last) => {
                self.links.runtime().clone().spawn(async move {
                    let is_granted = self.would_vote_for(last) && self.may_vote_for(last).await;
                    let reply = [u8::from(is_granted)];
                    self.links.send(
                        from,
                        LinkFrameKind::Reply,
                        self.stream,
                        frame.number,
                        &reply,
                    );
                });
            }
            Err(error) => log_decode_error(from, &error),
        }
    }

    fn on_members(self: Arc<Self>, from: NodeId, frame: Frame) {
        match postcard::take_from_bytes(&frame.body) {
            Ok((wanted, rest)) => match postcard::from_bytes(rest) {
                Ok(node) => self.set_member(node, &wanted),
                Err(_) => self.set_members(wanted),
            },
            Err(error) => log_decode_error(from, &error),
        }
    }
}

pub(super) fn log_decode_error(from: NodeId, error: &postcard::Error) {
    tracing::error!(node = from.0, %error, "failed to decode a frame from another node");
}
