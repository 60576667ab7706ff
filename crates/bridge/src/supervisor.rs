//! Keeps the links of one kind in line with the metadata and with the state of the cluster.
//!
//! Every node lists all links, and runs those that `placement` assigns to it. While the nodes
//! disagree about who is reachable, a link can briefly run twice or not at all. Neither loses a
//! message, because the source keeps what has not been acknowledged, and the links of a federated
//! exchange take a lock before they replace its bindings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::PauseCause;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::context::StopReason;
use crate::error::NEAR_DELIVERY_LIMIT;
use crate::events;
use crate::link::{Inactive, Link};
use crate::node::LinkNode;
use crate::placement;
use crate::redelivery::Probe;
use crate::runner::Runner;
use crate::status::{LinkCounts, LinkId, LinkState, LinkStatus, StatusCell};

/// How often the nodes that can run links are compared, while there is a link.
pub(crate) const PLACEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after reading the metadata, which combines a burst of changes into one reading.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The pause is at least this many times as long as the reading took.
const PAUSE_FACTOR: u32 = 10;

const NO_NODE: &str = "no node can run it: this node is drained or cannot reach a majority of its \
                       cluster";

const RESTORED: &str = "it was paused when this broker was restored from a backup, because it would \
                        compete with the original's link if that still runs";

/// Returns how long to pause after a reading of the metadata that took this long.
pub(crate) fn pause_after(reading: Duration) -> Duration {
    PAUSE_MIN.max(reading * PAUSE_FACTOR)
}

pub(crate) struct Supervisor<L> {
    node: Arc<LinkNode>,
    slots: BTreeMap<LinkId, Slot<L>>,
    /// The tasks that have been asked to stop. A link does not start before its predecessor has
    /// ended, so that it finds the requeued messages in their order.
    ending: BTreeMap<LinkId, JoinHandle<()>>,
    reconciled: watch::Sender<u64>,
}

struct Slot<L> {
    link: Arc<L>,
    owner: Option<u64>,
    task: Option<(watch::Sender<Option<StopReason>>, JoinHandle<()>)>,
}

impl<L: Link> Supervisor<L> {
    /// Creates a supervisor without links, for a caller that follows the metadata itself. Also
    /// returns the count of metadata changes that it has acted on.
    pub(crate) fn new(node: &Arc<LinkNode>) -> (Self, watch::Receiver<u64>) {
        let (reconciled, receiver) = watch::channel(0);
        let supervisor = Self {
            node: node.clone(),
            slots: BTreeMap::new(),
            ending: BTreeMap::new(),
            reconciled,
        };
        (supervisor, receiver)
    }

    /// Starts the supervisor. `earlier` are the links from before the configuration was stored.
    /// Returns the count of metadata changes that it has acted on.
    pub(crate) fn start(node: &Arc<LinkNode>, earlier: Vec<L>) -> watch::Receiver<u64> {
        let (mut supervisor, receiver) = Self::new(node);
        let desired = L::desired(&node.broker.metadata());
        let desired = BTreeMap::from_iter(desired.into_iter().map(|link| (link.id(), link)));
        for link in earlier {
            let id = link.id();
            if link.needs_clean_up(desired.get(&id)) {
                supervisor.clean_up(id, Arc::new(link));
            }
        }
        node.tasks.spawn(supervisor.run());
        receiver
    }

    async fn run(mut self) {
        let shutdown = self.node.shutdown.clone();
        shutdown.run_until_cancelled(self.follow_changes()).await;
        self.stop_all();
    }

    pub(crate) fn stop_all(&mut self) {
        for (id, slot) in std::mem::take(&mut self.slots) {
            self.stop(id, slot, StopReason::Shutdown);
        }
    }

