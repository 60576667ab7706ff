//! Gets each *request*, a batch with an id, committed exactly once. Its node repeats it to every
//! leader, itself included, until it has an outcome. `sessions` explains why that is safe.
//!
//! ```text
//! body of a request = term u64 · first sequence number without an outcome u64 · batch
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes};

use super::checksums::batch_of;
use super::forwarding::PendingProposal;
use super::open_requests::OpenRequest;
use super::pending::{ProposalOutcome, Proposer, ProposerRequest};
use super::sessions::Decision;
use super::shared::GroupState;
use super::types::{Command, LogId};
use super::validation;
use crate::group::{Batch, NodeId};
use crate::links::{Frame, LinkFrameKind};
use crate::machine::{Abandoned, RequestId, SnapshotMachine};

impl<M: SnapshotMachine> GroupState<M> {
    pub(super) fn submit_request(&self, batch: Batch<M::Context>) {
        let term = self.replica.leading_term().unwrap_or(0);
        self.requests.lock().add(|id| Batch {
            payload: M::with_request_id(batch.payload, id, term),
            ..batch
        });
        self.send_requests();
    }

    /// Sends the requests that are due, in order, as far as the leader can take them.
    pub(super) fn send_requests(&self) {
        // Batches from before the first request keep their place.
        let has_earlier = !self.held.lock().is_empty() || !self.forwarded.lock().is_empty();
        let mut guard = self.requests.lock();
        let (open, me) = (&mut *guard, self.replica.node());
        let Some(&first_open) = open.all.keys().next().filter(|_| !has_earlier) else {
            return;
        };
        let Some((leader, term)) = self.replica.leadership() else {
            return;
        };
        if open.receiver != Some((leader, term)) {
            // Only the former leader knows the results of what it has applied (`former_leaders`).
            if open.awaited().is_some_and(|node| {
                node != leader && (node == me || self.replica.links.is_responsive(node))
            }) {
                return;
            }
            open.rewind(Some((leader, term)));
        }
        if open.is_paused() || leader == me && self.transfer.is_in_progress() {
            return;
        }
        for (&sequence, OpenRequest { batch, .. }) in open.all.range(open.due()) {
            if leader == me {
                if let Some(outcome) = self.admit(me, (term, first_open), batch.payload.clone())
                    && let Some(this) = self.this.upgrade()
                {
                    // The proposer may hold its locks.
                    self.replica
                        .links
                        .runtime()
                        .spawn(async move { this.on_request_outcome(me, sequence, outcome) });
                }
            } else {
                let mut frame =
                    Frame::begin_chunks(LinkFrameKind::Request, self.replica.stream, sequence);
                frame.copy([term, first_open].map(u64::to_le_bytes).as_flattened());
                frame.share(&batch.payload);
                if !self.replica.links.send_parts(leader, frame.into_parts()) {
                    return;
                }
            }
            open.first_unsent = sequence + 1;
        }
    }

    /// Stops waiting for this node's outcomes, so that the requests are sent again.
    pub(super) fn stop_awaiting(&self, node: NodeId) {
        let mut open = self.requests.lock();
        if open.receiver.is_some_and(|(receiver, _)| receiver == node) {
            open.rewind(None);
        }
    }

    /// Has the requests sent again if none has got an outcome for this long.
    pub(super) fn repeat_requests_after(&self, timeout: Duration) {
        let mut open = self.requests.lock();
        if open.stalled_for() > Some(timeout) {
            open.rewind(None);
        }
    }

    pub(super) fn abandon_requests(&self) {
        let open = std::mem::take(&mut self.requests.lock().all);
        for OpenRequest { batch, .. } in open.into_values() {
            self.refuse(batch.into(), Abandoned::Closed);
        }
    }

    pub(super) fn on_request_outcome(&self, from: NodeId, sequence: u64, outcome: ProposalOutcome) {
        let mut open = self.requests.lock();
        let ended = if let ProposalOutcome::NotLeader = outcome {
            open.on_refused(from, sequence);
            None
        } else {
            open.take(sequence)
        };
        drop(open);
        if let Some(OpenRequest {
            batch: Batch {
                payload, contexts, ..
            },
            submitted_at,
        }) = ended
        {
            self.in_flight.fetch_sub(1, Ordering::AcqRel);
            match outcome {
                ProposalOutcome::Committed(result) => {
                    self.machine.committed_remotely(payload, contexts, result)
                }
                ProposalOutcome::CommittedEarlier => self.machine.committed_without_result(
                    payload,
                    contexts,
                    submitted_at.into_std(),
                ),
                ProposalOutcome::Refused | ProposalOutcome::NotLeader => {
                    self.machine
                        .abandon(payload, contexts, Abandoned::LeadershipLost)
                }
            }
            self.notify_observer();
        }
        self.send_requests();
    }

