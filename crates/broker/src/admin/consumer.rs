//! Lists consumers.
//!
//! In a cluster, two nodes may each know a part of a consumer. The node that its client is
//! connected to knows its settings ([`ConsumerInfo`]), and the queue's leader knows its current
//! state (`ConsumerStatus`).

use std::sync::Arc;

use amqp::Table;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::queue::{Consumer, ConsumerId, ConsumerState, ConsumerView, Pause};
use broker_core::{ConsumerTag, Millis, Refusal, Timestamp};
use rustc_hash::FxHashMap;

use super::client::ChannelView;
use crate::broker::Broker;
use crate::client::channel_state::ChannelState;
use crate::engine::Engine;
use crate::queue::{Queue, QueueRole, QueueState};
use crate::replication::leader_client::consumer::AttachedConsumer;
use crate::stream::reader::Reader;

/// The settings of a consumer whose client is connected to this node.
#[derive(Clone)]
pub struct ConsumerInfo {
    /// The consumer tag.
    pub tag: ConsumerTag,
    /// The consumer's channel.
    pub channel: ChannelView,
    /// The maximum number of unacknowledged deliveries, or 0 for no limit.
    pub prefetch: u16,
    /// The consumer priority. Consumers with a higher one are served first.
    pub priority: i64,
    /// Whether the consumer is exclusive.
    pub exclusive: bool,
    /// Deliveries count as acknowledged when they are sent.
    pub no_ack: bool,
    /// The consumer's own acknowledgement timeout.
    pub timeout_ms: Option<u64>,
    /// The arguments of `basic.consume`.
    pub arguments: Table,
}

/// The current state of a consumer in its queue.
#[derive(Clone, Debug)]
pub struct ConsumerStatus {
    /// The consumer tag.
    pub tag: ConsumerTag,
    /// The client-provided connection name, or else the connection's addresses.
    pub client_name: String,
    /// The state that the queue has assigned to the consumer.
    pub state: ConsumerState,
    /// Its prefetch after the queue's limits, or 0 for no limit.
    pub effective_prefetch: u16,
    /// Whether the node's memory limits the bytes of its unacknowledged deliveries, and it has that many.
    pub is_at_byte_limit: bool,
    /// The number of unacknowledged deliveries.
    pub unacked: u32,
    /// When the oldest of them began.
    pub oldest_unacked: Option<Timestamp>,
    /// The recent mean time from delivery to ack. `None` before the first ack.
    pub ack_latency: Option<Millis>,
    /// A time at most 30 seconds before its latest ack. `None` before its first ack to this leader.
    pub acked_since: Option<Timestamp>,
    /// Whether it has a prefetch limit and is below it.
    pub is_below_prefetch: bool,
    /// The user or vhost limit that currently prevents further deliveries.
    pub held_by: Option<Refusal>,
    /// Whether its next delivery waits for the in-flight budget of its node.
    pub waits_for_memory: bool,
}

/// What this node knows about a consumer.
#[derive(Clone)]
pub struct ConsumerSnapshot {
    /// The consumer's id, unique in the cluster.
    pub id: u64,
    /// The consumer's queue.
    pub queue: Arc<QueueRecord>,
    /// The consumer's settings, or `None` if its client is connected to another node.
    pub info: Option<ConsumerInfo>,
    /// The consumer's state, or `None` if another node leads its queue.
    pub status: Option<ConsumerStatus>,
}

impl ConsumerInfo {
    fn attached(engine: &Engine, own: AttachedConsumer) -> Self {
        Self::new(engine, &own.consumer, &own.channel, own.arguments)
    }

    pub(crate) fn new(
        engine: &Engine,
        consumer: &Consumer,
        channel: &Arc<ChannelState>,
        arguments: Table,
    ) -> Self {
        Self {
            tag: consumer.tag.clone(),
            channel: ChannelView::new(engine, channel.clone()),
            prefetch: consumer.prefetch,
            priority: consumer.priority,
            exclusive: consumer.exclusive,
            no_ack: consumer.no_ack,
            timeout_ms: consumer.timeout_ms,
            arguments,
        }
    }

    fn of(
        engine: &Engine,
        state: &QueueState,
        consumer: &Consumer,
        channel: &Arc<ChannelState>,
    ) -> Self {
        let arguments = state.clients.arguments.get(&consumer.id).cloned();
        Self::new(engine, consumer, channel, arguments.unwrap_or_default())
    }
}

impl ConsumerStatus {
    fn of(view: &ConsumerView<'_>, channel: &ChannelState) -> Self {
        let is_held = view.paused.contains(Pause::TENANT);
        Self {
            tag: view.consumer.tag.clone(),
            client_name: channel.client_and_number().0,
            state: view.state,
            effective_prefetch: view.effective_prefetch,
            is_at_byte_limit: view.is_at_byte_limit,
            unacked: view.unacked,
            oldest_unacked: view.oldest_unacked,
            ack_latency: view.ack_latency,
            acked_since: view.acked_since,
            is_below_prefetch: view.unacked < u32::from(view.consumer.prefetch),
            waits_for_memory: view.paused == Pause::MEMORY,
            held_by: is_held.then(|| channel.exhausted_quota()).flatten(),
        }
    }
}

