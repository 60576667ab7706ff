//! The state machine of a replicated group of queues: what a member does as a follower, and when
//! the leader changes. The leader applies batches through `engine::apply`.

use std::sync::{Arc, Weak};

use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, Settlement};
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, RaftGroup, StateMachine};
use storage::{ReplayedRecord, StreamId};

use super::Replication;
use super::failover::resync::RollCall;
use crate::engine::apply::QueueGroup;
use crate::engine::complete;
use crate::engine::restore::restore_batch;
use crate::format::batch::{Command, Commands, message_bytes};
use crate::format::ids::{ENTRY_ID_MAX, group_of};
use crate::log::completion::Origin;
use crate::log::leadership::Leadership;
use crate::queue::{Lane, Queue};

/// One replicated group of queues on this node.
pub(crate) struct ReplicatedGroup {
    local: QueueGroup,
    replication: Weak<Replication>,
    roll_call: RollCall,
}

impl ReplicatedGroup {
    pub(super) fn new(replication: &Replication, stream: StreamId) -> Self {
        Self {
            local: QueueGroup::new(replication, stream),
            replication: replication.weak_self.clone(),
            roll_call: RollCall::default(),
        }
    }

    pub(super) fn roll_call(&self) -> &RollCall {
        &self.roll_call
    }

    pub(super) fn replication(&self) -> Option<Arc<Replication>> {
        self.replication.upgrade()
    }

    pub(super) fn stream(&self) -> StreamId {
        self.local.stream()
    }

    /// Tells admission control that a batch has completed, if this node is not a member of the
    /// group. A non-member never applies the batches that it forwards.
    fn landed_outside(&self, replication: &Replication, payload: &[u8]) {
        if let Some(group) = group_of(self.stream())
            && !replication.has_copy(replication.me(), Lane::Replicated(group))
        {
            replication.landed_away(payload);
        }
    }

    /// Applies a committed batch as a follower, which records the leader's decisions and runs no
    /// queue rules.
    fn keep(&self, replication: &Replication, entry: &CommittedEntry) {
        let Some(at) = entry.at else {
            tracing::error!(
                index = entry.index,
                "failed to store a committed batch: it has no position in the journal"
            );
            return;
        };
        let record = ReplayedRecord {
            at,
            stream: self.stream(),
            index: entry.index,
            payload: entry.payload.clone(),
        };
        let mut touched: Vec<Arc<Queue>> = Vec::new();
        let kept = restore_batch(replication, &record, &mut |queue| {
            let id = QueueId(queue);
            if let Some(last) = touched.last().filter(|last| last.id == id) {
                return Some(last.clone());
            }
            replication
                .files
                .note(entry.at, self.stream(), entry.index, id);
            let queue = replication
                .queue(id)
                .or_else(|| replication.early(id, &record))?;
            touched.push(queue.clone());
            Some(queue)
        });
        for queue in touched {
            replication.refresh_size(&queue);
        }
        if let Err(error) = kept {
            tracing::error!(index = entry.index, %error, "failed to read a committed batch");
        }
    }
}

impl StateMachine for ReplicatedGroup {
    type Context = Origin;

    fn is_brief(&self) -> bool {
        self.local.is_brief()
    }

    fn apply(&self, entry: CommittedEntry, origins: Vec<Origin>) -> Bytes {
        let Some(replication) = self.replication() else {
            return Bytes::new();
        };
        replication.note_committed(self.stream(), &origins);
        if !entry.leading {
            let bytes = message_bytes(&entry.payload);
            self.keep(&replication, &entry);
            if !origins.is_empty() {
                replication.pressure.remove(bytes);
                complete::tell(&replication, &origins, |_| Verdict::Stored);
            }
            return Bytes::new();
        }
        if entry.from_elsewhere {
            take_over(&replication, &entry.payload);
        }
        let rejected = replication.apply_batch(self.stream(), &entry, &origins, |queue| {
            if entry.from_elsewhere {
                replication.spread_size(queue);
            }
        });
        match origins.is_empty() {
            true => write_refused(&rejected),
            false => Bytes::new(),
        }
    }

