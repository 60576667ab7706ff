//! Queue operations for channels. Each runs locally or is forwarded through the cluster, depending
//! on which node leads the queue.

use std::sync::Arc;
use std::time::Duration;

use amqp::Table;
use broker_core::Refusal;
use broker_core::audit::Action;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::metadata::{MetadataChange, QueueDeletion, QueueId};
use broker_core::queue::{ChannelId, Consumer, ConsumerId, EntryId, RemovalReason};
use broker_core::refusal::StreamError;
use broker_core::settings::QueueKind;
use cluster::NodeId;
use tokio::time::timeout;

use super::node::Node;
use crate::base::consent::LossConsent;
use crate::base::limits::METADATA_MS_MAX;
use crate::client::channel_state::ChannelState;
use crate::engine::direct_reply::remote_requester_node;
use crate::queue::{Deferred, Queue, QueueRole};
use crate::replication::leader_client::settlements::LastSettlements;
use crate::replication::queue_calls::queue_ops::RemoteFetched;
use crate::replication::rpc::{CallError, deleted_refusal, no_leader_refusal};
use crate::stats::audit_scope::AuditScope;

/// How often a conditional deletion is checked again after it has become void.
const DELETION_ATTEMPTS_MAX: u32 = 8;

impl Node {
    /// Adds a consumer to a queue.
    pub(super) async fn attach(
        &self,
        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        consumer: Consumer,
        deferred: &mut Deferred,
    ) -> Result<(), CallError> {
        match &self.replication {
            Some(replication) => {
                replication
                    .leader_client
                    .attach(queue, channel, consumer, deferred)
                    .await
            }
            None => queue
                .add_consumer(self.context(), channel, consumer, deferred)
                .map_err(CallError::Queue),
        }
    }

    /// Stores a consumer's arguments for listings.
    pub(super) fn set_consumer_arguments(
        &self,
        queue: &Queue,
        consumer: ConsumerId,
        arguments: Table,
    ) {
        match &self.replication {
            Some(replication) => replication
                .leader_client
                .attachments()
                .set_consumer_arguments(queue, consumer, arguments),
            None => queue.set_consumer_arguments(consumer, arguments),
        }
    }

    /// Changes the prefetch of a consumer. Returns the queue's leader if the change was sent to
    /// another node.
    pub(super) fn set_prefetch(
        &self,
        queue: &Arc<Queue>,
        consumer: ConsumerId,
        prefetch: u16,
    ) -> Option<NodeId> {
        match &queue.role {
            QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
            QueueRole::Stream(stream) => {
                stream.reader(consumer)?.set_prefetch(prefetch);
                return None;
            }
        }
        let replication = self.replication.as_deref();
        let sent_to = replication
            .and_then(|replication| replication.leader_client.set_prefetch(consumer, prefetch));
        self.engine.with_queue(queue, |deferred| {
            queue.set_prefetch(self.context(), consumer, prefetch, deferred)
        });
        if let Some(converted) = self.engine.replacement_of(queue.id) {
            self.engine.with_queue(&converted, |deferred| {
                converted.set_prefetch(self.context(), consumer, prefetch, deferred)
            });
        }
        sent_to
    }

    /// Returns whether a local consumer is still subscribed to the queue.
    pub(super) fn has_consumer(&self, queue: &Queue, consumer: ConsumerId) -> bool {
        let converted = || self.engine.replacement_of(queue.id);
        queue.has_consumer(consumer)
            || converted().is_some_and(|converted| converted.has_consumer(consumer))
            || self.replication.as_ref().is_some_and(|replication| {
                replication.leader_client.attachments().contains(consumer)
            })
    }

    /// Waits for the deliveries that another node has already sent to a consumer that is about to
    /// be cancelled.
    pub(super) async fn await_deliveries(&self, queue: &Queue, consumer: ConsumerId) {
        if let Some(replication) = &self.replication {
            replication
                .leader_client
                .drain_deliveries(queue, consumer)
                .await;
        }
    }

