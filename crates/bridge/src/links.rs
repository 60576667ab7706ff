//! [`Bridges`], the handle through which a node starts, lists and stops its links.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker::Broker;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::federation;
use crate::files::{self, FileParameter};
use crate::link::Link;
use crate::node::{BridgesOptions, LinkNode};
use crate::shovel::{Shovel, delete_orphans};
use crate::status::{LinkId, LinkStatus};
use crate::supervisor::Supervisor;

/// The longest wait for the supervisors to act on the latest metadata.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// How long a start waits for the configured parameters to be stored. A full disk must not stop it.
const STORE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The shovels and federation links of a node. Cheap to clone.
#[derive(Clone)]
pub struct Bridges {
    node: Arc<LinkNode>,
    /// For each supervisor, the count of metadata changes that it has acted on.
    reconciled: Vec<watch::Receiver<u64>>,
    file_parameters: watch::Sender<Vec<FileParameter>>,
}

impl Bridges {
    /// Starts the links of the metadata and the configured `parameters`, and follows changes until
    /// [`Bridges::stop`].
    pub async fn start(
        broker: Broker,
        options: BridgesOptions,
        parameters: Vec<FileParameter>,
    ) -> Self {
        let earlier = Shovel::desired(&broker.metadata());
        // A link that was removed from the configuration while the node was down must not start.
        let stored = timeout(STORE_WAIT_MAX, files::store(&broker, &parameters, true)).await;
        let node = Arc::new(LinkNode {
            broker,
            options,
            cells: Default::default(),
            cluster_name_lock: Default::default(),
            shutdown: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        let (file_parameters, configured) = watch::channel(parameters);
        let storing = files::keep_stored(node.broker.clone(), configured, !stored.unwrap_or(false));
        let shutdown = node.shutdown.clone();
        node.tasks
            .spawn(shutdown.run_until_cancelled_owned(storing));
        let deleting = delete_orphans(node.broker.clone());
        node.tasks
            .spawn(node.shutdown.clone().run_until_cancelled_owned(deleting));
        node.broker.set_runs_links(true);
        let reconciled = vec![Supervisor::start(&node, earlier), federation::start(&node)];
        let links = Self {
            node,
            reconciled,
            file_parameters,
        };
        links.caught_up().await;
        links
    }

    /// Replaces the parameters of the configuration. Links that have not changed keep running.
    pub fn set_file_parameters(&self, parameters: Vec<FileParameter>) {
        if *self.file_parameters.borrow() != parameters {
            self.file_parameters.send_replace(parameters);
        }
    }

    /// Returns whether the configuration has a parameter of this component.
    pub fn has_file_parameters(&self, component: &str) -> bool {
        let parameters = self.file_parameters.borrow();
        parameters.iter().any(|own| own.component == component)
    }

    /// Waits until the statuses reflect the metadata changes that this node has applied so far.
    pub async fn caught_up(&self) {
        let current = *self.node.broker.watch_metadata().borrow();
        let all = async {
            for mut reconciled in self.reconciled.clone() {
                // This fails only after the shutdown.
                let _ = reconciled.wait_for(|seen| *seen >= current).await;
            }
        };
        // A list that is slightly out of date is better than none.
        let _ = timeout(CATCH_UP_MAX, all).await;
    }

    /// Returns all links of the cluster, ordered by id. One that another node runs is `Starting`
    /// here; that node has its real status.
    pub fn statuses(&self) -> Vec<LinkStatus> {
        let cells = self.node.cells.lock();
        let all = cells.values();
        all.map(|cell| cell.status.lock().clone()).collect()
    }

    /// Returns the links that are assigned to this node, or to none, ordered by id.
    pub fn local_statuses(&self) -> Vec<LinkStatus> {
        let cells = self.node.cells.lock();
        let local = cells.values().filter(|cell| cell.is_local);
        local.map(|cell| cell.status.lock().clone()).collect()
    }

    /// Restarts a link if this node runs it. Returns whether the link exists in the cluster.
    pub fn restart(&self, id: &LinkId) -> bool {
        let cell = self.node.cells.lock().get(id).cloned();
        if let Some(cell) = &cell {
            cell.is_restarted.store(true, Ordering::Relaxed);
            cell.restart.notify_one();
        }
        cell.is_some()
    }

    /// Stops all links. They first settle the messages that are in flight.
    pub async fn stop(&self) {
        self.node.shutdown.cancel();
        self.node.tasks.close();
        self.node.tasks.wait().await;
        self.node.broker.set_runs_links(false);
    }
}
