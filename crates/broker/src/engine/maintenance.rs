//! Maintenance mode. A drained node accepts no clients and leads no queues. It remains a cluster
//! member, so it keeps replicating its logs.
//!
//! This module only stores what the operator requested. The listeners follow it by watching
//! `Broker::admission`. The state is not persisted across restarts.
// rabbitmq: rabbitmq-upgrade drain, revive; rabbitmqctl suspend_listeners, resume_listeners

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// The maintenance state that an operator has requested.
pub(crate) struct Maintenance {
    /// Whether new client connections are accepted.
    pub(crate) accepts_clients: watch::Sender<bool>,
    is_drained: AtomicBool,
}

impl Default for Maintenance {
    fn default() -> Self {
        Self {
            accepts_clients: watch::Sender::new(true),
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
        self.accepts_clients.send_replace(!is_drained);
    }
}
