//! Queue operations for channels. Each runs locally or is forwarded through the cluster, depending
//! on which node leads the queue.

use std::sync::Arc;

use amqp::Table;
use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, QueueDeletion};
use broker_core::queue::{Consumer, ConsumerId, EntryId, HolderId, Settlement};

use super::node::Node;
use crate::base::offload;
use crate::client::channel_state::Holder;
use crate::queue::{After, Queue};
use crate::replication::failover::settle_replay::LastSettles;
use crate::replication::proxy::queue_ops::RemoteGot;
use crate::replication::rpc::CallError;

impl Node {
    /// Adds a consumer to a queue.
    pub(super) async fn attach(
        &self,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        consumer: Consumer,
        after: &mut After,
    ) -> Result<(), CallError> {
        match &self.replication {
            Some(replication) => replication.attach(queue, holder, consumer, after).await,
            None => queue
                .add_consumer(self, holder, consumer, after)
                .map_err(CallError::Fault),
        }
    }

    /// Stores a consumer's arguments for listings.
    pub(super) fn note_arguments(&self, queue: &Queue, consumer: ConsumerId, arguments: Table) {
        match &self.replication {
            Some(replication) => replication.note_arguments(queue, consumer, arguments),
            None => queue.note_arguments(consumer, arguments),
        }
    }

    /// Returns whether a local consumer is still subscribed to the queue.
    pub(super) fn has_consumer(&self, queue: &Queue, consumer: ConsumerId) -> bool {
        queue.has_consumer(consumer)
            || self
                .replication
                .as_ref()
                .is_some_and(|replication| replication.has_attachment(consumer))
    }

    /// Waits for the deliveries that another node has already sent to a consumer that is about to
    /// be cancelled.
    pub(super) async fn await_deliveries(&self, queue: &Queue, consumer: ConsumerId) {
        if let Some(replication) = &self.replication {
            replication.await_deliveries(queue, consumer).await;
        }
    }

    /// Runs `basic.get` at the queue's leader. The outer `None` means that this node is the leader,
    /// and the inner one that the queue is empty.
    pub(super) async fn get_away(
        &self,
        queue: &Queue,
        holder: &Arc<Holder>,
        no_ack: bool,
    ) -> Result<Option<Option<RemoteGot>>, CallError> {
        match &self.replication {
            Some(replication) => replication.get_away(queue, holder, no_ack).await,
            None => Ok(None),
        }
    }

    /// Records that `basic.get` has taken a message with `no_ack`, in case the leader changes.
    pub(super) fn taken_for_good(&self, queue: &Queue, entry: EntryId) {
        if let Some(replication) = &self.replication {
            replication.taken_for_good(queue, &[entry], None);
        }
    }

    /// Settles deliveries of a channel. A cluster member remembers the settlements until they are
    /// in the log, and records the latest in `last`.
    pub(super) fn settle_deliveries(
        &self,
        queue: &Arc<Queue>,
        holder: HolderId,
        entries: &[EntryId],
        how: Settlement,
        last: &mut LastSettles,
    ) {
        let replication = self.replication.as_deref();
        let sending =
            replication.and_then(|replication| replication.keep_settled(queue, entries, how));
        if let Some(sending) = &sending {
            last.note(sending);
        }
        offload::in_place(entries.len() as u64, || {
            let mut after = After::default();
            let is_sent = self.settle(queue, holder, entries, how, &mut after);
            if let Some(replication) = replication {
                replication.settled_is_sent(sending.filter(|_| is_sent));
            }
            self.carry_out(queue, after);
        });
    }

    /// Waits, with a timeout, until the replicated logs contain all settlements of a channel.
    pub(super) async fn log_settled(&self, last: &LastSettles) {
        if let Some(replication) = &self.replication {
            replication.log_settled(last).await;
        }
    }

    /// Restarts the ack timeout of a delivery. Returns whether the channel still holds the
    /// delivery, as far as this node knows.
    pub(super) fn extend(&self, queue: &Arc<Queue>, holder: HolderId, entry: EntryId) -> bool {
        match &self.replication {
            Some(replication) if self.is_away(queue) => {
                replication.extend_away(queue, holder, entry);
                true
            }
            _ => self.with_queue(queue, |after| queue.extend(self, holder, entry, after)),
        }
    }

    /// Stores an application's reason for a delivery. Returns whether the reason reaches the queue.
    pub(super) fn note_reason(
        &self,
        queue: &Queue,
        holder: HolderId,
        entry: EntryId,
        reason: &str,
    ) -> bool {
        match &self.replication {
            Some(replication) if self.is_away(queue) => {
                replication.note_reason_away(queue, holder, entry, reason)
            }
            _ => queue.note_reason(holder, entry, reason),
        }
    }

    /// Restarts the expiry timer of a queue that a client has declared. Returns the numbers of its
    /// ready messages and consumers.
    pub(super) async fn use_declared(&self, queue: &Queue) -> Result<(u64, u64), Refusal> {
        let counts = match &self.replication {
            Some(replication) => replication.note_declared(queue).await?,
            None => queue.touch().then(|| queue.declared_counts()),
        };
        counts.ok_or_else(|| Refusal::QueueNotFound {
            queue: queue.name.clone(),
            vhost: queue.vhost.clone(),
        })
    }

    /// Removes the ready messages of a queue. Returns how many.
    pub(crate) async fn purge(&self, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        match &self.replication {
            Some(replication) => replication.purge(queue).await,
            None => Ok(self.purge_here(queue)),
        }
    }

    /// Deletes a queue. The conditions are checked against the queue's current counts, which
    /// replace those in `deletion`. Once the conditions are found to hold, the queue accepts no new
    /// consumer. Returns the number of ready messages.
    pub(crate) async fn delete_queue(
        &self,
        queue: &Queue,
        mut deletion: QueueDeletion,
    ) -> Result<u64, Refusal> {
        let (unused, empty) = (deletion.if_unused, deletion.if_empty);
        let counts = match &self.replication {
            Some(replication) => replication.prepare_deletion(queue, unused, empty).await?,
            None if unused || empty => Some(queue.end_if(unused, empty)),
            None => Some(queue.declared_counts()),
        };
        let Some((ready, consumers)) = counts else {
            // The queue is already deleted, and its name may now belong to another queue.
            return Ok(0);
        };
        (deletion.ready, deletion.consumers) = (ready, consumers);
        let deleted = self.apply(&MetadataChange::DeleteQueue(deletion)).await;
        if deleted.is_err() && (unused || empty) {
            queue.stay();
            if let Some(replication) = &self.replication {
                replication.cancel_deletion(queue);
            }
        }
        deleted.map(|_| ready)
    }
}
