//! A node out of service for a while: it lets no client in and leads no queue. It stays a member, so its logs go on.
//!
//! Knows what was asked for; must not know sockets, which watch `Broker::admission`. Forgotten when the node stops.
// rabbitmq: rabbitmq-upgrade drain, revive; rabbitmqctl suspend_listeners, resume_listeners

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// What operators asked for.
pub(crate) struct Maintenance {
    /// Whether new clients are let in.
    pub(crate) admission: watch::Sender<bool>,
    is_drained: AtomicBool,
}

impl Default for Maintenance {
    fn default() -> Self {
        Self {
            admission: watch::Sender::new(true),
            is_drained: AtomicBool::new(false),
        }
    }
}

impl Maintenance {
    pub(crate) fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    pub(crate) fn set_drained(&self, is_drained: bool) {
        self.is_drained.store(is_drained, Ordering::Relaxed);
        self.admission.send_replace(!is_drained);
    }
}
