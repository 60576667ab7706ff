//! Handles the frames that other nodes send to a replica group.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::announcement::Announcement;
use super::encoding::{self, Encoded, GroupStopped, PreVote};
use super::network::SnapshotPiece;
use super::non_member;
use super::pending::{ForwardedBatch, ProposalOutcome};
use super::shared::GroupState;
use super::snapshot_receive::{ReceivedSnapshot, SnapshotEnd};
use super::spool::Spool;
use super::survey::{self, SURVEY_PROBE};
use super::transfer_state;
use super::types::{NOBODY, Snapshot, SnapshotContent, Vote, empty_append};
use super::validation;
use crate::format_error::FormatError;
use crate::group::NodeId;
use crate::links::{Frame, GroupHandler, LinkFrameKind};
use crate::machine::{Abandoned, SnapshotMachine};

impl<M: SnapshotMachine> GroupHandler for GroupState<M> {
    fn receive(&self, from: NodeId, frame: Frame) {
        // A node sends nothing to itself, so such a frame comes from an impostor.
        let Some(this) = self.this.upgrade().filter(|_| from != self.replica.node()) else {
            return;
        };
        match frame.kind {
            // No reply would arrive. The heartbeats of a leader that nobody can reach would prevent
            // an election for as long as that lasts.
            LinkFrameKind::Append if !self.replica.links.is_responsive(from) => {}
            LinkFrameKind::Append => match encoding::decode_append(&frame) {
                Ok(request) => this.on_append(from, &frame, request),
                Err(error) => log_decode_error(from, error),
            },
            LinkFrameKind::Vote => this.on_vote(from, frame),
            LinkFrameKind::Snapshot => this.on_snapshot(from, frame),
            LinkFrameKind::ProposeInTerm | LinkFrameKind::Request => this.on_propose(from, frame),
            LinkFrameKind::Outcome => this.on_outcome(from, &frame),
            LinkFrameKind::TimeoutNow => this.on_timeout_now(from, &frame),
            LinkFrameKind::PreVote => this.on_pre_vote(from, frame),
            LinkFrameKind::Members => this.on_members(from, frame),
            LinkFrameKind::LeaderAnnouncement => this.on_leader_announcement(from, &frame),
            LinkFrameKind::Probe if frame.body[..] == SURVEY_PROBE => {
                this.on_survey_probe(from, frame.number)
            }
            LinkFrameKind::Probe => this.bootstrap.on_probe(from, &frame),
            LinkFrameKind::TransferRequest => this.on_transfer_request(from, &frame),
            LinkFrameKind::TransferNotice => this
                .former_leaders
                .lock()
                .on_transfer_notice(from, Instant::now()),
            LinkFrameKind::Reply
            | LinkFrameKind::Message
            | LinkFrameKind::SessionMessage
            | LinkFrameKind::SessionStatus
            | LinkFrameKind::Join
            | LinkFrameKind::Relay => {}
        }
    }

    fn down(&self, node: NodeId) {
        self.incoming_snapshots.forget(node);
        self.abandon_forwarded(Some(node));
        self.stop_awaiting(node);
        self.release_held();
    }
}

impl<M: SnapshotMachine> GroupState<M> {
    fn on_vote(self: Arc<Self>, from: NodeId, frame: Frame) {
        let (mut request, permit_term) = match transfer_state::read_vote(&frame.body) {
            Ok(read) => read,
            Err(error) => return log_decode_error(from, error),
        };
        if let Err(error) = validation::check_vote_request(&request, self.replica.node()) {
            return validation::log_invalid(self.replica.stream, from, error);
        }
        let Some(raft) = self.replica.raft() else {
            return;
        };
        self.replica.links.runtime().clone().spawn(async move {
            if !self.bootstrap.may_vote_for(request.last_log_id).await {
                return;
            }
            if self.bootstrap.lacks_generation() {
                // The refusal below then tells the candidate the new term.
                self.skip_terms(&raft).await;
                if self.bootstrap.lacks_generation() {
                    return;
                }
            }
            let _open = Arc::clone(&self.open_votes);
            // A leader waives its own lease to step down. See `non_member::depose_stale_leader`.
            let is_step_down = request.vote.leader_id.node_id == NOBODY;
            request.leadership_transfer_from = self.replica.log.vote().filter(|own| {
                Some(own.leader_id.term) == permit_term
                    || is_step_down && own.leader_id.node_id == self.replica.node().0
            });
            let reply = raft.vote(request).await;
            if reply.as_ref().is_ok_and(|reply| reply.vote_granted) {
                self.replica.last_contact.record();
            }
            self.replica.reply(
                from,
                frame.number,
                &reply.map_err(|_| GroupStopped).to_form(),
            );
        });
    }

