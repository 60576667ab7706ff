//! Keeps the federation links in line with the topology, and assigns them to nodes.
//!
//! A declaration or a binding is handled by itself. All queues of a vhost are read only when its
//! policies or parameters change, and those of all vhosts only when nodes or leaders do.
//!
//! A queue's links run on the node that runs the queue, because only that node knows whether a
//! consumer is waiting.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker::admin::TopologyChange;
use broker_core::{Metadata, VhostName};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep};

use super::plan::{self, Admit, Plan};
use super::plan_memory::PlanMemory;
use super::{EXCHANGE, FederationLink, Local, QUEUE, id_prefix, link_id};
use crate::link::Link;
use crate::node::LinkNode;
use crate::placement;
use crate::status::LinkId;
use crate::supervisor::{PLACEMENT_INTERVAL, Supervisor, pause_after};

/// The most changes that are taken from the broker in one round.
const ROUND_CHANGES_MAX: usize = 8_192;

/// How often vhosts with links that were left out are checked for memory.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Starts following the topology. Returns the count of metadata changes that have been acted on.
pub(crate) fn start(node: &Arc<LinkNode>) -> watch::Receiver<u64> {
    let (supervisor, reconciled) = Supervisor::new(node);
    let mut planner = Planner {
        broker: node.broker.clone(),
        supervisor,
        memory: PlanMemory::new(node.broker.in_flight_budget().clone()),
        cluster: ClusterState::default(),
    };
    let shutdown = node.shutdown.clone();
    node.tasks.spawn(async move {
        shutdown.run_until_cancelled(planner.follow_changes()).await;
        planner.supervisor.stop_all();
    });
    reconciled
}

struct Planner {
    broker: Broker,
    supervisor: Supervisor<FederationLink>,
    memory: PlanMemory,
    /// The state by which the links were assigned.
    cluster: ClusterState,
}

#[derive(Default, PartialEq)]
struct ClusterState {
    nodes: Vec<u64>,
    leaders: Vec<(bool, Option<u64>)>,
}

impl ClusterState {
    fn of(broker: &Broker) -> Self {
        Self {
            nodes: broker.link_nodes(),
            leaders: broker.group_leaders(),
        }
    }

    async fn wait_for_change(&self, broker: &Broker) {
        while Self::of(broker) == *self {
            sleep(PLACEMENT_INTERVAL).await;
        }
    }
}

impl Planner {
    async fn follow_changes(&mut self) {
        let mut feed = self.broker.subscribe_topology();
        let mut applied = self.broker.watch_metadata();
        let mut changes = HashSet::from([TopologyChange::All]);
        loop {
            let (began, seen) = (Instant::now(), *applied.borrow_and_update());
            take_waiting(&mut feed, &mut changes);
            changes.extend(
                self.memory
                    .take_granted()
                    .into_iter()
                    .map(TopologyChange::Vhost),
            );
            let cluster = ClusterState::of(&self.broker);
            let has_moved = cluster != self.cluster && !self.supervisor.is_empty();
            self.cluster = cluster;
            if has_moved || changes.contains(&TopologyChange::All) {
                changes = HashSet::from([TopologyChange::All]);
            }
            for change in std::mem::take(&mut changes) {
                self.on_change(&change);
            }
            self.supervisor.finish_round(seen);
            sleep(pause_after(began.elapsed())).await;
            let has_links = !self.supervisor.is_empty();
            let lacks_memory = self.memory.is_waiting();
            tokio::select! {
                received = feed.recv() => match received {
                    Ok(change) => changes.extend([change]),
                    Err(RecvError::Lagged(_)) => changes.extend([TopologyChange::All]),
                    Err(RecvError::Closed) => return,
                },
                _ = applied.changed() => {}
                () = self.cluster.wait_for_change(&self.broker), if has_links => {}
                () = sleep(MEMORY_CHECK_INTERVAL), if lacks_memory => {}
            }
        }
    }