    /// Handles another node's request, as its leader.
    pub(super) fn on_request(&self, from: NodeId, frame: Frame) {
        let (number, mut batch) = (frame.number, &frame.body[..]);
        let outcome = match (batch.try_get_u64_le(), batch.try_get_u64_le()) {
            _ if self.has_arrived_damaged(from, batch) => Some(ProposalOutcome::NotLeader),
            (Ok(term), Ok(first_open)) => {
                let batch = frame.keep(batch);
                // A batch is stamped in place only if nothing else refers to its buffer.
                drop(frame);
                self.admit(from, (term, first_open), batch)
            }
            _ => Some(ProposalOutcome::Refused),
        };
        if let Some(outcome) = outcome {
            self.send_outcome(from, number, &outcome);
        }
    }

    /// Appends a request unless the log has it. Returns its outcome if that is known now.
    fn admit(
        &self,
        from: NodeId,
        (term, first_open): (u64, u64),
        batch: Bytes,
    ) -> Option<ProposalOutcome> {
        let log = &self.replica.log;
        if let Err(error) = validation::check_size(&batch, log.disk().record_bytes_max()) {
            validation::log_invalid(self.replica.stream, from, error);
            return Some(ProposalOutcome::Refused);
        }
        let Some(id) = M::request_id(&batch).filter(|id| id.node == from) else {
            return Some(ProposalOutcome::Refused);
        };
        // No request counts as applied while this is held.
        let mut sessions = self.sessions.lock();
        if self.replica.leading_term() != Some(term) {
            return Some(ProposalOutcome::NotLeader);
        }
        let committed = log.inspect(|state| state.requests.last_of(id));
        match sessions
            .entry(from)
            .or_default()
            .decide(id, first_open, term, committed, || self.last_unapplied(id))
        {
            Decision::Append => {
                let pending = PendingProposal::new(self.this.clone(), Proposer::Request(id));
                let command = Command {
                    payload: self.machine.stamp(batch, term),
                    proposal: Some(Arc::new(pending)),
                };
                self.send_to_raft(ProposerRequest::Propose(term, command));
                None
            }
            Decision::Wait => None,
            Decision::Answer(result) => Some(ProposalOutcome::committed(result)),
            Decision::OutOfOrder => Some(ProposalOutcome::NotLeader),
        }
    }

    /// Returns the last sequence number of this request's session in the unapplied entries, or 0.
    fn last_unapplied(&self, id: RequestId) -> u64 {
        let applied = self.replica.applied_index();
        self.replica.log.inspect(|state| {
            let entries = state.entries.iter().rev().map(|logged| &logged.entry);
            let mut ids = entries
                .take_while(|entry| entry.log_id.index >= applied)
                .filter_map(|entry| M::request_id(batch_of(entry)?));
            ids.find(|own| (own.node, own.epoch) == (id.node, id.epoch))
                .map_or(0, |own| own.sequence)
        })
    }

    /// Records an applied request, with its result if this member has appended it for another node.
    /// Returns the outcome that this member owes its sender.
    pub(super) fn record_applied(
        &self,
        entry: LogId,
        id: RequestId,
        result: Option<Bytes>,
    ) -> Option<ProposalOutcome> {
        let mut sessions = self.sessions.lock();
        self.replica.log.record_request(entry, id);
        let is_awaited = sessions.get_mut(&id.node)?.on_applied(id, result.as_ref());
        is_awaited.then(|| ProposalOutcome::committed(result))
    }

    /// Reports an outcome to the sender of a request, which may be this node.
    pub(super) fn answer(&self, id: RequestId, outcome: ProposalOutcome) {
        if id.node == self.replica.node() {
            self.on_request_outcome(id.node, id.sequence, outcome);
        } else {
            self.send_outcome(id.node, id.sequence, &outcome);
        }
    }
}
