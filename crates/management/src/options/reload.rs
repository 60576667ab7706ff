//! The channel through which the HTTP API requests a reload of the configuration and policy files.
//!
//! The `server` crate owns the files and performs the reload. It receives requests and publishes
//! the result through [`ReloadRequests`]. The API uses the matching [`ReloadHandle`].

use std::sync::Arc;

use management_api::ReloadStatus;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued requests. Further requests get the current status immediately.
const REQUESTS_MAX: usize = 16;

/// Requests reloads and reads the result of the last one. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReloadHandle {
    requests: mpsc::Sender<oneshot::Sender<()>>,
    status: Arc<Mutex<ReloadStatus>>,
    settings: Arc<Mutex<Option<Value>>>,
}

/// The receiving end of a [`ReloadHandle`]: yields reload requests and publishes the status.
#[derive(Debug)]
pub struct ReloadRequests {
    requests: mpsc::Receiver<oneshot::Sender<()>>,
    status: Arc<Mutex<ReloadStatus>>,
    settings: Arc<Mutex<Option<Value>>>,
}

/// Creates both ends of the reload channel.
pub fn reload_channel() -> (ReloadHandle, ReloadRequests) {
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let status = Arc::<Mutex<ReloadStatus>>::default();
    let reload_handle = ReloadHandle {
        requests: sender,
        status: status.clone(),
        settings: Arc::default(),
    };
    let requests = ReloadRequests {
        requests,
        status,
        settings: reload_handle.settings.clone(),
    };
    (reload_handle, requests)
}

impl ReloadHandle {
    /// Returns the result of the most recent load.
    pub fn status(&self) -> ReloadStatus {
        self.status.lock().clone()
    }

    /// Returns the settings in effect, or `None` while they are those of the start.
    pub(crate) fn settings(&self) -> Option<Value> {
        self.settings.lock().clone()
    }

    /// Requests a reload, waits for it and returns the result.
    pub(crate) async fn reload(&self) -> ReloadStatus {
        let (done, waiting) = oneshot::channel();
        if self.requests.try_send(done).is_ok() {
            // The sender is dropped without a reply if the broker is stopping.
            let _ = waiting.await;
        }
        self.status()
    }
}

impl ReloadRequests {
    /// Waits for the next request, forever if none can come. The requester is notified when the
    /// returned sender is used or dropped. This method is cancel safe.
    pub async fn next(&mut self) -> oneshot::Sender<()> {
        match self.requests.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }

    /// Replaces the settings that the API reports. Secrets must already be masked.
    pub fn set_settings(&self, settings: Value) {
        *self.settings.lock() = Some(settings);
    }

    /// Updates the status that the API reports.
    pub fn update_status(&self, change: impl FnOnce(&mut ReloadStatus)) {
        change(&mut self.status.lock());
    }
}