    fn on_change(&mut self, change: &TopologyChange) {
        let before = match change {
            TopologyChange::All => self.supervisor.ids(),
            TopologyChange::Vhost(vhost) => self.ids(vhost, String::new()),
            TopologyChange::Queue(vhost, name) => self.ids(vhost, id_prefix(QUEUE, name.as_str())),
            TopologyChange::Exchange(vhost, name) | TopologyChange::Bindings(vhost, name) => {
                self.ids(vhost, id_prefix(EXCHANGE, name.as_str()))
            }
        };
        match change {
            TopologyChange::All => self.memory.stop_waiting(None),
            TopologyChange::Vhost(vhost) => self.memory.stop_waiting(Some(vhost)),
            _ => {}
        }
        let mut admit = |link: &FederationLink| self.memory.admit(link.id());
        let desired = desired_after(&self.broker.metadata(), change, &mut admit);
        // Links that stay may have missed changes of their bindings. Those of a vhost are reported
        // separately.
        if !matches!(change, TopologyChange::Vhost(_)) {
            for link in before.iter().filter_map(|id| self.supervisor.link(id)) {
                if let Local::Exchange(exchange) = &link.local {
                    exchange.notify_bindings_changed();
                }
            }
        }
        if let Some(desired) = desired {
            let (broker, nodes) = (&self.broker, &self.cluster.nodes);
            let assigned = desired.into_iter().map(|link| assign(broker, nodes, link));
            self.supervisor.replace(before.clone(), assigned);
            for id in &before {
                if self.supervisor.link(id).is_none() {
                    self.memory.release(id);
                }
            }
        }
    }

    fn ids(&self, vhost: &VhostName, prefix: String) -> Vec<LinkId> {
        self.supervisor.ids_with_prefix(&link_id(vhost, prefix))
    }
}

/// Returns a link together with the node that runs it.
fn assign(
    broker: &Broker,
    nodes: &[u64],
    mut link: FederationLink,
) -> (FederationLink, Option<u64>) {
    let Local::Queue(queue) = &mut link.local else {
        let owner = placement::owner(&link.id(), nodes);
        return (link, owner);
    };
    let owner = broker.queue_node(queue.id);
    let owner = owner.filter(|node| nodes.contains(node));
    queue.is_available = owner.is_some();
    (link, owner)
}

fn take_waiting(
    feed: &mut broadcast::Receiver<TopologyChange>,
    changes: &mut HashSet<TopologyChange>,
) {
    for _ in 0..ROUND_CHANGES_MAX {
        changes.insert(match feed.try_recv() {
            Ok(change) => change,
            Err(TryRecvError::Lagged(_)) => TopologyChange::All,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return,
        });
    }
}

/// Returns the links that the changed part of the topology has now, or `None` if the change cannot
/// add or remove one.
fn desired_after(
    metadata: &Metadata,
    change: &TopologyChange,
    admit: Admit<'_>,
) -> Option<Vec<FederationLink>> {
    let vhost = |name: &VhostName| metadata.vhost(name).ok();
    let links = match change {
        TopologyChange::Bindings(..) => return None,
        TopologyChange::All => Some(plan::of_all_vhosts(metadata, &mut *admit)),
        TopologyChange::Vhost(name) => {
            vhost(name).map(|vhost| Plan::new(metadata, vhost).all_links(&mut *admit))
        }
        TopologyChange::Queue(name, queue) => vhost(name).and_then(|vhost| {
            Some(Plan::new(metadata, vhost).of_queue(vhost.queue(queue.as_str())?))
        }),
        TopologyChange::Exchange(name, exchange) => vhost(name).and_then(|vhost| {
            let exchange = vhost.exchange(exchange.as_str())?;
            Some(Plan::new(metadata, vhost).of_exchange(exchange.record()))
        }),
    };
    let mut links = links.unwrap_or_default();
    links.retain(admit);
    Some(links)
}
