//! `basic.get`, for local and remote queues.

use std::time::Duration;

use broker_core::permission::Operation;
use broker_core::refusal::StreamError;
use broker_core::settings::QueueKind;
use broker_core::{QueueName, Refusal};

use super::Channel;
use super::consume::{call_refusal, queue_refusal};
use crate::client::trace::TraceCopy;
use crate::engine::firehose;
use crate::engine::hooks::ClusterHooks;
use crate::format::batch::Blob;
use crate::format::message_ref::LoadedBlob;
use crate::format::message_view::MessageView;
use crate::queue::deliver::delivery_properties;
use crate::queue::get::Fetched;
use crate::queue::{Deferred, Queue};
use crate::replication::queue_calls::queue_ops::RemoteFetched;
use crate::resources::in_flight::Charge;
use crate::stats::traffic::QueueTraffic;

/// How many further commits `basic.get` waits for while the head of its queue keeps changing.
const COMMIT_WAITS_MAX: u32 = 16;
/// How often, and how many times, `basic.get` checks whether the next message has been repaired.
const REPAIR_POLL: Duration = Duration::from_millis(20);
const REPAIR_POLLS_MAX: u32 = 750;

/// A message returned by `basic.get`.
#[derive(Debug)]
pub struct GetResponse {
    /// The delivery tag on its channel.
    pub delivery_tag: u64,
    /// Whether the message has been delivered before.
    pub redelivered: bool,
    /// The number of ready messages left in the queue.
    pub message_count: u32,
    loaded: LoadedBlob,
    properties: Option<Vec<u8>>,
}

impl GetResponse {
    /// Calls `f` with the message. Returns `None` if the stored message is damaged.
    pub fn with_view<R>(&self, f: impl FnOnce(MessageView<'_>) -> R) -> Option<R> {
        let blob: Blob<'_> = self.loaded.blob()?;
        let mut view = blob.view(self.loaded.owner());
        if let Some(properties) = &self.properties {
            view.properties = properties;
        }
        Some(f(view))
    }
}

impl Channel {
    /// Waits until the connection may be sent the queue's next message. Without a replica, it assumes
    /// the queue's average size.
    async fn wait_for_memory(&self, queue: &Queue) -> Option<Charge> {
        let next = queue.with_state(|state| state.machine.next_ready_bytes())?;
        let bytes = next.map(u64::from).or_else(|| {
            let counts = self.node.replication.as_ref()?.counts_at_leader(queue)?;
            counts.bytes().checked_div(counts.messages())
        })?;
        self.state.connection.wait_for_memory(bytes).await.ok()?
    }