    async fn follow_changes(&mut self) {
        let broker = self.node.broker.clone();
        let mut changes = broker.watch_metadata();
        loop {
            let (began, seen) = (Instant::now(), *changes.borrow_and_update());
            let nodes = broker.link_nodes();
            let desired = L::desired(&broker.metadata());
            let assign = |link: L| {
                let owner = placement::owner(&link.id(), &nodes);
                (link, owner)
            };
            self.replace(self.ids(), desired.into_iter().map(assign));
            self.finish_round(seen);
            sleep(pause_after(began.elapsed())).await;
            let nodes_changed = async {
                while broker.link_nodes() == nodes {
                    sleep(PLACEMENT_INTERVAL).await;
                }
            };
            tokio::select! {
                _ = changes.changed() => {}
                () = nodes_changed, if !self.slots.is_empty() => {}
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn ids(&self) -> Vec<LinkId> {
        self.slots.keys().cloned().collect()
    }

    /// Returns the ids in the vhost of `prefix` whose names begin with its name.
    pub(crate) fn ids_with_prefix(&self, prefix: &LinkId) -> Vec<LinkId> {
        let from = self.slots.range(prefix.clone()..).map(|(id, _)| id);
        from.take_while(|id| id.vhost == prefix.vhost && id.name.starts_with(&prefix.name))
            .cloned()
            .collect()
    }

    pub(crate) fn link(&self, id: &LinkId) -> Option<&L> {
        self.slots.get(id).map(|slot| &*slot.link)
    }

    /// Replaces the links `before` with `desired`, each given with the node that runs it. A link
    /// whose definition and node are unchanged keeps running.
    pub(crate) fn replace(
        &mut self,
        before: Vec<LinkId>,
        desired: impl IntoIterator<Item = (L, Option<u64>)>,
    ) {
        let mut kept = BTreeSet::new();
        for (link, owner) in desired {
            let id = link.id();
            if !kept.insert(id.clone()) {
                continue;
            }
            let slot = match self.slots.remove(&id) {
                Some(slot) if slot.owner == owner && *slot.link == link => slot,
                Some(slot) => {
                    let keeps_probe = slot.owner == owner && link.keeps_probe_of(&slot.link);
                    let probe = keeps_probe.then(|| self.probe_of(&id)).flatten();
                    if slot.link.needs_clean_up(Some(&link)) {
                        self.remove(id.clone(), slot);
                    } else {
                        self.stop(id.clone(), slot, StopReason::Replaced);
                    }
                    self.add(&id, link, owner, probe)
                }
                None => self.add(&id, link, owner, None),
            };
            self.slots.insert(id, slot);
        }
        for id in before.into_iter().filter(|id| !kept.contains(id)) {
            let cell = self.node.cells.lock().remove(&id);
            if let Some(cell) = cell.filter(|cell| cell.is_local) {
                events::publish_removed(&self.node.broker, &cell);
            }
            if let Some(slot) = self.slots.remove(&id) {
                self.remove(id, slot);
            }
        }
    }

    /// Records that this many metadata changes have been acted on.
    pub(crate) fn finish_round(&mut self, seen: u64) {
        self.ending.retain(|_, task| !task.is_finished());
        self.reconciled.send_replace(seen);
    }

    fn stop(&mut self, id: LinkId, slot: Slot<L>, reason: StopReason) {
        if let Some((stop, task)) = slot.task {
            tracing::info!(vhost = %id.vhost, kind = %id.kind, name = id.name, ?reason, "stopping a link");
            stop.send_replace(Some(reason));
            self.ending.insert(id, task);
        }
    }

    /// Stops a link, and lets it clean up.
    fn remove(&mut self, id: LinkId, slot: Slot<L>) {
        let is_owner = slot.owner == Some(self.node.broker.cluster_node().unwrap_or(0));
        if slot.task.is_none() && is_owner && slot.link.needs_clean_up(None) {
            self.clean_up(id, slot.link);
        } else {
            self.stop(id, slot, StopReason::Removed);
        }
    }

    /// Lets a link that does not run clean up.
    fn clean_up(&mut self, id: LinkId, link: Arc<L>) {
        let status = LinkStatus {
            id: id.clone(),
            title: link.describe().title,
            node: self.node.broker.cluster_node(),
            state: LinkState::Down,
            since_ms: platform::clock::now_ms(),
            error: None,
            queues: Vec::new(),
            details: BTreeMap::new(),
            counts: LinkCounts::default(),
        };
        let cell = Arc::new(StatusCell::new(status, true));
        let (_, task) = self.spawn(&id, link, cell, Some(StopReason::Removed));
        self.ending.insert(id, task);
    }

    fn probe_of(&self, id: &LinkId) -> Option<Probe> {
        let cell = self.node.cells.lock().get(id)?.clone();
        cell.probe.lock().clone()
    }

    /// Lists a link, and starts it if this node is its owner.
    fn add(&mut self, id: &LinkId, link: L, owner: Option<u64>, probe: Option<Probe>) -> Slot<L> {
        let this_node = self.node.broker.cluster_node();
        let is_local = owner.is_none_or(|owner| owner == this_node.unwrap_or(0));
        let description = link.describe();
        let (state, error) = match (description.inactive, owner) {
            (Some(Inactive::Paused), _) => (LinkState::Paused, None),
            (Some(Inactive::PausedByBroker(cause)), _) => {
                let why = match cause {
                    PauseCause::Restore => RESTORED,
                    PauseCause::DeliveryCount => NEAR_DELIVERY_LIMIT,
                };
                (LinkState::Paused, Some(why.to_owned()))
            }
            (Some(Inactive::Unusable(why)), _) => (LinkState::Down, Some(why)),
            (None, None) => (LinkState::Down, Some(NO_NODE.to_owned())),
            (None, Some(_)) => (LinkState::Starting, None),
        };
        if is_local && let Some(error) = &error {
            tracing::warn!(vhost = %id.vhost, link = description.title, error, "link does not run");
        }
        let status = LinkStatus {
            id: id.clone(),
            title: description.title,
            node: this_node.and(owner),
            state,
            since_ms: platform::clock::now_ms(),
            error,
            queues: description.queues,
            details: description.details,
            counts: LinkCounts::default(),
        };
        let cell = Arc::new(StatusCell::new(status, is_local));
        *cell.probe.lock() = probe;
        self.node.cells.lock().insert(id.clone(), cell.clone());
        let link = Arc::new(link);
        let runs = is_local && state == LinkState::Starting;
        if is_local && !runs {
            events::publish_status(&self.node.broker, &cell);
        }
        let task = runs.then(|| self.spawn(id, link.clone(), cell, None));
        Slot { link, owner, task }
    }

    fn spawn(
        &mut self,
        id: &LinkId,
        link: Arc<L>,
        cell: Arc<StatusCell>,
        stop: Option<StopReason>,
    ) -> (watch::Sender<Option<StopReason>>, JoinHandle<()>) {
        let (sender, stop) = watch::channel(stop);
        let runner = Runner {
            link,
            node: self.node.clone(),
            cell,
            stop,
            reconciled: self.reconciled.subscribe(),
        };
        let predecessor = self.ending.remove(id);
        let task = self.node.tasks.spawn(async move {
            if let Some(predecessor) = predecessor {
                // A panic in it has been reported.
                let _ = predecessor.await;
            }
            runner.run().await;
        });
        (sender, task)
    }
}
