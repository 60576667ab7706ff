//! Records whether this node has started with an empty directory, and has received the definitions
//! of shovels and federation links from its cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::engine::Engine;

#[derive(Default)]
pub(crate) struct InheritedLinks {
    started_blank: AtomicBool,
    has_any: AtomicBool,
}

impl InheritedLinks {
    pub(super) fn set_started_blank(&self, is_blank: bool) {
        self.started_blank.store(is_blank, Ordering::Relaxed);
    }

    /// Call it before this node can store a parameter. The first node of a new cluster then inherits
    /// none, so the nodes never all wait for each other.
    pub(super) fn record(&self, engine: &Engine) {
        let metadata = engine.metadata.read();
        let mut parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
        if self.started_blank.load(Ordering::Relaxed) && parameters.next().is_some() {
            self.has_any.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }
}
