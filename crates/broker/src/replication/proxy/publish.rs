//! Publishes to classic queues on another node.
//!
//! Such queues have no replica group that could forward a batch. [`RemoteGroup`] takes its place:
//! it sends each batch to the queues' home node, which responds with the positions of the rejected
//! messages. The nodes' session carries both across broken links. If it ends, the pending batches are
//! given up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use broker_core::channel::PublishOutcome;
use broker_core::metadata::QueueId;
use broker_core::queue::RemovalReason;
use bytes::Bytes;
use cluster::{
    AppliedObserver, Batch, CallIds, Capability, GroupStatus, MemberChange, MemberError, NodeId,
    ProposeError, ReplicaGroup, Role,
};
use parking_lot::{Mutex, RwLock};

use super::Proxy;
use super::held_batches::ReceivedBatch;
use crate::base::clock;
use crate::engine::route::Route;
use crate::engine::transient::TransientBatch;
use crate::format::batch::{
    BatchCommand, BatchCommands, BatchError, Blob, EntryMeta, IdList, NewMessage, message_bytes,
    publishes_max,
};
use crate::format::outcome::{LOST, QUEUE_DELETED, UNLEASED};
use crate::log::completion::{Completion, PeerReceipt};
use crate::log::remote_group_id;
use crate::queue::Queue;
use crate::queue::observer::QueueEvent;
use crate::replication::Replication;
use crate::replication::gossip::queue_depth::on_remote_batch_completed;
use crate::replication::protocol::Wire;
use crate::replication::remote_outcomes::AnsweredBatch;

/// Messages from another node are staged together up to this size, so that entries keep their usual size.
const RUN_BYTES_MAX: usize = 16 << 10;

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
        let batch = payload.clone();
        let message = if this.links.supports(self.to, Capability::Sessions) {
            let now_ms = clock::now().0;
            Wire::TimedPublish {
                now_ms,
                number,
                batch,
            }
        } else {
            Wire::Publish { number, batch }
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

/// Collects the outcomes of a batch from another node, and responds after the last one.
pub(crate) struct RemoteBatchReceipt {
    replication: Weak<Replication>,
    from: NodeId,
    number: u64,
    pending: AtomicU32,
    rejected: Mutex<Vec<u32>>,
    /// The target queues that have a capacity. Their depths are sent along with the response.
    limited: Mutex<Vec<Arc<Queue>>>,
}

impl PeerReceipt for RemoteBatchReceipt {
    fn complete(&self, position: u32, outcome: PublishOutcome) {
        if outcome == PublishOutcome::Rejected {
            self.rejected.lock().push(position);
        }
        self.complete_part();
    }

    fn record_loss(&self, position: u32) {
        self.rejected.lock().push(position | LOST);
    }
}

impl RemoteBatchReceipt {
    fn reject_as_lost(&self, position: u32) {
        self.rejected.lock().extend([position, position | LOST]);
    }

    fn add_limited_queues(&self, route: &Route) {
        for queue in route
            .queues()
            .filter(|queue| !queue.admission.is_unrestricted())
        {
            let mut limited = self.limited.lock();
            if !limited.iter().any(|known| known.id == queue.id) {
                limited.push(queue.clone());
            }
        }
    }

    fn complete_part(&self) {
        if self.pending.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let Some(this) = self.replication.upgrade() else {
            return;
        };
        for queue in self.limited.lock().drain(..) {
            this.send_depth_if_changed(self.from, &queue);
        }
        let (number, refused) = (self.number, self.rejected.lock().clone());
        this.send_to(
            self.from,
            &Wire::PublishResult {
                number,
                rejected: refused,
            },
        );
    }
}

/// Replaces `run` with the message at `first` and the similar ones that follow it. After an error, it
/// has those before the unreadable one.
fn read_run<'a>(
    commands: &mut BatchCommands<'a>,
    batch: &'a [u8],
    first: (u32, u32),
    run: &mut Vec<NewMessage<'a>>,
) -> Result<(), BatchError> {
    run.clear();
    let mut next = Some(first);
    while let Some((at, len)) = next {
        let end = at as usize + len as usize;
        let blob = batch.get(at as usize..end).and_then(Blob::parse);
        run.push(blob.ok_or(BatchError::InvalidMessage(at))?.as_new_message());
        if end - first.0 as usize >= RUN_BYTES_MAX {
            break;
        }
        next = commands.next_similar_publish();
    }
    Ok(())
}

/// Consecutive messages of another node's batch that have the same targets and the same `meta`.
struct MessageRun<'a> {
    meta: EntryMeta,
    targets: IdList<'a>,
    messages: &'a [NewMessage<'a>],
    first_position: u32,
}

