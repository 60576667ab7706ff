//! Records a fatal storage failure. A failed node accepts no more work and reports the reason.

use std::sync::OnceLock;

use broker_core::Refusal;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct NodeFailure {
    reason: OnceLock<String>,
    failed: Notify,
}

impl NodeFailure {
    /// Marks the node as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, why: &str) {
        if self.reason.set(why.to_owned()).is_ok() {
            tracing::error!(why, "the node failed and no longer accepts work");
        }
        self.failed.notify_waiters();
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Waits until the node has failed, and returns the reason.
    pub(crate) async fn failed(&self) -> String {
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
        let why = self
            .reason
            .get()
            .map_or("the node is stopping", String::as_str);
        Refusal::Broken { what: why.into() }
    }
}