impl Broker {
    /// Returns what this node knows about the consumers of these queues. Those of a queue that this
    /// node leads are in the order in which they subscribed.
    pub fn consumers_of(&self, records: &[Arc<QueueRecord>]) -> Vec<ConsumerSnapshot> {
        self.selected_consumers(records, |_| true)
    }

    /// Like [`Broker::consumers_of`], for the consumers whose id `is_selected` accepts.
    pub fn selected_consumers(
        &self,
        records: &[Arc<QueueRecord>],
        is_selected: impl Fn(u64) -> bool,
    ) -> Vec<ConsumerSnapshot> {
        let (engine, mut seen) = (&self.node().engine, Vec::new());
        for record in records {
            if let Some(queue) = self.node().context().queue(record.id) {
                seen.extend(local_consumers(engine, &queue, record, &is_selected));
            }
        }
        let Some(replication) = self.node().replication.as_deref() else {
            return seen;
        };
        // In a cluster, a queue loses its consumers' arguments when its leader changes, so take
        // them from the client's side.
        let queues = records.iter().map(|record| record.id);
        let attachments = replication.leader_client.attachments();
        let mut attached = attachments.list(queues, &is_selected);
        for consumer in &mut seen {
            if let Some(attachment) = attached.remove(&consumer.id) {
                consumer.info = Some(ConsumerInfo::attached(engine, attachment));
            }
        }
        let by_id: FxHashMap<QueueId, &Arc<QueueRecord>> =
            records.iter().map(|record| (record.id, record)).collect();
        let elsewhere = attached.into_iter().filter_map(|(id, attachment)| {
            Some(ConsumerSnapshot {
                id,
                queue: (*by_id.get(&attachment.queue)?).clone(),
                info: Some(ConsumerInfo::attached(engine, attachment)),
                status: None,
            })
        });
        seen.extend(elsewhere);
        seen
    }

    /// Returns what this node knows about the consumers of one of its channels.
    pub fn consumers_on(&self, channel: &ChannelView) -> Vec<ConsumerSnapshot> {
        let consumers = self.node().engine.channel_consumers(channel.state());
        let mut queues = Vec::from_iter(consumers.values().copied());
        queues.sort_unstable();
        queues.dedup();
        let metadata = self.metadata();
        let records = queues.into_iter().filter_map(|id| metadata.queue_by_id(id));
        let records: Vec<_> = records.cloned().collect();
        drop(metadata);
        self.selected_consumers(&records, |id| consumers.contains_key(&ConsumerId(id)))
    }
}

/// The node of the client knows everything about a consumer of a stream.
fn stream_consumer(
    engine: &Engine,
    reader: &Reader,
    record: &Arc<QueueRecord>,
) -> ConsumerSnapshot {
    let (consumer, channel) = (reader.consumer(), &reader.channel);
    let is_held = consumer.paused.contains(Pause::TENANT);
    let status = ConsumerStatus {
        tag: consumer.tag.clone(),
        client_name: channel.client_and_number().0,
        state: ConsumerState::Up,
        effective_prefetch: consumer.prefetch,
        is_at_byte_limit: false,
        unacked: reader.unsettled() as u32,
        oldest_unacked: None,
        ack_latency: None,
        acked_since: None,
        is_below_prefetch: false,
        waits_for_memory: consumer.paused == Pause::MEMORY,
        held_by: is_held.then(|| channel.exhausted_quota()).flatten(),
    };
    let arguments = reader.arguments.clone();
    ConsumerSnapshot {
        id: consumer.id.0,
        queue: record.clone(),
        info: Some(ConsumerInfo::new(engine, &consumer, channel, arguments)),
        status: Some(status),
    }
}

fn local_consumers(
    engine: &Engine,
    queue: &Queue,
    record: &Arc<QueueRecord>,
    is_selected: &impl Fn(u64) -> bool,
) -> Vec<ConsumerSnapshot> {
    let state = &match &queue.role {
        QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => state.lock(),
        QueueRole::Stream(stream) => {
            let readers = stream.readers().into_iter();
            return readers
                .filter(|reader| is_selected(reader.consumer().id.0))
                .map(|reader| stream_consumer(engine, &reader, record))
                .collect();
        }
    };
    let views = state.machine.consumers();
    let views = views.filter(|view| is_selected(view.consumer.id.0));
    let seen = views.filter_map(|view| {
        let channel = state.clients.channels.get(&view.consumer.channel)?;
        let is_own = !channel.connection.is_remote();
        let mut status = ConsumerStatus::of(&view, channel);
        if status.ack_latency.is_none() && status.unacked > 0 {
            // It may have acknowledged messages to an earlier leader.
            let totals = &engine.context.stats.totals;
            status.ack_latency = totals.ack_latency(queue.id, view.consumer.id);
        }
        Some(ConsumerSnapshot {
            id: view.consumer.id.0,
            queue: record.clone(),
            info: is_own.then(|| ConsumerInfo::of(engine, state, view.consumer, channel)),
            status: Some(status),
        })
    });
    seen.collect()
}