impl MessageRun<'_> {
    fn positions(&self) -> Range<u32> {
        self.first_position..self.first_position + self.messages.len() as u32
    }

    fn target_ids(&self) -> impl ExactSizeIterator<Item = QueueId> {
        self.targets.iter().map(QueueId)
    }

    fn submit(
        &self,
        replication: &Replication,
        receipt: &Arc<RemoteBatchReceipt>,
        inline: &mut TransientBatch,
    ) {
        let (engine, context) = (&replication.engine, replication.context());
        if self.messages.is_empty() {
            return;
        }
        if self.target_ids().len() == 0 {
            // These follow the messages before them. A barrier names no requester.
            inline.flush(engine);
            for message in self.messages {
                engine.direct_replies.deliver_forwarded(engine, message);
            }
            return;
        }
        // Reject a message for a queue that may not be declared here yet. It would otherwise be
        // confirmed, like a message for a deleted queue.
        if context.is_starting() || self.target_ids().any(|id| !engine.is_known_queue(id)) {
            self.positions().for_each(|own| receipt.reject_as_lost(own));
            return;
        }
        let route = Route::of(self.target_ids().filter_map(|id| context.queue(id)));
        receipt.add_limited_queues(&route);
        if route.queues().count() < self.target_ids().len() {
            self.record_deleted_queues(replication, receipt);
        }
        let outcomes = route.outcome_count() * self.messages.len() as u32;
        receipt.pending.fetch_add(outcomes, Ordering::AcqRel);
        let completion = |own| Completion::Peer(receipt.clone(), own);
        if let Some(targets) = route.sole_group() {
            let (run, completions) = (
                (&self.meta, self.messages),
                self.positions().map(completion),
            );
            context
                .groups
                .publish_run(&context.write_backlog, targets, run, completions);
            return;
        }
        let route = Arc::new(route);
        for (own, message) in self.positions().zip(self.messages) {
            route.send(engine, &self.meta, message, inline, || completion(own));
        }
    }

    /// Tells the sender that some of the targets have been deleted.
    fn record_deleted_queues(&self, replication: &Replication, receipt: &RemoteBatchReceipt) {
        let (context, tombstones) = (replication.context(), &replication.engine.tombstones);
        for (own, message) in self.positions().zip(self.messages) {
            receipt.rejected.lock().push(own | QUEUE_DELETED);
            for id in self.target_ids().filter(|id| !context.has_queue(*id)) {
                context.observe(id, || QueueEvent::ArrivedLate(message.body));
            }
            if self.target_ids().any(|id| tombstones.contains(id)) {
                receipt.reject_as_lost(own);
            }
        }
    }
}

impl Proxy {
    /// Submits a batch from another node, and responds when all its messages have outcomes.
    pub(super) fn accept_remote_batch(
        &self,
        replication: &Replication,
        from: NodeId,
        received: &ReceivedBatch,
    ) {
        let (number, batch) = (received.number, &received.payload[..]);
        // A home that is cut off keeps the messages of a deleted queue (`engine::unleased`).
        let is_unleased = replication.has_epochs() && replication.lease.is_catching_up();
        // The count starts at one, which is released when all messages have been submitted.
        let receipt = Arc::new(RemoteBatchReceipt {
            replication: replication.weak_self.clone(),
            from,
            number,
            pending: AtomicU32::new(1),
            rejected: Mutex::new(Vec::from_iter(is_unleased.then_some(UNLEASED))),
            limited: Mutex::default(),
        });
        let mut place = 0;
        let clock_offset_ms = received.clock_offset_ms;
        if let Err(fault) =
            self.submit_remote_batch(replication, (batch, clock_offset_ms), &receipt, &mut place)
        {
            tracing::error!(node = from.0, %fault, "rejected an unreadable batch from another node");
            let rest = place..publishes_max(batch) as u32;
            rest.for_each(|position| receipt.reject_as_lost(position));
        }
        receipt.complete_part();
    }

    /// Submits the messages of a batch, up to the first that cannot be read. `place` is advanced
    /// past each one. Their times are moved onto this node's clock.
    fn submit_remote_batch(
        &self,
        replication: &Replication,
        (batch, clock_offset_ms): (&[u8], i64),
        receipt: &Arc<RemoteBatchReceipt>,
        place: &mut u32,
    ) -> Result<(), BatchError> {
        let mut commands = BatchCommands::of(batch)?;
        let (mut inline, mut run) = (TransientBatch::default(), Vec::new());
        let mut submitted = Ok(());
        while submitted.is_ok()
            && let Some(command) = commands.next()
        {
            match command {
                Ok(BatchCommand::Publish {
                    meta,
                    targets,
                    blob_at,
                    blob_len,
                }) => {
                    submitted = read_run(&mut commands, batch, (blob_at, blob_len), &mut run);
                    let run = MessageRun {
                        meta: meta.on_clock_ahead_by(clock_offset_ms),
                        targets,
                        messages: &run,
                        first_position: *place,
                    };
                    *place += run.messages.len() as u32;
                    run.submit(replication, receipt, &mut inline);
                }
                Ok(_) => {}
                Err(fault) => submitted = Err(fault),
            }
        }
        inline.flush(&replication.engine);
        submitted
    }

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
        // Without a lease, this node may be the one that is cut off.
        let has_stopped = replication.is_refusing(node) && replication.lease.is_up_to_date();
        let is_gone = replication.has_epochs()
            && (has_restarted || has_stopped || replication.epoch_of(node).has_ended);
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
            for queue in targets
                .iter()
                .filter_map(|id| replication.context().queue(QueueId(id)))
            {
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