    fn on_snapshot(self: Arc<Self>, from: NodeId, frame: Frame) {
        let key = (from, frame.number);
        let (piece, rest) = match postcard::take_from_bytes(&frame.body) {
            Ok(read) => read,
            Err(error) => return log_decode_error(from, error),
        };
        let is_stored = match piece {
            SnapshotPiece::Begin { vote, meta } => {
                let snapshot = ReceivedSnapshot {
                    vote,
                    meta,
                    chunks: Spool::default(),
                    requests: Default::default(),
                    history: postcard::from_bytes(rest).unwrap_or_default(),
                    began: Instant::now(),
                };
                self.incoming_snapshots.begin(key, snapshot)
            }
            SnapshotPiece::Chunk { number, bytes } => {
                self.store_chunk(from, frame.number, (number, &bytes))
            }
            SnapshotPiece::Requests(requests) => {
                return self.incoming_snapshots.set_requests(key, requests);
            }
            SnapshotPiece::End { chunks } => {
                return self.on_snapshot_end(from, frame.number, chunks);
            }
        };
        if !is_stored {
            // The sender need not send the rest.
            self.replica
                .reply(from, frame.number, &None::<Vote>.to_form());
        }
    }

    /// Returns false if the snapshot is discarded for lack of room, or after a write error.
    fn store_chunk(&self, from: NodeId, call: u64, chunk: (u64, &[u8])) -> bool {
        let (snapshots, stream) = (&self.incoming_snapshots, self.replica.stream);
        let last_index = self.replica.log.last_index();
        let is_first = snapshots.declined_bytes(last_index).is_none();
        let stored = snapshots.chunk((from, call), chunk, &*self.machine, last_index);
        match &stored {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => {
                tracing::error!(%stream, %error, "failed to store an incoming snapshot");
            }
            Err(_) if is_first => {
                let received_bytes = snapshots.declined_bytes(last_index);
                tracing::warn!(%stream, received_bytes,
                    "declined a snapshot that does not fit on the disk. This member stays behind \
                     until the disk is enlarged or the queues of its replica group are shorter");
            }
            _ => {}
        }
        stored.is_ok()
    }

    fn on_snapshot_end(self: Arc<Self>, from: NodeId, number: u64, chunks: u64) {
        let received = match self.incoming_snapshots.end((from, number), chunks) {
            SnapshotEnd::Complete(received) => received,
            SnapshotEnd::BeingInstalled => return,
            SnapshotEnd::Rejected => {
                return self.replica.reply(from, number, &None::<Vote>.to_form());
            }
        };
        self.replica.links.runtime().clone().spawn(async move {
            let reply = self.install(from, *received).await;
            self.replica.reply(from, number, &reply.to_form());
            self.incoming_snapshots.installed();
        });
    }

    /// Installs a snapshot. Returns this member's vote, or `None` if it refuses the snapshot.
    async fn install(&self, from: NodeId, received: ReceivedSnapshot) -> Option<Vote> {
        let ReceivedSnapshot {
            vote,
            meta,
            chunks,
            requests,
            history,
            ..
        } = received;
        let raft = self.replica.raft()?;
        if let Err(error) = validation::check_snapshot(vote, &meta, self.replica.node()) {
            validation::log_invalid(self.replica.stream, from, error);
            return None;
        }
        if !self.bootstrap.may_follow(vote).await {
            return None;
        }
        let accepted = self.replica.changing_log.lock().await;
        if self.stop_if_snapshot_diverged(from, vote, meta.last_log_id, &history) {
            return None;
        }
        // An outvoted leader is not checked: openraft refuses it, and it must learn that.
        let is_outvoted = self.replica.log.vote() > Some(vote);
        if !is_outvoted
            && let Err(error) = validation::check_snapshot_history(
                &self.replica.log,
                &raft,
                &meta,
                accepted.last_from(vote),
            )
            .await
        {
            validation::log_invalid(self.replica.stream, from, error);
            return None;
        }
        // If the log has another entry where the snapshot ends, openraft truncates all that it does
        // not know to be committed, and that can include a membership that it has inferred to be.
        // A heartbeat for the same entry truncates only from there. This one only repeats the vote
        // and the entry that the leader sent with the snapshot. It is made here so that the log
        // cannot change between the two.
        if let Some(end) = meta.last_log_id
            && self.replica.log.conflicts_with(end)
        {
            let heartbeat = empty_append(vote, Some(end), None);
            raft.append_entries(heartbeat).await.map(drop).ok()?;
        }
        if !requests.is_empty() {
            self.replica.log.add_requests(requests).await.ok()?;
        }
        // The reply vouches for the log, and no checkpoint of the snapshot may precede a truncation.
        self.replica.log.writes().wait_for_all().await.ok()?;
        tracing::info!(stream = %self.replica.stream, chunks = chunks.len(), from = from.0,
            "installing a snapshot from another member");
        let snapshot = SnapshotContent::Received(chunks);
        let reply = raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        self.replica.log.inherit_history(history);
        self.replica.last_contact.record();
        reply.ok().map(|reply| reply.vote)
    }

