//! Tells the other nodes whether this one runs shovels and federation links. A node is reachable long
//! before it does, and must not be assigned any until then.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::NodeId;
use parking_lot::Mutex;

use crate::engine::Engine;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

#[derive(Default)]
pub(crate) struct LinkRunners {
    /// Whether this node runs links. Locked while that is sent, so that changes leave in order.
    own: Mutex<bool>,
    /// The reachable nodes that have announced that they run links.
    others: Mutex<BTreeSet<NodeId>>,
    started_blank: AtomicBool,
    has_inherited_links: AtomicBool,
}

impl LinkRunners {
    pub(in crate::replication) fn set_started_blank(&self, is_blank: bool) {
        self.started_blank.store(is_blank, Ordering::Relaxed);
    }

    /// Call it before this node can store a parameter. The first node of a new cluster then inherits
    /// none, so the nodes never all wait for each other.
    pub(in crate::replication) fn record_inherited_links(&self, engine: &Engine) {
        let metadata = engine.metadata.read();
        let mut parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
        if self.started_blank.load(Ordering::Relaxed) && parameters.next().is_some() {
            self.has_inherited_links.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn has_inherited_links(&self) -> bool {
        self.has_inherited_links.load(Ordering::Relaxed)
    }

    pub(in crate::replication) fn set_peer_runs_links(&self, node: NodeId, runs_links: bool) {
        let mut others = self.others.lock();
        if runs_links {
            others.insert(node);
        } else {
            others.remove(&node);
        }
    }
}

impl Replication {
    pub(crate) fn set_runs_links(&self, runs_links: bool) {
        let nodes = self.other_nodes();
        let mut own = self.link_runners.own.lock();
        *own = runs_links;
        for node in nodes {
            self.send_to(node, &Wire::RunsLinks(runs_links));
        }
    }

    /// Repeats the announcement to a node that may have missed or forgotten it.
    pub(in crate::replication) fn resend_runs_links(&self, to: NodeId) {
        let own = self.link_runners.own.lock();
        if *own {
            self.send_to(to, &Wire::RunsLinks(true));
        }
    }

    /// Returns whether another node runs links.
    pub(crate) fn peer_runs_links(&self, node: NodeId) -> bool {
        self.link_runners.others.lock().contains(&node)
    }
}