    fn abandon(&self, payload: Bytes, origins: Vec<Origin>, why: Abandoned) {
        let Some(replication) = self.replication() else {
            return;
        };
        replication.abandon_batch(self.stream(), &payload, &origins, why, || {
            self.landed_outside(&replication, &payload);
            replication.ways_changed();
        });
    }

    fn answered(&self, payload: Bytes, origins: Vec<Origin>, answer: Bytes) {
        let Some(replication) = self.replication() else {
            return;
        };
        if origins.is_empty() {
            return;
        }
        replication.pressure.remove(message_bytes(&payload));
        replication.note_committed(self.stream(), &origins);
        self.landed_outside(&replication, &payload);
        let refused = refused_places(&answer);
        complete::tell(&replication, &origins, |publish| {
            match refused.contains(&publish) {
                true => Verdict::Rejected,
                false => Verdict::Stored,
            }
        });
    }

    /// Asks a follower without a metadata lease to wait, because a message gets the TTL that its
    /// queue has when the message is applied.
    fn awaits_news(&self) -> bool {
        self.replication()
            .is_some_and(|replication| !replication.is_up_to_date())
    }

    fn fail(&self, why: &str) {
        self.local.fail(why);
    }

    /// Returns `false` while batches wait for the declaration of their queue, as happens after a
    /// start. If this node began to lead then, the resync would replay acks for messages that are
    /// not enqueued yet, and those messages would be delivered again.
    fn is_complete(&self) -> bool {
        !self
            .replication()
            .is_some_and(|replication| replication.has_early(self.stream()))
    }

    fn lead(&self) {
        if let Some(replication) = self.replication()
            && let Some(group) = group_of(self.stream())
        {
            replication.call_roll(group, &self.roll_call);
        }
    }

    fn follow(&self) {
        let Some(replication) = self.replication() else {
            return;
        };
        self.roll_call.fall();
        for queue in replication.queues_of(self.stream()) {
            queue.step_down(&replication.settings_of(&queue));
        }
        replication.unsettle_group(self.stream(), replication.me());
        replication.renew_group(self.stream());
    }
}

impl Leadership for RaftGroup<ReplicatedGroup> {
    fn is_leading(&self) -> bool {
        RaftGroup::is_leading(self)
    }

    fn has_quorum_lease(&self) -> bool {
        self.leads_surely()
    }

    fn is_resyncing(&self) -> bool {
        self.machine().roll_call.is_open()
    }
}

/// Applies the removals and requeues in a batch from another node. They are the previous leader's
/// last decisions, which that node forwards after stepping down.
fn take_over(replication: &Replication, payload: &[u8]) {
    for command in Commands::of(payload).into_iter().flatten().flatten() {
        match command {
            Command::Forget { queue, entries } => {
                let entries = entries.iter().filter(|entry| *entry <= ENTRY_ID_MAX);
                let entries = Vec::from_iter(entries.map(EntryId));
                replication.settled_before(QueueId(queue), &entries, Settlement::Ack);
            }
            Command::Returned {
                queue,
                entry,
                counted,
            } => {
                if let Some(queue) = replication.queue(QueueId(queue)) {
                    replication.with_queue(&queue, |after| {
                        queue.returned_before(replication, EntryId(entry), counted, after)
                    });
                }
            }
            Command::Publish { .. } | Command::HandedOut { .. } => {}
        }
    }
}

/// Decodes the leader's response to a forwarded batch: the positions of the rejected messages.
pub(crate) fn refused_places(answer: &Bytes) -> Vec<usize> {
    answer
        .chunks_exact(4)
        .filter_map(|place| place.first_chunk::<4>())
        .map(|place| u32::from_le_bytes(*place) as usize)
        .collect()
}

pub(crate) fn write_refused(places: &[usize]) -> Bytes {
    let octets = places.iter().map(|place| (*place as u32).to_le_bytes());
    octets.flatten().collect::<Vec<u8>>().into()
}