    /// Handles `basic.get`. Returns `None` if the queue is empty or paused.
    ///
    /// # Errors
    /// Access is refused, or the queue is missing, locked or does not support `basic.get`.
    pub async fn get(
        &mut self,
        queue: QueueName,
        no_ack: bool,
    ) -> Result<Option<GetResponse>, Refusal> {
        self.flush_and_wait().await;
        let queue = self.resolve_queue_name(queue)?;
        self.access
            .authorize(
                &self.node,
                &Operation::QueueRead {
                    queue: queue.as_str(),
                },
            )
            .await?;
        if self.is_active_reply_name(&queue) {
            let vhost = self.vhost();
            return Err(Refusal::VolatileQueueGet { queue, vhost });
        }
        let record = self.accessible_queue(&queue)?;
        let queue = self.live_queue(&record)?;
        self.wait_for_gated(&queue).await;
        let queue = self.node.await_deliveries_of(queue).await;
        if queue.is_stream() {
            return Err(Refusal::stream(StreamError::Get, &queue.name, &queue.vhost));
        }
        // The HTTP API has a budget of its own.
        let context = self.node.context();
        let _memory = if (context.flow.memory.budget.is_scarce() || context.is_remote(&queue))
            && !self.state.connection.is_internal()
        {
            Box::pin(self.wait_for_memory(&queue)).await
        } else {
            None
        };
        let cannot_serve = |channel: &Self| {
            channel.node.context().is_remote(&queue)
                || channel.node.context().is_fenced(queue.driver)
        };
        // `await_log` prepares nothing in that state, so it is repeated below if the state ends.
        let is_unprepared = cannot_serve(self);
        // Skip this for an empty quorum queue, or polling clients would keep the log busy.
        if queue.kind == QueueKind::Classic || queue.counts().ready > 0 {
            self.await_log(&queue, 1).await?;
        }
        // Released on return. By then the message is counted as unacked, or there is none.
        let _place = self.node.engine.reserve_quota(&self.state, no_ack)?;
        self.state.connection.flow.set_consumes();
        self.depend_on(&queue);
        if is_unprepared || cannot_serve(self) {
            let got = self.node.get_remote(&queue, &self.state, no_ack).await;
            if let Some(got) = got.map_err(|error| call_refusal(error, &queue))? {
                self.watch_get(&record, got.is_none());
                return Ok(got.map(|got| self.record_remote_get(&queue, got, no_ack)));
            }
            // This node has just become the leader, or is no longer fenced.
            if queue.counts().ready > 0 {
                self.await_log(&queue, 1).await?;
            }
        }
        queue.touch();
        let (mut waits, mut polls) = (0, 0);
        let got = loop {
            let mut deferred = Deferred::default();
            let got = queue.get(self.node.context(), &self.state, no_ack, &mut deferred);
            let must_repeat = deferred.must_repeat_get;
            let awaits_repair = deferred.awaits_repair && matches!(got, Ok(None));
            let fetch = deferred.awaited_fetch.take();
            self.node.engine.run_deferred(&queue, deferred);
            if let Some(end) = fetch {
                Box::pin(end.wait()).await;
                continue;
            }
            if awaits_repair && polls < REPAIR_POLLS_MAX {
                polls += 1;
                Box::pin(tokio::time::sleep(REPAIR_POLL)).await;
                continue;
            }
            if !must_repeat || waits == COMMIT_WAITS_MAX {
                break got;
            }
            waits += 1;
            self.await_log(&queue, 1).await?;
        };
        let got = got.map_err(|queue_error| queue_refusal(queue_error, &queue))?;
        self.watch_get(&record, got.is_none());
        let Some(Fetched { got, loaded }) = got else {
            let empty = QueueTraffic {
                get_empty: 1,
                ..QueueTraffic::default()
            };
            self.state.deliveries.lock().stats.add(queue.id, empty);
            return Ok(None);
        };
        let delivery = got.delivery;
        let properties = loaded
            .blob()
            .and_then(|blob| delivery_properties(queue.kind, &delivery, &blob));
        let mut deliveries = self.state.deliveries.lock();
        deliveries.record_get(queue.id, no_ack, delivery.redelivered);
        let delivery_tag = if no_ack {
            deliveries.unacked.next_tag().0
        } else {
            deliveries.record_queue(queue.id, |id| self.node.context().has_queue(id));
            deliveries.unacked.push(queue.id, delivery.entry, None).0
        };
        drop(deliveries);
        if no_ack {
            self.node.record_no_ack_delivery(&queue, delivery.entry);
        }
        let got = GetResponse {
            delivery_tag,
            redelivered: delivery.redelivered,
            message_count: u32::try_from(got.ready_left).unwrap_or(u32::MAX),
            loaded,
            properties,
        };
        self.trace_get(&queue, &got);
        Ok(Some(got))
    }

    /// Charges the outbox after the result of [`Channel::get`] has been added to it. `waiting_bytes`
    /// are then waiting to be written.
    #[inline]
    pub fn after_get(&self, waiting_bytes: usize) {
        self.state.connection.after_push(waiting_bytes);
    }

    /// Records the delivery of a message that was fetched from a remote queue.
    fn record_remote_get(
        &mut self,
        queue: &Queue,
        got: RemoteFetched,
        no_ack: bool,
    ) -> GetResponse {
        let RemoteFetched {
            entry,
            redelivered,
            ready_left,
            message,
        } = got;
        let mut deliveries = self.state.deliveries.lock();
        deliveries.record_get(queue.id, no_ack, redelivered);
        deliveries.record_queue(queue.id, |id| self.node.context().has_queue(id));
        let delivery_tag = if no_ack {
            deliveries.unacked.next_tag().0
        } else {
            deliveries.unacked.push(queue.id, entry, None).0
        };
        drop(deliveries);
        let got = GetResponse {
            delivery_tag,
            redelivered,
            message_count: u32::try_from(ready_left).unwrap_or(u32::MAX),
            loaded: message,
            properties: None,
        };
        self.trace_get(queue, &got);
        got
    }

    /// Publishes a firehose copy of a fetched message, if its vhost is traced.
    fn trace_get(&self, queue: &Queue, got: &GetResponse) {
        let (node, channel) = (&self.node, &self.state);
        if !node.context().firehose.is_tracing(&queue.vhost) {
            return;
        }
        let name = queue.name.as_str();
        let trace_copy = |view: MessageView<'_>| {
            TraceCopy::delivered(
                &node.context().firehose,
                channel,
                &view,
                name,
                got.redelivered,
            )
        };
        firehose::publish(
            &node.engine,
            &queue.vhost,
            got.with_view(trace_copy).flatten(),
        );
    }
}
