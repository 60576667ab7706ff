//! What a link uses during one attempt to run.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker_core::VhostName;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

use crate::events;
use crate::node::LinkNode;
use crate::status::{LinkState, StatusCell};

/// The longest wait for the endpoints of an attempt to close.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(4);

/// Why a link is asked to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It is no longer defined, or its new definition does not use what it has declared.
    Removed,
    /// Its definition has changed, or another node runs it from now on.
    Replaced,
    /// An operator restarts it.
    Restart,
    /// The node is stopping.
    Shutdown,
}

/// The environment of one attempt of a link.
pub struct LinkContext {
    pub(crate) node: Arc<LinkNode>,
    pub(crate) cell: Arc<StatusCell>,
    pub(crate) stop: watch::Receiver<Option<StopReason>>,
    /// The tasks of the attempt's endpoints, which end when those are closed.
    pub(crate) endpoint_tasks: TaskTracker,
    pub(crate) started_at: Instant,
    /// Whether the previous attempt has failed.
    pub(crate) is_retry: bool,
    /// Whether the link is held back with a message that is close to its source's delivery limit.
    pub(crate) is_at_risk: watch::Sender<bool>,
}

impl LinkContext {
    /// Returns the broker.
    pub fn broker(&self) -> &Broker {
        &self.node.broker
    }

    /// Returns the vhost that defines the link.
    pub fn vhost(&self) -> VhostName {
        self.cell.status.lock().id.vhost.clone()
    }

    /// Returns the name of this cluster. Do not call it under the metadata's lock.
    pub fn cluster_name(&self) -> String {
        let metadata = self.broker().metadata();
        let stored = metadata.effective_cluster_name();
        stored.unwrap_or(&self.node.options.cluster_name).to_owned()
    }

    /// Returns when the first attempt began on this node.
    pub fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Returns how many deliveries all attempts on this node have acknowledged.
    pub fn settled(&self) -> u64 {
        self.cell.settled()
    }

    /// Sets an entry of [`LinkStatus::details`](crate::LinkStatus::details).
    pub fn set_detail(&self, key: &str, value: impl Into<String>) {
        let mut status = self.cell.status.lock();
        status.details.insert(key.to_owned(), value.into());
    }

    /// Reports that the link is connected. [`Forwarder::run`](crate::Forwarder::run) calls this.
    pub fn set_running(&self) {
        if self.cell.state() != LinkState::Running {
            self.cell.set_state(LinkState::Running);
            let mut status = self.cell.status.lock();
            status.error = None;
            tracing::info!(vhost = %status.id.vhost, link = status.title, "link is running");
            drop(status);
            events::publish_status(self.broker(), &self.cell);
        }
    }

    /// Returns why the link is asked to stop, if it is.
    pub fn stop_reason(&self) -> Option<StopReason> {
        *self.stop.borrow()
    }

    /// Waits until the link is asked to stop. Cancel safe.
    pub async fn stopped(&self) -> StopReason {
        wait_for_stop(&mut self.stop.clone()).await
    }

    /// Waits until the endpoints that have been dropped are closed, or for a few seconds.
    pub async fn wait_for_close(&self) {
        self.endpoint_tasks.close();
        // A broker that does not answer must not hold up a restart or the shutdown.
        let _ = timeout(CLOSE_WAIT_MAX, self.endpoint_tasks.wait()).await;
    }
}

pub(crate) async fn wait_for_stop(stop: &mut watch::Receiver<Option<StopReason>>) -> StopReason {
    let reason = stop.wait_for(Option::is_some).await.map(|reason| *reason);
    match reason {
        Ok(Some(reason)) => reason,
        _ => pending().await,
    }
}
