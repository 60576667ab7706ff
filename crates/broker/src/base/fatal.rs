//! Records a fatal failure. A failed node accepts no more work and reports the reason.

use std::sync::OnceLock;

use broker_core::Refusal;
use cluster::FatalError;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct NodeFailure {
    reason: OnceLock<FatalError>,
    failed: Notify,
}

impl NodeFailure {
    /// Marks the node as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, error: FatalError) {
        let why = error.to_string();
        if self.reason.set(error).is_ok() {
            tracing::error!(why, "the node failed and no longer accepts work");
        }
        self.failed.notify_waiters();
    }

    pub(crate) fn reason(&self) -> Option<&FatalError> {
        self.reason.get()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Waits until the node has failed, and returns the reason.
    pub(crate) async fn failed(&self) -> FatalError {
        loop {
            let failed = self.failed.notified();
            if let Some(why) = self.reason.get() {
                return why.clone();
            }
            failed.await;
        }
    }

    /// Returns the refusal that clients receive.
    pub(crate) fn refusal(&self) -> Refusal {
        let reason = self.reason().map(FatalError::to_string);
        let why = reason.as_deref().unwrap_or("the node is stopping");
        Refusal::Broken { what: why.into() }
    }
}