    /// Handles a batch that another node forwarded to this one as the leader.
    fn on_propose(self: Arc<Self>, from: NodeId, frame: Frame) {
        self.transfer
            .propose_or_defer(from, frame, |frame| self.propose_for(from, frame));
    }

    fn on_outcome(self: Arc<Self>, from: NodeId, frame: &Frame) {
        let now = Instant::now();
        self.former_leaders.lock().on_outcome(from, now);
        let outcome = ProposalOutcome::read(&frame.body);
        if self.requests.lock().all.contains_key(&frame.number) {
            return self.on_request_outcome(from, frame.number, outcome);
        }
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
                for (_, later) in self.forwarded.lock().range_mut(frame.number..) {
                    later.since = now;
                }
                self.in_flight.fetch_sub(1, Ordering::AcqRel);
                let ForwardedBatch {
                    payload, contexts, ..
                } = forwarded;
                self.machine.committed_remotely(payload, contexts, result);
                self.notify_observer();
            }
            ProposalOutcome::Refused
            | ProposalOutcome::NotLeader
            | ProposalOutcome::CommittedEarlier => {
                self.refuse(forwarded.into(), Abandoned::LeadershipLost);
            }
        }
        self.release_held();
    }

    fn on_leader_announcement(&self, from: NodeId, frame: &Frame) {
        match postcard::from_bytes::<(Announcement, _)>(&frame.body) {
            Ok((announcement, committed)) => {
                if let Err(error) = validation::check_term(announcement.term) {
                    return validation::log_invalid(self.replica.stream, from, error);
                }
                let committed = Encoded::from_form(committed);
                non_member::depose_stale_leader(&self.replica, from, &announcement);
                self.replica
                    .non_member
                    .record(from, announcement, committed);
            }
            Err(error) => log_decode_error(from, error),
        }
    }

    fn on_pre_vote(self: Arc<Self>, from: NodeId, frame: Frame) {
        let request = match encoding::decode(&frame.body) {
            Ok(PreVote(request)) => request,
            Err(error) => return log_decode_error(from, error),
        };
        if let Err(error) = validation::check_vote_request(&request, self.replica.node()) {
            return validation::log_invalid(self.replica.stream, from, error);
        }
        let (Some(raft), number) = (self.replica.raft(), frame.number) else {
            return;
        };
        self.replica.links.runtime().clone().spawn(async move {
            let last = request.last_log_id;
            if let Ok(mut reply) = raft.pre_vote(request).await {
                // openraft gives the candidate that it has just voted for no time to win.
                reply.vote_granted = reply.vote_granted
                    && !self.has_recent_contact()
                    && self.bootstrap.may_vote_for(last).await;
                self.replica.reply(from, number, &PreVote(reply).to_form());
            }
        });
    }

    fn on_survey_probe(self: Arc<Self>, from: NodeId, number: u64) {
        self.replica.links.runtime().clone().spawn(async move {
            let report = survey::own_report(&self.replica, &self.bootstrap).await;
            self.replica.reply(from, number, &report);
        });
    }

    fn on_timeout_now(self: Arc<Self>, from: NodeId, frame: &Frame) {
        match transfer_state::read_timeout_now(&frame.body) {
            Ok(term) => self.obey_timeout_now(from, term),
            Err(error) => log_decode_error(from, error),
        }
    }

    fn on_transfer_request(self: Arc<Self>, from: NodeId, frame: &Frame) {
        match postcard::from_bytes(&frame.body) {
            Ok(to) => self.start_transfer(NodeId(to)),
            Err(error) => log_decode_error(from, error),
        }
    }

    fn on_members(self: Arc<Self>, from: NodeId, frame: Frame) {
        match postcard::take_from_bytes(&frame.body) {
            Ok((wanted, rest)) => match postcard::from_bytes(rest) {
                Ok(node) => self.member_changes.set_member(node, &wanted),
                Err(_) => self.member_changes.set_members(wanted),
            },
            Err(error) => log_decode_error(from, error),
        }
    }
}

fn log_decode_error(from: NodeId, error: impl Into<FormatError>) {
    let error = error.into();
    tracing::error!(node = from.0, %error, "failed to decode a frame from another node");
}
