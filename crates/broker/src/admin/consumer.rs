//! Consumers at one moment. In a cluster the node of a client knows what a consumer is, and the node that
//! decides in its queue what it does.

use std::sync::Arc;

use amqp::Table;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::queue::{Consumer, ConsumerState, ConsumerView, Pause};
use broker_core::{ConsumerTag, Refusal};
use rustc_hash::FxHashMap;

use super::client::ChannelView;
use crate::broker::Broker;
use crate::client::channel_state::Holder;
use crate::engine::Engine;
use crate::queue::{Queue, QueueState};
use crate::replication::Replication;
use crate::replication::proxy::consumer::AttachedConsumer;

/// A consumer whose client is connected to this node.
#[derive(Clone)]
pub struct ConsumerInfo {
    /// Its tag.
    pub tag: ConsumerTag,
    /// Its channel.
    pub channel: ChannelView,
    /// Most unsettled deliveries; 0 is no limit.
    pub prefetch: u16,
    /// Higher ones are served first.
    pub priority: i64,
    /// Whether it wanted to be alone.
    pub exclusive: bool,
    /// Deliveries count as acknowledged when they are sent.
    pub no_ack: bool,
    /// Its own longest time for an ack.
    pub timeout_ms: Option<u64>,
    /// As it was started.
    pub arguments: Table,
}

/// What a consumer does, as its queue sees it.
#[derive(Clone, Debug)]
pub struct ConsumerStanding {
    /// What it is to its queue.
    pub state: ConsumerState,
    /// Unsettled deliveries.
    pub unacked: u32,
    /// The limit of its user or vhost that keeps it from being given more.
    pub held_by: Option<Refusal>,
}

/// A consumer as far as this node knows it.
#[derive(Clone)]
pub struct ConsumerSight {
    /// Its number, unique in the cluster.
    pub id: u64,
    /// Its queue.
    pub queue: Arc<QueueRecord>,
    /// `None` when its client is connected to another node.
    pub info: Option<ConsumerInfo>,
    /// `None` when another node decides in its queue.
    pub standing: Option<ConsumerStanding>,
}

impl ConsumerInfo {
    fn attached(engine: &Engine, own: AttachedConsumer) -> Self {
        Self::new(engine, &own.consumer, &own.holder, own.arguments)
    }

    pub(crate) fn new(
        engine: &Engine,
        consumer: &Consumer,
        holder: &Arc<Holder>,
        arguments: Table,
    ) -> Self {
        Self {
            tag: consumer.tag.clone(),
            channel: ChannelView::new(engine, holder.clone()),
            prefetch: consumer.prefetch,
            priority: consumer.priority,
            exclusive: consumer.exclusive,
            no_ack: consumer.no_ack,
            timeout_ms: consumer.timeout_ms,
            arguments,
        }
    }

    fn of(engine: &Engine, state: &QueueState, consumer: &Consumer, holder: &Arc<Holder>) -> Self {
        let arguments = state.clients.arguments.get(&consumer.id).cloned();
        Self::new(engine, consumer, holder, arguments.unwrap_or_default())
    }
}

impl ConsumerStanding {
    fn of(view: &ConsumerView<'_>, holder: &Holder) -> Self {
        let is_held = view.paused.contains(Pause::TENANT);
        Self {
            state: view.state,
            unacked: view.unacked,
            held_by: is_held.then(|| holder.full_hands()).flatten(),
        }
    }
}

impl Broker {
    /// What this node knows of the consumers of these queues, in the order in which they came.
    pub fn consumers_of(&self, records: &[Arc<QueueRecord>]) -> Vec<ConsumerSight> {
        let mut seen = Vec::new();
        for record in records {
            if let Some(queue) = self.node().queue(record.id) {
                seen.extend(decided_here(self.node(), &queue, record));
            }
        }
        // In a cluster a queue does not keep the consumers' arguments when its leader changes.
        let replication = self.node().replication.as_deref();
        let mut attached = replication.map(Replication::attached).unwrap_or_default();
        for sight in &mut seen {
            if let Some(own) = attached.remove(&sight.id) {
                sight.info = Some(ConsumerInfo::attached(self.node(), own));
            }
        }
        let by_id: FxHashMap<QueueId, &Arc<QueueRecord>> =
            records.iter().map(|record| (record.id, record)).collect();
        let elsewhere = attached.into_iter().filter_map(|(id, own)| {
            Some(ConsumerSight {
                id,
                queue: (*by_id.get(&own.queue)?).clone(),
                info: Some(ConsumerInfo::attached(self.node(), own)),
                standing: None,
            })
        });
        seen.extend(elsewhere);
        seen
    }
}

fn decided_here(engine: &Engine, queue: &Queue, record: &Arc<QueueRecord>) -> Vec<ConsumerSight> {
    queue.with_state(|state| {
        let views = state.machine.consumers();
        let seen = views.filter_map(|view| {
            let holder = state.clients.holders.get(&view.consumer.holder)?;
            let is_own = !holder.session.is_guest();
            Some(ConsumerSight {
                id: view.consumer.id.0,
                queue: record.clone(),
                info: is_own.then(|| ConsumerInfo::of(engine, state, view.consumer, holder)),
                standing: Some(ConsumerStanding::of(&view, holder)),
            })
        });
        seen.collect()
    })
}