    /// Waits until the queues' leaders have handled this node's earlier requests, so that clients of
    /// other nodes see their effects.
    pub(super) async fn await_leaders(&self, queues: &[Arc<Queue>]) {
        if let Some(replication) = &self.replication {
            Box::pin(replication.queue_calls.await_leaders(queues)).await;
        }
    }

    /// Returns whether a requester with this direct reply address exists on any node.
    pub(super) async fn has_requester(&self, name: &str) -> bool {
        match (&self.replication, remote_requester_node(&self.engine, name)) {
            (Some(replication), Some((_, node))) => {
                replication.queue_calls.has_requester(node, name).await
            }
            _ => self.engine.direct_replies.has_local_requester(name),
        }
    }

    /// Runs `basic.get` at the queue's leader. The outer `None` means that this node is the leader,
    /// and the inner one that the queue is empty.
    pub(super) async fn get_remote(
        &self,
        queue: &Queue,
        channel: &Arc<ChannelState>,
        no_ack: bool,
    ) -> Result<Option<Option<RemoteFetched>>, CallError> {
        match &self.replication {
            Some(replication) => {
                replication
                    .queue_calls
                    .get_remote(queue, channel, no_ack)
                    .await
            }
            None => Ok(None),
        }
    }

    /// Records that `basic.get` has taken a message with `no_ack`, in case the leader changes.
    pub(super) fn record_no_ack_delivery(&self, queue: &Queue, entry: EntryId) {
        if let Some(replication) = &self.replication {
            replication
                .leader_client
                .record_no_ack_deliveries(queue, &[entry], None);
        }
    }

    /// Waits, with a timeout, until the replicated logs contain all settlements of a channel.
    pub(super) async fn wait_for_settlements(&self, last: &LastSettlements) {
        if let Some(replication) = &self.replication {
            replication.leader_client.wait_for_settlements(last).await;
        }
    }

    /// Restarts the ack timeout of a delivery. Returns whether the channel still holds the
    /// delivery, as far as this node knows.
    pub(super) fn extend_timeout(
        &self,
        queue: &Arc<Queue>,
        channel: &ChannelState,
        entry: EntryId,
    ) -> bool {
        if let Some(replication) = &self.replication {
            replication
                .leader_client
                .restart_delivery_time(channel, queue.id, entry);
        }
        let channel = channel.id;
        match &self.replication {
            Some(replication) if self.context().is_remote(queue) => {
                replication
                    .queue_calls
                    .extend_timeout_remote(queue, channel, entry);
                true
            }
            _ => self.engine.with_queue(queue, |deferred| {
                queue.extend_timeout(self.context(), channel, entry, deferred)
            }),
        }
    }

    /// Stores an application's reason for a delivery. Returns whether the reason reaches the queue.
    pub(super) fn set_application_reason(
        &self,
        queue: &Queue,
        channel: ChannelId,
        entry: EntryId,
        reason: &str,
    ) -> bool {
        match &self.replication {
            Some(replication) if self.context().is_remote(queue) => replication
                .queue_calls
                .set_reason_remote(queue, channel, entry, reason),
            _ => queue.set_application_reason(channel, entry, reason),
        }
    }

    /// Restarts the expiry timer of a queue that a client has declared. Returns the numbers of its
    /// ready messages and consumers.
    pub(super) async fn touch_declared(&self, queue: &Queue) -> Result<(u64, u64), Refusal> {
        let touched = self.touch_once(queue).await;
        if touched.is_err()
            && let Some(converted) = self.await_replacement(queue).await
        {
            return Box::pin(self.touch_once(&converted)).await;
        }
        touched
    }

    async fn touch_once(&self, queue: &Queue) -> Result<(u64, u64), Refusal> {
        let counts = match &self.replication {
            Some(replication) => replication.queue_calls.redeclare_at_leader(queue).await?,
            None => queue.touch().then(|| queue.declare_ok_counts()),
        };
        counts.ok_or_else(|| deleted_refusal(queue))
    }

