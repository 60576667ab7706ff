//! Publishes to classic queues on another node.
//!
//! Such queues have no replica group that could forward a batch. [`RemoteGroup`] takes its place:
//! it sends each batch to the queues' home node, which responds with the positions of the rejected
//! messages (`accept_publish`). The nodes' session carries both across broken links. If it ends, the pending batches are
//! given up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use broker_core::metadata::QueueId;
use broker_core::queue::RemovalReason;
use bytes::Bytes;
use cluster::{
    AppliedObserver, Batch, CallIds, GroupStatus, MemberChange, MemberError, NodeId, ProposeError,
    ReplicaGroup, Role,
};
use parking_lot::{Mutex, RwLock};

use super::Proxy;
use crate::base::clock;
use crate::format::batch::{BatchCommand, BatchCommands, message_bytes};
use crate::format::outcome::LOST;
use crate::log::completion::Completion;
use crate::log::remote_group_id;
use crate::replication::Replication;
use crate::replication::gossip::queue_depth::on_remote_batch_completed;
use crate::replication::protocol::Wire;
use crate::replication::remote_outcomes::AnsweredBatch;

/// A stand-in for a replica group that forwards batches to the classic queues of one other node. It
/// has no log of its own, because the other node logs the messages.
pub(crate) struct RemoteGroup {
    replication: Weak<Replication>,
    to: NodeId,
    in_flight: AtomicUsize,
    observer: RwLock<Option<Weak<dyn AppliedObserver>>>,
}

/// The batches that were sent to other nodes and wait for a response.
#[derive(Default)]
pub(in crate::replication) struct RemoteBatches {
    numbers: CallIds,
    waiting: Mutex<BTreeMap<u64, RemoteBatch>>,
}

struct RemoteBatch {
    group: Arc<RemoteGroup>,
    payload: Bytes,
    completions: Vec<Completion>,
}

impl RemoteGroup {
    pub(crate) fn new(replication: Weak<Replication>, to: NodeId) -> Self {
        Self {
            replication,
            to,
            in_flight: AtomicUsize::new(0),
            observer: RwLock::new(None),
        }
    }

    fn on_batch_completed(&self) {
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
        let observer = self.observer.read().as_ref().and_then(Weak::upgrade);
        if let Some(observer) = observer {
            observer.applied(0);
        }
    }
}

impl ReplicaGroup<Completion> for Arc<RemoteGroup> {
    fn propose(&self, batch: Batch<Completion>) -> Result<u64, ProposeError<Completion>> {
        let Some(this) = self.replication.upgrade() else {
            return Err(ProposeError::Stopped {
                why: "the node has stopped".into(),
                batch,
            });
        };
        let published = &this.proxy.remote_batches;
        let number = published.numbers.next_id();
        let Batch {
            payload,
            contexts,
            logged,
        } = batch;
        let mut waiting = published.waiting.lock();
        // Send under the lock, so that the response cannot be handled before the batch is
        // registered.
        let message = Wire::TimedPublish {
            now_ms: clock::now().0,
            number,
            batch: payload.clone(),
        };
        if !this.send_to(self.to, &message) {
            drop(waiting);
            return Err(ProposeError::NotLeader {
                leader: Some(self.to),
                batch: Batch {
                    payload,
                    contexts,
                    logged,
                },
            });
        }
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        waiting.insert(
            number,
            RemoteBatch {
                group: self.clone(),
                payload,
                completions: contexts,
            },
        );
        Ok(number)
    }

    fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn status(&self) -> GroupStatus {
        GroupStatus {
            role: Role::Follower,
            leader: Some(self.to),
            term: 0,
            votes: true,
            members: vec![self.to],
            last_index: 0,
            applied_index: 0,
        }
    }

    fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let (MemberChange::Add(node) | MemberChange::Remove(node)) = change;
        Err(MemberError::NotReplicated(node))
    }

    fn transfer_leader(&self, to: NodeId) -> Result<(), MemberError> {
        Err(MemberError::NotReplicated(to))
    }

    fn set_observer(&self, observer: Weak<dyn AppliedObserver>) {
        *self.observer.write() = Some(observer);
    }
}

impl Proxy {
    /// Handles another node's response to a forwarded batch.
    pub(in crate::replication) fn on_publish_result(
        &self,
        replication: &Replication,
        number: u64,
        refused: &[u32],
    ) {
        let sent = self.remote_batches.waiting.lock().remove(&number);
        let Some(sent) = sent else { return };
        on_remote_batch_completed(&replication.engine, &sent.payload);
        replication.complete_batch(AnsweredBatch {
            group: Some(remote_group_id(sent.group.to)),
            payload: sent.payload,
            completions: sent.completions,
            answer: refused.to_vec(),
        });
        sent.group.on_batch_completed();
    }

    /// Gives up the pending batches that were sent to `node`, because no response will arrive.
    pub(in crate::replication) fn give_up_remote_batches(
        &self,
        replication: &Replication,
        node: NodeId,
        has_restarted: bool,
    ) {
        let mut waiting = self.remote_batches.waiting.lock();
        let lost = Vec::from_iter(waiting.extract_if(.., |_, sent| sent.group.to == node));
        drop(waiting);
        for (_, sent) in lost {
            replication
                .engine
                .drain_backlog(Some(remote_group_id(node)), message_bytes(&sent.payload));
            self.give_up_batch(
                replication,
                node,
                has_restarted,
                &sent.payload,
                &sent.completions,
            );
            sent.group.on_batch_completed();
        }
    }

    /// Rejects the messages of a batch for `node`, and counts those whose publishers get no nack.
    ///
    /// If the node is gone, so are its transient queues and its requesters. A message for them is no loss.
    pub(in crate::replication) fn give_up_batch(
        &self,
        replication: &Replication,
        node: NodeId,
        has_restarted: bool,
        payload: &[u8],
        completions: &[Completion],
    ) {
        on_remote_batch_completed(&replication.engine, payload);
        // This node may be the one that is cut off, or may have its lease back before all its links.
        let has_stopped = replication.is_refusing(node)
            && replication.lease.is_up_to_date()
            && !replication.lease.was_cut_off_recently();
        let is_gone = has_restarted || has_stopped || replication.epoch_of(node).has_ended;
        let commands = BatchCommands::of(payload).into_iter().flatten().flatten();
        let publishes = commands.filter_map(|command| match command {
            BatchCommand::Publish { targets, .. } => Some(targets),
            _ => None,
        });
        let are_plain = completions.iter().flat_map(|own| {
            std::iter::repeat_n(own.plain_publisher().is_some(), own.message_count())
        });
        let mut answer = Vec::new();
        for (position, (targets, is_plain)) in (0..).zip(publishes.zip(are_plain)) {
            let mut is_lost = !is_gone;
            for id in targets.iter().map(QueueId) {
                let Some(queue) = replication.context().queue(id) else {
                    is_lost |= replication.engine.remote_tombstones.contains(id);
                    continue;
                };
                is_lost |= queue.is_durable;
                if is_plain {
                    queue.count_outside_balance(
                        replication.context(),
                        RemovalReason::QueueUnreachable,
                        1,
                    );
                    queue.add_count_to_history(
                        replication.context(),
                        RemovalReason::QueueUnreachable,
                        1,
                    );
                }
            }
            if is_lost {
                answer.push(position | LOST);
            } else if targets.iter().len() > 0 {
                answer.push(position);
            }
        }
        replication.report_remote_outcomes(completions, &answer);
    }
}
