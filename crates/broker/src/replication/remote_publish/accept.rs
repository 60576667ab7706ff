//! Accepts the batches that other nodes publish to this node's classic queues, and answers each once all
//! its messages have outcomes. `send` is the sending side.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use broker_core::channel::PublishOutcome;
use broker_core::metadata::QueueId;
use cluster::NodeId;
use parking_lot::Mutex;

use super::BatchReceiver;
use super::held_batches::ReceivedBatch;
use crate::engine::route::Route;
use crate::engine::transient::TransientBatch;
use crate::format::batch::{
    BatchCommand, BatchCommands, BatchError, Blob, EntryMeta, IdList, NewMessage, publishes_max,
};
use crate::format::outcome::{LOST, QUEUE_DELETED, UNLEASED, moved_entries};
use crate::log::completion::{Completion, PeerReceipt};
use crate::log::{PublishCommand, is_logged};
use crate::queue::Queue;
use crate::queue::observer::QueueEvent;
use crate::replication::local_node::LocalNode;
use crate::replication::protocol::Wire;

/// Messages from another node are staged together up to this size, so that entries keep their usual size.
const RUN_BYTES_MAX: usize = 16 << 10;

/// Collects the outcomes of a batch from another node, and responds after the last one.
struct RemoteBatchReceipt {
    batch_receiver: Weak<BatchReceiver>,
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

    fn record_move(&self, position: u32, source: QueueId) -> bool {
        self.rejected.lock().extend(moved_entries(position, source));
        true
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
        let Some(this) = self.batch_receiver.upgrade() else {
            return;
        };
        for queue in self.limited.lock().drain(..) {
            this.gossip
                .depths
                .send_if_changed(&*this.local, self.from, &queue);
        }
        let (number, refused) = (self.number, self.rejected.lock().clone());
        this.local.send_to(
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
        local: &LocalNode,
        receipt: &Arc<RemoteBatchReceipt>,
        inline: &mut TransientBatch,
    ) {
        let (engine, context) = (&local.engine, local.context());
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
            self.positions()
                .for_each(|position| receipt.reject_as_lost(position));
            return;
        }
        let mut moved_count = 0;
        let route = Route::of(self.target_ids().filter_map(|id| {
            let queue = engine.target_of_peer(id)?;
            if queue.id == id {
                return Some(queue);
            }
            moved_count += 1;
            for position in self.positions() {
                receipt.record_move(position, id);
            }
            None
        }));
        receipt.add_limited_queues(&route);
        if route.queues().count() + moved_count < self.target_ids().len() {
            self.record_deleted_queues(local, receipt);
        }
        let outcomes = route.outcome_count() * self.messages.len() as u32;
        receipt.pending.fetch_add(outcomes, Ordering::AcqRel);
        let completion = |position| Completion::Peer(receipt.clone(), position);
        if let Some((group, queues)) = route.sole_group() {
            let command = PublishCommand {
                queues,
                meta: &self.meta,
                messages: self.messages,
                logged: is_logged(group, &self.meta),
            };
            let completions = self.positions().map(completion);
            engine.stage(group, &command, completions);
            return;
        }
        let route = Arc::new(route);
        for (position, message) in self.positions().zip(self.messages) {
            route.send(engine, &self.meta, message, inline, || completion(position));
        }
    }

    /// Tells the sender that some of the targets have been deleted.
    fn record_deleted_queues(&self, local: &LocalNode, receipt: &RemoteBatchReceipt) {
        let (context, tombstones) = (local.context(), &local.engine.tombstones);
        for (position, message) in self.positions().zip(self.messages) {
            receipt.rejected.lock().push(position | QUEUE_DELETED);
            for id in self.target_ids().filter(|id| !context.has_queue(*id)) {
                context.observe(id, || QueueEvent::ArrivedLate(message.body));
            }
            if self.target_ids().any(|id| tombstones.contains(id)) {
                receipt.reject_as_lost(position);
            }
        }
    }
}

impl BatchReceiver {
    /// Submits a batch from another node, and responds when all its messages have outcomes.
    pub(super) fn accept_remote_batch(&self, from: NodeId, received: &ReceivedBatch) {
        let (number, batch) = (received.number, &received.payload[..]);
        // A home that is cut off keeps the messages of a deleted queue (`engine::deleted_queue`).
        let is_unleased = self.lease.is_catching_up();
        // The count starts at one, which is released when all messages have been submitted.
        let receipt = Arc::new(RemoteBatchReceipt {
            batch_receiver: self.weak_self.clone(),
            from,
            number,
            pending: AtomicU32::new(1),
            rejected: Mutex::new(Vec::from_iter(is_unleased.then_some(UNLEASED))),
            limited: Mutex::default(),
        });
        let mut place = 0;
        let clock_offset_ms = received.clock_offset_ms;
        if let Err(fault) = self.submit_remote_batch((batch, clock_offset_ms), &receipt, &mut place)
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
                    run.submit(&self.local, receipt, &mut inline);
                }
                Ok(_) => {}
                Err(fault) => submitted = Err(fault),
            }
        }
        inline.flush(&self.local.engine);
        submitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::{BATCH_VERSION, put_publish};

    /// Returns the bodies of each run, and whether all could be read.
    fn runs_of(batch: &[u8]) -> (Vec<Vec<&[u8]>>, bool) {
        let (mut commands, mut runs) = (BatchCommands::of(batch).unwrap(), Vec::new());
        while let Some(Ok(BatchCommand::Publish {
            blob_at, blob_len, ..
        })) = commands.next()
        {
            let mut run = Vec::new();
            let read = read_run(&mut commands, batch, (blob_at, blob_len), &mut run);
            runs.push(Vec::from_iter(run.iter().map(|message| message.body)));
            if read.is_err() {
                return (runs, false);
            }
        }
        (runs, true)
    }

    fn batch_of(messages: &[(u64, &[u8])]) -> Vec<u8> {
        let mut batch = vec![BATCH_VERSION];
        for &(queue, body) in messages {
            let message = NewMessage {
                body,
                ..NewMessage::EMPTY
            };
            put_publish(
                &mut batch,
                &EntryMeta::default(),
                [queue].into_iter(),
                &message,
            );
        }
        batch
    }

    #[test]
    fn a_run_ends_at_its_size_limit_or_another_target_and_skips_no_message() {
        let large = &[7; RUN_BYTES_MAX][..];
        let batch = batch_of(&[(1, b"a"), (1, large), (1, b"b"), (1, b"c"), (2, b"d")]);
        let expected: Vec<Vec<&[u8]>> = vec![vec![b"a", large], vec![b"b", b"c"], vec![b"d"]];
        assert_eq!(runs_of(&batch), (expected, true));
    }

    #[test]
    fn a_run_keeps_the_messages_before_an_unreadable_one() {
        let mut batch = batch_of(&[(1, b"a"), (1, b"b")]);
        let exchange_length_at = batch.len() - NewMessage::EMPTY.blob_len();
        batch[exchange_length_at] = u8::MAX;
        assert_eq!(runs_of(&batch), (vec![vec![&b"a"[..]]], false));
    }
}