    /// Removes the ready messages of a queue. Returns how many.
    pub(super) async fn purge_once(&self, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        if queue.is_stream() {
            return Err(Refusal::stream(
                StreamError::Purge,
                &queue.name,
                &queue.vhost,
            ));
        }
        let purged = match &self.replication {
            Some(replication) => replication.queue_calls.purge(queue).await?,
            None => self
                .engine
                .purge_local(queue)
                .await
                .ok_or(Refusal::Shutdown)?,
        };
        queue.add_request_to_history(self.context(), RemovalReason::Purged, purged);
        let action = Action::named("queue.purged", Some(&queue.vhost), &queue.name);
        let action = action.number("messages", purged);
        self.context()
            .stats
            .record_action(AuditScope::current_actor(), action);
        Ok(purged)
    }

    /// Deletes a queue. The conditions are checked against the queue's current counts, which
    /// replace those in `deletion`. Once the conditions are found to hold, the queue accepts no new
    /// consumer. Returns the number of ready messages, or `QueueNotFound` if something else has
    /// deleted the queue first.
    pub(crate) async fn delete_queue(
        &self,
        queue: &Queue,
        mut deletion: QueueDeletion,
        consent: LossConsent,
    ) -> Result<u64, Refusal> {
        for _ in 0..DELETION_ATTEMPTS_MAX {
            let converted = self.await_replacement(queue).await;
            let queue = converted.as_deref().unwrap_or(queue);
            deletion.id = Some(queue.id);
            let deleted = if queue.is_stream() {
                // rabbitmq: a stream reports no messages
                self.try_delete_stream(queue, deletion.clone())
                    .await?
                    .then_some(0)
            } else {
                self.try_delete_queue(queue, deletion.clone(), consent)
                    .await?
            };
            if let Some(ready) = deleted {
                return Ok(ready);
            }
            let is_gone = {
                let metadata = self.engine.metadata.read();
                metadata.queue_by_id(queue.id).is_none()
                    && metadata.converted_id(queue.id).is_none()
            };
            if is_gone {
                return Err(deleted_refusal(queue));
            }
        }
        Err(no_leader_refusal(queue))
    }

    /// Checks the conditions and proposes the deletion, unless a message arrives in between. Returns
    /// whether it has deleted the stream.
    async fn try_delete_stream(
        &self,
        queue: &Queue,
        deletion: QueueDeletion,
    ) -> Result<bool, Refusal> {
        self.check_stream_deletion(queue, &deletion).await?;
        let needs_seal = deletion.if_empty;
        let delete = async |round| {
            let change = MetadataChange::DeleteQueue(QueueDeletion { round, ..deletion });
            self.apply(&change)
                .await
                .map(|outcome| !outcome.events.is_empty())
        };
        if needs_seal {
            Box::pin(self.with_seal(&[queue.id], async |round| delete(Some(round)).await))
                .await
                .map(|has_deleted| has_deleted == Some(true))
        } else {
            delete(None).await
        }
    }

    /// Waits until a queue's dead letters are published. Fails on a node that is still cut off after
    /// the time limit of a metadata change, because they may wait for a lease indefinitely.
    async fn wait_for_dead_letters_of(&self, queue: &Queue) -> Result<(), Refusal> {
        let limit = Duration::from_millis(METADATA_MS_MAX);
        let mut published = std::pin::pin!(queue.wait_for_dead_letters(self.context()));
        while timeout(limit, &mut published).await.is_err() {
            if self.is_cut_off() {
                let Queue { name, vhost, .. } = queue;
                let what = format!(
                    "queue '{name}' in vhost '{vhost}' was not deleted, because it has pending dead \
                     letters; try again when this node has caught up with the cluster"
                );
                return Err(Refusal::NoMajority { what: what.into() });
            }
        }
        Ok(())
    }

