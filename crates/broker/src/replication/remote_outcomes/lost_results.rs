//! Decides the outcomes of a committed batch whose result was lost with the leader that applied it.
//!
//! That leader may have refused messages at a length limit, and may remove them even now. So a
//! message is confirmed only if it cannot have been refused: its queue has no limit that rejects, or
//! was within it here after the batch, and is not sealed. A follower has at least the messages that its leader had.
//!
//! The decision waits for a new metadata lease, so that this node knows every limit that the leader
//! can have known.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_core::metadata::{GroupId, QueueId};
use bytes::Bytes;
use cluster::RequestId;
use parking_lot::Mutex;

use super::RemoteOutcomes;
use crate::format::batch::{publish_targets, request_id};
use crate::format::outcome::QUEUE_DELETED;
use crate::log::completion::Completion;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// How long a decision waits for this member to apply the batch.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(500);
/// For how long after a change of a limit a leader is assumed to use the old one.
const LIMIT_LAG_MAX: Duration = Duration::from_secs(60);
/// Several times the batches that a node has in flight for one group.
const REMEMBERED_MAX: usize = 256;

/// The state of one group.
#[derive(Default)]
pub(in crate::replication) struct LostResults {
    undecided: Mutex<VecDeque<UndecidedBatch>>,
    /// This node's latest batches, each with its queues that have a limit and were within it.
    within_limits: Mutex<VecDeque<(RequestId, Vec<QueueId>)>>,
}

struct UndecidedBatch {
    payload: Bytes,
    completions: Vec<Completion>,
    proposed_at: Instant,
    committed_by: Instant,
}

impl LostResults {
    pub(in crate::replication) fn add(
        &self,
        payload: Bytes,
        completions: Vec<Completion>,
        proposed_at: Instant,
    ) {
        self.undecided.lock().push_back(UndecidedBatch {
            payload,
            completions,
            proposed_at,
            committed_by: Instant::now(),
        });
    }

    /// Called when this node has applied one of its own batches to these queues as a follower.
    pub(in crate::replication) fn record_applied(
        &self,
        context: &QueueContext,
        group: GroupId,
        id: RequestId,
        queues: &[Arc<Queue>],
    ) {
        let within = queues.iter().filter(|queue| {
            queue.rejecting_limits().is_some()
                && queue.with_state(|state| state.machine.may_have_refused_newest()) == Some(false)
        });
        let within = Vec::from_iter(within.map(|queue| queue.id));
        // A former leader lacks messages that its successor still has.
        if !within.is_empty() && !context.groups.has_pending_removals(group) {
            let mut latest = self.within_limits.lock();
            latest.truncate(REMEMBERED_MAX);
            latest.push_front((id, within));
        }
    }

    /// Reports the outcomes that can be decided now. Called on each tick.
    pub(in crate::replication) fn tick(&self, outcomes: &RemoteOutcomes) {
        loop {
            let mut undecided = self.undecided.lock();
            let Some(answer) = undecided
                .front()
                .and_then(|batch| self.decide(outcomes, batch))
            else {
                return;
            };
            let batch = undecided.pop_front();
            drop(undecided);
            if let Some(batch) = batch {
                outcomes.report_remote_outcomes(&batch.payload, &batch.completions, &answer);
            }
        }
    }

    /// Returns the answer that stands for the leader's (`format::outcome`), or `None` to wait.
    fn decide(&self, outcomes: &RemoteOutcomes, batch: &UndecidedBatch) -> Option<Vec<u32>> {
        let lease = &outcomes.lease;
        let has_lease = lease.was_renewed_after(batch.committed_by.into());
        if !has_lease && !lease.is_cut_off() && !outcomes.local.is_stopping() {
            return None;
        }
        let knows_limits = |queue: QueueId| {
            let changed_at = outcomes.local.engine.rejecting_limit_changed_at.get(&queue);
            has_lease && changed_at.is_none_or(|at| *at + LIMIT_LAG_MAX < batch.proposed_at)
        };
        let id = request_id(&batch.payload);
        let latest = self
            .within_limits
            .lock()
            .iter()
            .find(|(request, _)| Some(*request) == id)
            .cloned();
        let within = latest.map_or_else(Vec::new, |(_, queues)| queues);
        let mut answer = Vec::from_iter(outcomes.local.engine.sealed_positions(&batch.payload));
        for (position, targets) in (0..).zip(publish_targets(&batch.payload)) {
            for target in targets.iter().map(QueueId) {
                match outcomes.local.context().queue(target) {
                    None => answer.push(position | QUEUE_DELETED),
                    // The limits are read first, because they may be changing.
                    Some(queue)
                        if (queue.rejecting_limits().is_none() || within.contains(&target))
                            && knows_limits(target) => {}
                    Some(_) if batch.committed_by.elapsed() < APPLY_WAIT_MAX => return None,
                    // Its limit may have refused it, which is no loss.
                    Some(_) => answer.push(position),
                }
            }
        }
        Some(answer)
    }
}
