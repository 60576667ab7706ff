//! Publishes to classic queues on another node.
//!
//! Such queues have no replica group that could forward a batch. [`RemoteGroup`] takes its place:
//! it sends each batch to the queues' home node, which responds with the positions of the rejected
//! messages (`accept`). The nodes' session carries both across broken links. If it ends, the pending batches are
//! given up. So are those that are proposed without a session, at the next tick. One thread does that at
//! a time and in order, because the messages that are taken back must keep their order.

use std::collections::{BTreeMap, BTreeSet};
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

use crate::base::clock;
use crate::format::batch::{message_bytes, publish_targets};
use crate::format::outcome::{LOST, split_moved};
use crate::log::completion::Completion;
use crate::log::remote_group_id;
use crate::replication::epochs::Epochs;
use crate::replication::gossip::queue_depth::on_remote_batch_completed;
use crate::replication::local_node::LocalNode;
use crate::replication::protocol::Wire;
use crate::replication::remote_outcomes::AnsweredBatch;
use crate::replication::remote_outcomes::RemoteOutcomes;

/// A stand-in for a replica group that forwards batches to the classic queues of one other node. It
/// has no log of its own, because the other node logs the messages.
pub(crate) struct RemoteGroup {
    batch_sender: Weak<BatchSender>,
    to: NodeId,
    in_flight: AtomicUsize,
    observer: RwLock<Option<Weak<dyn AppliedObserver>>>,
}

/// The batches that were sent to other nodes and wait for a response.
pub(crate) struct BatchSender {
    local: Arc<LocalNode>,

    epochs: Arc<Epochs>,
    outcomes: Arc<RemoteOutcomes>,
    numbers: CallIds,
    waiting: Mutex<BTreeMap<u64, RemoteBatch>>,
    /// Held while batches are given up.
    giving_up: Mutex<()>,
    /// The batches that have left `waiting`, and whose messages for a replaced queue are not held yet.
    moving: AtomicUsize,
}

impl BatchSender {
    pub(in crate::replication) fn new(
        local: &Arc<LocalNode>,

        epochs: &Arc<Epochs>,
        outcomes: &Arc<RemoteOutcomes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            local: local.clone(),

            epochs: epochs.clone(),
            outcomes: outcomes.clone(),
            numbers: Default::default(),
            waiting: Default::default(),
            giving_up: Default::default(),
            moving: AtomicUsize::new(0),
        })
    }
}

struct RemoteBatch {
    group: Arc<RemoteGroup>,
    payload: Bytes,
    completions: Vec<Completion>,
    /// False if it was proposed without a session, or behind such a batch.
    is_sent: bool,
    /// The response, while it waits for those of earlier batches.
    response: Option<Response>,
}

/// The outcomes of a batch, and the messages that it hands back, as `split_moved` returns them.
type Response = (Vec<u32>, Vec<(u32, QueueId)>);