    /// Checks the conditions and proposes the deletion, which is void if its round ends first. Returns
    /// the number of ready messages if it has deleted the queue.
    async fn try_delete_queue(
        &self,
        queue: &Queue,
        mut deletion: QueueDeletion,
        consent: LossConsent,
    ) -> Result<Option<u64>, Refusal> {
        let (unused, empty) = (deletion.if_unused, deletion.if_empty);
        // The metadata refuses conditions for a quorum queue, so that queue must not prepare for them.
        if (unused || empty) && queue.kind == QueueKind::Quorum {
            let refused = self.apply(&MetadataChange::DeleteQueue(deletion)).await;
            return refused.map(|_| None);
        }
        if (unused || empty) && deletion.id.is_some() {
            deletion.round = Some(self.engine.metadata.read().deletion_round());
        }
        let counts = self
            .prepare_deletion(queue, (unused, empty), consent)
            .await?;
        let Some((ready, consumers)) = counts else {
            // The queue is already deleted, and its name may now belong to another queue.
            return Ok(None);
        };
        (deletion.ready, deletion.consumers) = (ready, consumers);
        let deleted = self.apply(&MetadataChange::DeleteQueue(deletion)).await;
        if deleted.is_err() && (unused || empty) {
            self.cancel_deletion(queue);
        }
        deleted.map(|outcome| (!outcome.events.is_empty()).then_some(ready))
    }

    /// Makes the dead letters of a queue safe before a change removes it, as a prune does.
    pub(super) async fn prepare_removal(&self, id: QueueId) -> Result<(), Refusal> {
        let Some(queue) = self.context().queue(id).filter(|queue| !queue.is_stream()) else {
            return Ok(());
        };
        let settings = self.engine.settings_of(&queue);
        if settings.dead_letter_exchange.is_some()
            || settings.delivery_limit.is_some()
            || queue.counts().dead_lettering > 0
        {
            self.prepare_deletion(&queue, (false, false), LossConsent::Withheld)
                .await?;
        }
        Ok(())
    }

    /// Returns a queue's ready messages and consumers, or `None` if it is gone. If there are
    /// conditions and they hold, the queue accepts nothing that would break them. Unless a condition
    /// fails, its leader has moved its pending dead letters.
    async fn prepare_deletion(
        &self,
        queue: &Queue,
        (unused, empty): (bool, bool),
        consent: LossConsent,
    ) -> Result<Option<(u64, u64)>, Refusal> {
        if queue.has_unpublished_dead_letters(self.context()) {
            Box::pin(self.wait_for_dead_letters_of(queue)).await?;
        }
        let counts = match &self.replication {
            Some(replication) => {
                replication
                    .queue_calls
                    .prepare_deletion(queue, (unused, empty), consent)
                    .await?
            }
            None if unused || empty => Some(queue.begin_deletion_if(unused, empty)),
            None => Some(queue.declare_ok_counts()),
        };
        let goes_ahead = counts.is_some_and(|(ready, consumers)| {
            (!unused || consumers == 0) && (!empty || ready == 0)
        });
        if goes_ahead
            && !Box::pin(self.engine.move_dead_letters_before_deletion(queue.id)).await
            && consent == LossConsent::Withheld
        {
            if unused || empty {
                self.cancel_deletion(queue);
            }
            let Queue { name, vhost, .. } = queue;
            let what = format!(
                "queue '{name}' in vhost '{vhost}' was not deleted: {DEFAULT_DEAD_LETTER_QUEUE} has \
                 not stored its pending dead letters; check the nodes and their disks, and try again. \
                 To give them up, run `sluicectl delete queue --accept-loss`"
            );
            return Err(Refusal::NoMajority { what: what.into() });
        }
        Ok(counts)
    }

    /// Reopens a queue whose conditional deletion has not taken place.
    fn cancel_deletion(&self, queue: &Queue) {
        match &self.replication {
            Some(replication) => replication.queue_calls.cancel_deletion(queue),
            None => queue.cancel_deletion(),
        }
    }
}
