//! Describes what a starting node is waiting for, so that the HTTP listeners can report it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::session::node::{Node, WeakNode};

/// A view of a node while `Broker::open_observed` is still running. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    node: Arc<OnceLock<WeakNode>>,
    /// What keeps a member from recovering its damaged files, or from finishing an upgrade.
    obstacle: Arc<Mutex<Option<String>>>,
    awaits_consent: Arc<AtomicBool>,
}

impl Startup {
    pub(crate) fn mark_recovered(&self, node: &Node) {
        self.node.get_or_init(|| node.downgrade());
    }

    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) {
        *self.obstacle.lock() = obstacle;
    }

    pub(crate) fn set_awaits_consent(&self, awaits_consent: bool) {
        self.awaits_consent.store(awaits_consent, Ordering::Relaxed);
    }

    /// Returns whether the node asks its operator to run `sluicemq accept-loss`.
    pub fn awaits_consent(&self) -> bool {
        self.awaits_consent.load(Ordering::Relaxed)
    }

    /// Returns one line that says what the node is waiting for.
    pub fn describe(&self) -> String {
        if let Some(obstacle) = &*self.obstacle.lock() {
            return format!("the node is starting: {obstacle}");
        }
        let node = self.node.get().and_then(WeakNode::upgrade);
        let Some(replication) = node.as_ref().and_then(|node| node.replication.as_ref()) else {
            return "the node is starting: it is recovering its data".to_owned();
        };
        let missing = replication.local.unreachable_nodes().into_iter();
        let missing: Vec<String> = missing.map(|node| format!("node {}", node.0)).collect();
        if missing.is_empty() {
            "the node is starting: it is catching up with its cluster".to_owned()
        } else {
            format!(
                "the node is starting: it is waiting for a majority of its cluster and is not \
             connected to {}; see its log for the reason",
                missing.join(", ")
            )
        }
    }
}
