//! What the director reads from a node, through the interface of the management API.

use std::collections::BTreeMap;

use broker::Broker;
use broker::admin::{GroupView, MessageState, MessageStateFilter, NotReady, QueuedMessage};
use broker_core::metadata::MetadataSnapshot;
use broker_core::{Metadata, VhostName};

use crate::clients::message_of;
use crate::history::{MessageId, Place};
use crate::pipeline::Pipeline;
use crate::plan::Plan;
use crate::queues::{Queue, VHOST};
use crate::{accounting, places};

/// A node's view of the cluster.
pub(crate) struct Status {
    pub(crate) readiness: Result<(), NotReady>,
    /// By number, so the metadata group comes first.
    pub(crate) groups: Vec<GroupView>,
    /// Where the queues of the plan are.
    pub(crate) places: Vec<(Queue, Place)>,
    /// Whether the exchange of the first stage has a binding. The link that reads it makes that.
    pub(crate) is_entrance_bound: bool,
    /// Whether a shovel has stored its position in a stream of another product.
    pub(crate) has_shovel_position: bool,
    /// The stages that are streams and have a consumer.
    pub(crate) read_streams: Vec<Queue>,
}

impl Status {
    pub(crate) fn of(broker: &Broker, plan: &Plan) -> Self {
        accounting::check(broker, plan);
        let groups = broker.metadata_group().into_iter();
        let places = places::of(
            broker,
            plan,
            plan.queues.iter().copied().chain(stages(plan)),
        );
        let has_shovel_position = broker
            .metadata()
            .global_parameters()
            .any(|(name, _)| name.starts_with(Metadata::SHOVEL_POSITION_PREFIX));
        Self {
            has_shovel_position,
            readiness: broker.readiness(),
            groups: groups.chain(broker.queue_groups()).collect(),
            places: Vec::from_iter(places.into_iter().map(|(queue, _, place)| (queue, place))),
            read_streams: read_streams(broker, plan),
            is_entrance_bound: plan.pipeline.as_ref().is_some_and(|pipeline| {
                let (first, metadata) = (&pipeline.stages[0], broker.metadata());
                let (exchange, _) = first.route(Queue::Stage(0));
                let vhost = metadata.vhost(&VhostName::new(first.site.vhost()));
                vhost.is_ok_and(|vhost| !vhost.bindings_from(&exchange).is_empty())
            }),
        }
    }
}

fn stages(plan: &Plan) -> impl Iterator<Item = Queue> {
    let stages = plan.pipeline.iter().flat_map(Pipeline::stages);
    stages.map(|(queue, _)| queue)
}

fn read_streams(broker: &Broker, plan: &Plan) -> Vec<Queue> {
    let if_read = |(queue, id, _)| {
        let view = broker.stream_view(id)?;
        view.readers.values().any(|own| *own > 0).then_some(queue)
    };
    let stages = places::of(broker, plan, stages(plan));
    stages.into_iter().filter_map(if_read).collect()
}

/// The data that a node holds.
pub(crate) struct Contents {
    pub(crate) metadata: MetadataSnapshot,
    /// The messages of the queues that the node has a replica of, by name. The names of a pipeline's
    /// queues begin with their virtual host and a slash. A message that cannot be read is `None`.
    pub(crate) queues: BTreeMap<String, Vec<Option<MessageId>>>,
    /// Those among them that are delivered and not settled, each with its queue.
    pub(crate) unacked: Vec<(String, MessageId)>,
    /// For each queue that has messages, the state of the first one.
    pub(crate) head_states: BTreeMap<String, String>,
    /// The number of messages that wait in delayed exchanges.
    pub(crate) delayed: u64,
    /// The parameters that define links to other brokers and are not paused.
    pub(crate) active_remote_links: usize,
}

impl Contents {
    pub(crate) fn of(broker: &Broker, plan: &Plan) -> Self {
        accounting::check(broker, plan);
        let me = broker.cluster_node().unwrap_or_default();
        let mut stores = Vec::new();
        for vhost in broker.metadata().vhosts() {
            let records = vhost.exchanges().map(|exchange| exchange.record());
            stores.extend(records.filter_map(|own| {
                let name = format!("{}/{} (delayed)", own.vhost, own.name);
                Some((own.delay_store?, name, None))
            }));
        }
        stores.extend(broker.metadata().queues().map(|queue| {
            let name = match queue.vhost.as_str() {
                VHOST => queue.name.to_string(),
                vhost => format!("{vhost}/{}", queue.name),
            };
            (queue.id, name, Some(queue.home.0))
        }));
        let replicas = stores
            .into_iter()
            .filter(|(id, _, home)| match broker.group_of(*id) {
                _ if broker.cluster_node().is_none() => true,
                Some(group) => group.members.contains(&me),
                None => *home == Some(me),
            });
        let (mut queues, mut unacked) = (BTreeMap::new(), Vec::new());
        let mut head_states = BTreeMap::new();
        for (id, name, _) in replicas {
            let mut ids = Vec::new();
            for message in broker.messages(id, MessageStateFilter::All, 0, usize::MAX) {
                let id = message.with_view(|view| message_of(view.body));
                if let (MessageState::Unacked { .. }, Some(id)) = (&message.state, id) {
                    unacked.push((name.clone(), id));
                }
                if ids.is_empty() {
                    head_states.insert(name.clone(), state_of(&message));
                }
                ids.push(id);
            }
            queues.insert(name, ids);
        }
        let (metadata, exchanges, active_remote_links) = {
            let metadata = broker.metadata();
            let exchanges = metadata.vhosts().flat_map(|vhost| vhost.exchanges());
            let parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
            (
                metadata.snapshot(),
                Vec::from_iter(exchanges.map(|own| own.record().clone())),
                parameters
                    .filter(|own| bridge::is_paused_by_restore(own))
                    .count(),
            )
        };
        Self {
            metadata,
            delayed: exchanges
                .iter()
                .filter_map(|own| broker.delayed_messages(own))
                .sum(),
            active_remote_links,
            head_states,
            queues,
            unacked,
        }
    }
}

fn state_of(message: &QueuedMessage) -> String {
    match message.state {
        MessageState::Ready => format!("ready, and expires at {:?}", message.expires_at_ms),
        MessageState::Delayed { until_ms } | MessageState::Scheduled { until_ms } => {
            format!("delayed until {until_ms}")
        }
        MessageState::DeadLettering { .. } => "a pending dead letter".to_owned(),
        MessageState::Unacked { .. } => "unacknowledged".to_owned(),
    }
}