impl RemoteGroup {
    pub(crate) fn new(batch_sender: Weak<BatchSender>, to: NodeId) -> Self {
        Self {
            batch_sender,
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
        let Some(this) = self.batch_sender.upgrade() else {
            return Err(ProposeError::Stopped {
                why: "the node has stopped".into(),
                batch,
            });
        };

        let number = this.numbers.next_id();
        let Batch {
            payload, contexts, ..
        } = batch;
        let mut waiting = this.waiting.lock();
        // Send under the lock, so that the response cannot be handled before the batch is
        // registered.
        let message = Wire::TimedPublish {
            now_ms: clock::now().0,
            number,
            batch: payload.clone(),
        };
        let is_behind_unsent = |it: &RemoteBatch| it.group.to == self.to && !it.is_sent;
        let is_sent =
            !waiting.values().any(is_behind_unsent) && this.local.send_to(self.to, &message);
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        waiting.insert(
            number,
            RemoteBatch {
                group: self.clone(),
                payload,
                completions: contexts,
                is_sent,
                response: None,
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

impl BatchSender {
    /// Handles another node's response to a forwarded batch.
    pub(in crate::replication) fn on_publish_result(&self, number: u64, refused: &[u32]) {
        let response = split_moved(refused);
        let mut waiting = self.waiting.lock();
        let Some(sent) = waiting.get_mut(&number) else {
            return;
        };
        sent.response = Some(response);
        let node = sent.group.to;
        drop(waiting);
        while self.complete_next(node) {}
    }

    /// Completes a batch that `node` has answered. Returns false if none is due.
    ///
    /// Responses come in any order. One that hands messages back waits for the earlier batches, because those
    /// may still be given up, and their messages would then be sent again behind these.
    fn complete_next(&self, node: NodeId) -> bool {
        let mut waiting = self.waiting.lock();
        let batches = waiting.iter().filter(|(_, batch)| batch.group.to == node);
        let due = batches.enumerate().find_map(|(earlier, (number, batch))| {
            let (_, moved) = batch.response.as_ref()?;
            (earlier == 0 || moved.is_empty()).then_some(*number)
        });
        let Some((number, mut sent)) = due.and_then(|number| waiting.remove_entry(&number)) else {
            return false;
        };
        let (answer, moved) = sent.response.take().unwrap_or_default();
        if moved.is_empty() {
            drop(waiting);
        } else {
            self.moving.fetch_add(1, Ordering::AcqRel);
            drop(waiting);
            let engine = &self.local.engine;
            sent.completions = engine.hold_moved(number, &sent.payload, sent.completions, &moved);
            self.moving.fetch_sub(1, Ordering::AcqRel);
        }
        on_remote_batch_completed(&self.local.engine, &sent.payload);
        self.outcomes.complete_batch(AnsweredBatch {
            group: Some(remote_group_id(sent.group.to)),
            payload: sent.payload,
            completions: sent.completions,
            answer,
        });
        sent.group.on_batch_completed();
        true
    }

    /// Gives up the pending batches that were sent to `node`, because no response will arrive.
    pub(in crate::replication) fn give_up_remote_batches(&self, node: NodeId, has_restarted: bool) {
        let end = self.numbers.next_id();
        // Those of a new session are not given up.
        self.give_up_batches(has_restarted, |number, batch| {
            batch.group.to == node && (number < end || !batch.is_sent)
        });
        while self.complete_next(node) {}
    }

    /// Returns whether a pending batch has a message for this queue.
    pub(in crate::replication) fn awaits_answer_for(&self, queue: QueueId) -> bool {
        let waiting = self.waiting.lock();
        let names_queue = |batch: &RemoteBatch| {
            publish_targets(&batch.payload).any(|targets| targets.iter().any(|id| id == queue.0))
        };
        self.moving.load(Ordering::Acquire) > 0 || waiting.values().any(names_queue)
    }

    /// Gives up the batches that could not be sent. Called on each tick.
    pub(in crate::replication) fn give_up_unsent_batches(&self) {
        let waiting = self.waiting.lock();
        let (sent, unsent): (Vec<_>, Vec<_>) = waiting.values().partition(|batch| batch.is_sent);
        let mut nodes = BTreeSet::from_iter(unsent.iter().map(|batch| batch.group.to));
        // The end of their session gives up the earlier batches first.
        nodes.retain(|node| !sent.iter().any(|batch| batch.group.to == *node));
        drop(waiting);
        if !nodes.is_empty() {
            self.give_up_batches(false, |_, batch| {
                !batch.is_sent && nodes.contains(&batch.group.to)
            });
        }
    }

    fn give_up_batches(&self, has_restarted: bool, is_lost: impl Fn(u64, &RemoteBatch) -> bool) {
        let _giving_up = self.giving_up.lock();
        let next = || {
            let mut waiting = self.waiting.lock();
            let mut lost = waiting.extract_if(.., |number, batch| is_lost(*number, batch));
            lost.next()
        };
        while let Some((_, batch)) = next() {
            let (node, bytes) = (batch.group.to, message_bytes(&batch.payload));
            (self.local.engine).drain_backlog(Some(remote_group_id(node)), bytes);
            self.give_up_batch(node, has_restarted, &batch.payload, &batch.completions);
            batch.group.on_batch_completed();
        }
    }

    /// Rejects the messages of a batch for `node`. Those without confirms are taken back.
    ///
    /// If the node is gone, so are its transient queues and its requesters. A message for them is no
    /// loss, and is only counted.
    fn give_up_batch(
        &self,

        node: NodeId,
        has_restarted: bool,
        payload: &[u8],
        completions: &[Completion],
    ) {
        on_remote_batch_completed(&self.local.engine, payload);
        let is_gone =
            has_restarted || self.epochs.is_refusing(node) || self.local.epoch_of(node).has_ended;
        let publishes = publish_targets(payload);
        let are_plain = completions.iter().flat_map(|completion| {
            std::iter::repeat_n(
                completion.plain_publisher().is_some(),
                completion.message_count(),
            )
        });
        let mut answer = Vec::new();
        for (position, (targets, is_plain)) in (0..).zip(publishes.zip(are_plain)) {
            let context = self.local.context();
            let outlives_node = |id| match context.queue(id) {
                Some(queue) => queue.is_durable,
                None => self.local.engine.remote_tombstones.contains(id),
            };
            if !is_gone || targets.iter().map(QueueId).any(outlives_node) {
                answer.push(position | LOST);
            } else if targets.iter().len() > 0 {
                answer.push(position);
                for queue in targets.iter().filter_map(|id| context.queue(QueueId(id))) {
                    let reason = RemovalReason::QueueUnreachable;
                    queue.count_never_enqueued(context, reason, is_plain.into());
                }
            }
        }
        self.outcomes
            .report_remote_outcomes(payload, completions, &answer);
    }
}
