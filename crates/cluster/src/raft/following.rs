//! Handles a leader's `Append` requests.
//!
//! Each is validated and passed to openraft without waiting for the writes of earlier ones, and is
//! answered when its entries are durable. Heartbeats have an inbox of their own. A request that is
//! dropped gets no reply; the leader finds that out by a query (`append_stream`).

use std::sync::Arc;

use openraft::raft::AppendError;

use super::bootstrap;
use super::checksums::batch_of;
use super::encoding::{AppendReply, Eligibility, GroupStopped};
use super::inbox::Admission;
use super::shared::GroupState;
use super::types::{Append, Raft, last_of};
use super::validation;
use crate::group::NodeId;
use crate::links::Frame;
use crate::machine::SnapshotMachine;

impl<M: SnapshotMachine> GroupState<M> {
    pub(super) fn on_append(self: Arc<Self>, from: NodeId, frame: &Frame, request: Append) {
        let log = &self.replica.log;
        let bytes_max = log.disk().record_bytes_max();
        if let Err(error) = validation::check_append(&request, self.replica.node(), bytes_max) {
            return validation::log_invalid(self.replica.stream, from, error);
        }
        if request
            .entries
            .iter()
            .filter_map(batch_of)
            .any(|batch| self.has_arrived_damaged(from, batch))
        {
            return;
        }
        let is_heartbeat = request.entries.is_empty()
            && request
                .prev_log_id
                .is_none_or(|id| log.contains(id) && log.writes().is_durable(id.index));
        let inbox = if is_heartbeat {
            &self.heartbeat_inbox
        } else {
            &self.entry_inbox
        };
        let (Some(raft), Some(admission)) = (self.replica.raft(), inbox.admit(frame.body.len()))
        else {
            return;
        };
        let number = frame.number;
        self.replica.links.runtime().clone().spawn(async move {
            let committed = bootstrap::current_commit(&request);
            let Some(reply) = self.append(&raft, from, request, admission).await else {
                return;
            };
            let eligibility = Eligibility {
                can_lead: self.can_lead(),
                may_vote: self.bootstrap.may_vote(),
            };
            self.replica.reply(from, number, &(reply, eligibility));
            if let (Ok(AppendReply::Success), Some(committed)) = (&reply, committed) {
                self.replica.first_reported_commit.record(committed);
            }
            if matches!(reply, Ok(AppendReply::Success | AppendReply::Conflict))
                && self.bootstrap.is_behind()
                && let Ok(_marking) = self.replica.marking_behind.try_lock()
            {
                let commit_index = committed.map(|id| id.index);
                self.bootstrap.check_caught_up(commit_index).await;
            }
        });
    }

    /// Returns the reply to a request, or `None` if it is dropped.
    async fn append(
        &self,
        raft: &Raft,
        from: NodeId,
        mut request: Append,
        mut admission: Admission,
    ) -> Option<Result<AppendReply, GroupStopped>> {
        let (log, vote) = (&self.replica.log, request.vote);
        // A deposed leader must get openraft's refusal. Otherwise two members that are behind
        // could each wait for a leader whose vote is as high as the other's.
        let is_outvoted = || log.vote() > Some(vote);
        let may_follow = is_outvoted() || self.bootstrap.may_follow(vote).await;
        admission.wait_for_turn().await;
        if !may_follow {
            return None;
        }
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = Vec::from_iter(entries.chain(request.prev_log_id));
        if !is_outvoted() && ids.iter().any(|id| log.conflicts_with(*id)) {
            // A truncation waits for these writes, and openraft would answer nothing meanwhile.
            log.writes().wait_for_all().await.ok()?;
        }
        let mut accepted = Arc::clone(&self.replica.changing_log).lock_owned().await;
        admission.end_turn();
        if self.stop_if_diverged(from, vote, ids.iter().copied()) {
            return None;
        }
        let commit = validation::commit_of(&request, |index| log.log_id(index));
        // openraft remembers the commit index even of a request that it refuses.
        request.leader_commit = None;
        if !is_outvoted() {
            if let Err(error) =
                validation::check_history(log, raft, &ids, accepted.last_from(vote)).await
            {
                validation::log_invalid(self.replica.stream, from, error);
                return None;
            }
            self.replica.last_contact.record();
            if request.prev_log_id.is_none_or(|id| log.contains(id)) {
                accepted.record(vote, last_of(&request));
                request.leader_commit = commit;
            }
        }
        // openraft handles these in order, so it releases the lock once the log has the entries.
        let unlocking = raft.external_request(move |_| drop(accepted));
        let (result, _) = futures::future::join(raft.append_entries(request), unlocking).await;
        Some(match result {
            Ok(Ok(Some(last))) if log.writes().wait_for(last.index).await.is_err() => {
                Err(GroupStopped)
            }
            Ok(Ok(_)) => Ok(AppendReply::Success),
            Ok(Err(AppendError::Conflict { .. })) => Ok(AppendReply::Conflict),
            Ok(Err(AppendError::HigherVote(vote))) => Ok(AppendReply::HigherVote(vote)),
            Err(_) => Err(GroupStopped),
        })
    }
}
