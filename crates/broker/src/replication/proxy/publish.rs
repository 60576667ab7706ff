//! Publishes to classic queues on another node.
//!
//! Such queues have no replica group that could forward a batch. [`RemoteGroup`] takes its place:
//! it sends each batch to the queues' home node, which responds with the positions of the rejected
//! messages. If the link breaks, all pending batches are rejected.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use broker_core::channel::PublishOutcome;
use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{
    AppliedObserver, Batch, CallIds, GroupStatus, MemberChange, MemberError, NodeId, ProposeError,
    ReplicaGroup, Role,
};
use parking_lot::{Mutex, RwLock};

use crate::engine::complete;
use crate::engine::route::Route;
use crate::engine::transient::TransientBatch;
use crate::format::batch::{
    BatchCommand, BatchCommands, BatchError, Blob, message_bytes, publishes_max,
};
use crate::format::outcome::{LOST, QUEUE_DELETED};
use crate::log::completion::{Completion, PeerReceipt};
use crate::log::remote_group_id;
use crate::queue::Queue;
use crate::queue::observer::QueueEvent;
use crate::replication::Replication;
use crate::replication::gossip::queue_depth::on_remote_batch_completed;
use crate::replication::protocol::Wire;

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
    waiting: Mutex<HashMap<u64, RemoteBatch>>,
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
        let published = &this.remote_batches;
        let number = published.numbers.next_id();
        let Batch {
            payload,
            contexts,
            logged,
        } = batch;
        let mut waiting = published.waiting.lock();
        // Send under the lock, so that the response cannot be handled before the batch is
        // registered.
        let message = Wire::Publish {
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

impl Replication {
    /// Handles a batch that another node publishes to classic queues on this node.
    pub(in crate::replication) fn on_remote_publish(
        &self,
        from: NodeId,
        number: u64,
        batch: &[u8],
    ) {
        // The count starts at one, which is released when all messages have been submitted.
        let receipt = Arc::new(RemoteBatchReceipt {
            replication: self.weak_self.clone(),
            from,
            number,
            pending: AtomicU32::new(1),
            rejected: Mutex::default(),
            limited: Mutex::default(),
        });
        let mut place = 0;
        if let Err(fault) = self.submit_remote_batch(batch, &receipt, &mut place) {
            tracing::error!(node = from.0, %fault, "rejected an unreadable batch from another node");
            let rest = place..publishes_max(batch) as u32;
            rest.for_each(|position| receipt.reject_as_lost(position));
        }
        receipt.complete_part();
    }

    /// Submits the messages of a batch, up to the first that cannot be read. `place` is advanced
    /// past each one.
    fn submit_remote_batch(
        &self,
        batch: &[u8],
        receipt: &Arc<RemoteBatchReceipt>,
        place: &mut u32,
    ) -> Result<(), BatchError> {
        let mut inline = TransientBatch::default();
        let submitted = BatchCommands::of(batch)?.try_for_each(|command| {
            let BatchCommand::Publish {
                meta,
                targets,
                blob_at,
                blob_len,
            } = command?
            else {
                return Ok(());
            };
            let bytes = batch.get(blob_at as usize..(blob_at + blob_len) as usize);
            let blob = bytes.and_then(Blob::parse);
            let blob = blob.ok_or(BatchError::InvalidMessage(blob_at))?;
            let own = std::mem::replace(place, *place + 1);
            let mut ids = targets.iter().map(QueueId);
            // Reject a message for a queue that may not be declared here yet. It would otherwise be
            // confirmed, like a message for a deleted queue.
            if self.context().is_starting() || ids.any(|queue| !self.engine.is_known_queue(queue)) {
                receipt.reject_as_lost(own);
                return Ok(());
            }
            let queues = targets
                .iter()
                .filter_map(|queue| self.context().queue(QueueId(queue)));
            let route = Arc::new(Route::of(queues));
            receipt.add_limited_queues(&route);
            if route.queues().count() < targets.iter().len() {
                receipt.rejected.lock().push(own | QUEUE_DELETED);
                for id in targets
                    .iter()
                    .map(QueueId)
                    .filter(|id| !self.context().has_queue(*id))
                {
                    self.context()
                        .observe(id, || QueueEvent::ArrivedLate(blob.body));
                }
                let mut ids = targets.iter().map(QueueId);
                if ids.any(|queue| self.engine.tombstones.contains(queue)) {
                    receipt.reject_as_lost(own);
                }
            }
            receipt
                .pending
                .fetch_add(route.outcome_count(), Ordering::AcqRel);
            route.send(
                &self.engine,
                &meta,
                &blob.as_new_message(),
                &mut inline,
                || Completion::Peer(receipt.clone(), own),
            );
            Ok(())
        });
        inline.flush(&self.engine);
        submitted
    }

    /// Handles another node's response to a forwarded batch.
    pub(in crate::replication) fn on_publish_result(&self, number: u64, refused: &[u32]) {
        let sent = self.remote_batches.waiting.lock().remove(&number);
        let Some(sent) = sent else { return };
        let group = Some(remote_group_id(sent.group.to));
        self.engine
            .drain_backlog(group, message_bytes(&sent.payload));
        on_remote_batch_completed(&self.engine, &sent.payload);
        self.report_remote_outcomes(&sent.completions, refused);
        sent.group.on_batch_completed();
    }

    /// Rejects all pending batches that were sent to `node`, because no response will arrive.
    pub(in crate::replication) fn reject_remote_batches(&self, node: NodeId) {
        let lost: Vec<RemoteBatch> = {
            let mut waiting = self.remote_batches.waiting.lock();
            let numbers: Vec<u64> = waiting
                .iter()
                .filter(|(_, sent)| sent.group.to == node)
                .map(|(number, _)| *number)
                .collect();
            numbers
                .iter()
                .filter_map(|number| waiting.remove(number))
                .collect()
        };
        for sent in lost {
            let group = Some(remote_group_id(sent.group.to));
            self.engine
                .drain_backlog(group, message_bytes(&sent.payload));
            on_remote_batch_completed(&self.engine, &sent.payload);
            complete::report_lost(&self.engine, &sent.completions);
            sent.group.on_batch_completed();
        }
    }
}
