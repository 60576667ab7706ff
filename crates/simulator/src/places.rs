//! Records where each queue is, so that the checks know which queue a fault has touched. That includes
//! the queues that the broker declares itself, and those whose names are declared again.

use std::collections::BTreeSet;

use broker::Broker;
use broker_core::VhostName;
use broker_core::metadata::{QueueId, QueueRecord, Vhost};

use crate::environment::scheduler::current_node;
use crate::environment::shared::Shared;
use crate::history::{self, Event, LEADER_POLL_INTERVAL, Place};
use crate::pipeline::{Pipeline, StageKind};
use crate::plan::Plan;
use crate::queues::{Queue, Site, VHOST};

/// What has been recorded. All nodes see the same queues, but not at the same time.
static RECORDED: Shared<BTreeSet<(Queue, QueueId, Place)>> = Shared::new(BTreeSet::new());

/// Records each new place, up to [`LEADER_POLL_INTERVAL`] after this node has learned of it.
pub(crate) async fn record_periodically(broker: &Broker, plan: &Plan) {
    loop {
        for (queue, id, place) in of(broker, plan, all_queues(plan)) {
            if RECORDED.with(|recorded| recorded.insert((queue, id, place))) {
                history::record(Event::Placed(queue, place));
            }
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
}

/// Returns every queue of the plan.
pub(crate) fn all_queues(plan: &Plan) -> impl Iterator<Item = Queue> {
    let of_pipeline = |pipeline: &Pipeline| {
        let stages = (0..pipeline.stages.len() as u8)
            .flat_map(|at| [Queue::Stage(at), Queue::DelayStore(at)]);
        let dead_letters = pipeline.sites().map(Queue::SiteDeadLetters);
        Vec::from_iter(stages.chain(dead_letters).chain([Queue::Sibling]))
    };
    let queues = plan.queues.iter().copied();
    queues.chain(plan.pipeline.iter().flat_map(of_pipeline))
}

/// Returns the ids and the places of those of the queues that this node knows.
pub(crate) fn of(
    broker: &Broker,
    plan: &Plan,
    queues: impl Iterator<Item = Queue>,
) -> Vec<(Queue, QueueId, Place)> {
    let locate = |queue| {
        let (id, home) = store_of(broker, plan, queue)?;
        let place = match (broker.cluster_node(), home) {
            (None, _) => Place::Node(current_node()),
            (_, Some(home)) => Place::Node(home),
            (_, None) => Place::Group(broker.group_of(id)?.group),
        };
        Some((queue, id, place))
    };
    queues.filter_map(locate).collect()
}

/// Returns the id of what holds the queue's messages, and its node unless it is replicated.
fn store_of(broker: &Broker, plan: &Plan, queue: Queue) -> Option<(QueueId, Option<u64>)> {
    let pipeline = plan.pipeline.as_ref();
    let site = pipeline.and_then(|own| own.site_of(queue));
    let metadata = broker.metadata();
    let vhost = VhostName::new(site.map_or(VHOST, Site::vhost));
    let vhost = metadata.vhost(&vhost).ok()?;
    let record = match (queue, pipeline.and_then(|own| own.stage(queue))) {
        (Queue::DelayStore(at), _) => {
            let (exchange, _) = pipeline?.stages[usize::from(at)].route(Queue::Stage(at));
            return Some((vhost.exchange(&exchange)?.record().delay_store?, None));
        }
        (_, Some(stage)) if stage.kind == StageKind::Exchange => {
            link_buffer(vhost, queue, &stage.route(queue).0)?
        }
        _ => vhost.queue(queue.name())?,
    };
    let home = (!record.kind.is_replicated()).then_some(record.home.0);
    Some((record.id, home))
}

fn link_buffer<'a>(vhost: &'a Vhost, stage: Queue, exchange: &str) -> Option<&'a QueueRecord> {
    let prefixes = [
        format!("federation: {exchange} ->"),
        format!("sluicemq.shovel.{}.", crate::pipeline::link_name(stage)),
    ];
    let is_buffer = |name: &str| prefixes.iter().any(|own| name.starts_with(own.as_str()));
    let mut queues = vhost.queues().map(|own| &**own);
    queues.find(|own| own.durable && is_buffer(own.name.as_str()))
}
