//! The channel through which the HTTP API requests a reload of the configuration and policy files.
//!
//! The `server` crate owns the files and performs the reload. It receives requests and publishes
//! the result through [`ReloadRequests`]. The API uses the matching [`ReloadHandle`].

use std::sync::Arc;

use management_api::{AwaitedConsent, ReloadStatus};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued requests. Further requests get the current status immediately.
const REQUESTS_MAX: usize = 16;
/// The number of losses or differences that a fault or a problem lists.
const LISTED_MAX: usize = 3;
/// The number of losses that the status lists for each set that waits.
const AWAITED_LOSSES_MAX: usize = 100;

/// How a node's files relate to those that are in effect in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileAgreement {
    /// They are the same.
    #[default]
    InEffect,
    /// The cluster has later ones.
    Superseded,
    /// The cluster has some, and the node has none.
    Missing,
}

/// The agreement of each kind of file that changes the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SupersededFiles {
    /// The policy files.
    pub policies: FileAgreement,
    /// The files of shovels and federation upstreams.
    pub links: FileAgreement,
    /// The definitions that are imported at a start.
    pub definitions: FileAgreement,
    /// The id with which an operator can have the superseded policy files, or else links, applied.
    pub accept_id: Option<String>,
}

/// How the broker differs from a valid set of policy files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FileDifferences {
    /// It is as they say.
    #[default]
    None,
    /// They are not applied, because that would destroy stored messages.
    AwaitingConsent {
        /// Identifies the files and these losses.
        id: String,
        /// A sentence for each loss.
        losses: Vec<String>,
    },
    /// They have been applied. Has a sentence for each object that differs.
    Drift(Vec<String>),
}

/// The fault of a node whose policy files have been replaced by those of another.
const POLICIES_SUPERSEDED: &str =
    "another node has applied different policy files; give all nodes the same files";
const LINKS_SUPERSEDED: &str =
    "another node has applied different shovels or upstreams; give all nodes the same files";

/// Joins the first few sentences, and counts the others.
pub(crate) fn first_of(sentences: &[String]) -> String {
    let (first, others) = sentences.split_at(sentences.len().min(LISTED_MAX));
    match others.len() {
        0 => first.join("; "),
        count => format!("{} (and {count} more)", first.join("; ")),
    }
}

/// Requests reloads and reads the result of the last one. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReloadHandle {
    requests: mpsc::Sender<oneshot::Sender<()>>,
    status: Arc<Mutex<ReloadStatus>>,
    settings: Arc<Mutex<Option<Value>>>,
    superseded: Arc<Mutex<SupersededFiles>>,
    differences: Arc<Mutex<Vec<FileDifferences>>>,
}

/// The receiving end of a [`ReloadHandle`]: yields reload requests and publishes the status.
#[derive(Debug)]
pub struct ReloadRequests {
    requests: mpsc::Receiver<oneshot::Sender<()>>,
    status: Arc<Mutex<ReloadStatus>>,
    settings: Arc<Mutex<Option<Value>>>,
    superseded: Arc<Mutex<SupersededFiles>>,
    differences: Arc<Mutex<Vec<FileDifferences>>>,
}

/// Creates both ends of the reload channel.
pub fn reload_channel() -> (ReloadHandle, ReloadRequests) {
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let status = Arc::<Mutex<ReloadStatus>>::default();
    let reload_handle = ReloadHandle {
        requests: sender,
        status: status.clone(),
        settings: Arc::default(),
        superseded: Arc::default(),
        differences: Arc::default(),
    };
    let requests = ReloadRequests {
        requests,
        status,
        settings: reload_handle.settings.clone(),
        superseded: reload_handle.superseded.clone(),
        differences: reload_handle.differences.clone(),
    };
    (reload_handle, requests)
}

impl ReloadHandle {
    /// Returns the result of the most recent load. Files that are superseded or wait for consent
    /// count as faults.
    pub fn status(&self) -> ReloadStatus {
        let (mut status, superseded) = (self.load_status(), self.superseded());
        if superseded.policies == FileAgreement::Superseded {
            status.policies.faults.push(POLICIES_SUPERSEDED.to_owned());
        }
        for differences in self.differences() {
            if let FileDifferences::AwaitingConsent { id, losses } = differences {
                status.policies.faults.push(format!(
                    "the policy files wait for consent, because {}; correct them, or run `sluicectl policy accept {id}`",
                    first_of(&losses)
                ));
                status.awaiting_consent.push(AwaitedConsent {
                    id,
                    loss_count: losses.len(),
                    losses: losses.into_iter().take(AWAITED_LOSSES_MAX).collect(),
                });
            }
        }
        if superseded.links == FileAgreement::Superseded {
            status
                .configuration
                .faults
                .push(LINKS_SUPERSEDED.to_owned());
        }
        status
    }

    /// Like [`Self::status`], with only the errors in the files themselves.
    pub(crate) fn load_status(&self) -> ReloadStatus {
        self.status.lock().clone()
    }

    pub(crate) fn superseded(&self) -> SupersededFiles {
        self.superseded.lock().clone()
    }

    pub(crate) fn differences(&self) -> Vec<FileDifferences> {
        self.differences.lock().clone()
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

    /// Replaces the agreement of the files that the API reports.
    pub fn set_superseded(&self, superseded: SupersededFiles) {
        *self.superseded.lock() = superseded;
    }

    /// Replaces the differences from each set of policy files that the API reports.
    pub fn set_differences(&self, differences: Vec<FileDifferences>) {
        *self.differences.lock() = differences;
    }

    /// Updates the status that the API reports.
    pub fn update_status(&self, change: impl FnOnce(&mut ReloadStatus)) {
        change(&mut self.status.lock());
    }
}
