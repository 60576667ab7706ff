//! Holds the permissions of the external users whose requests this node has forwarded, until the
//! requests are answered. [`crate::cluster::peers::delegation`] explains why.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::PermissionSource;
use parking_lot::Mutex;

use crate::base::time::now_ms;

pub(crate) struct Delegations {
    next_number: AtomicU64,
    open: Mutex<HashMap<u64, PermissionSource>>,
}

impl Default for Delegations {
    fn default() -> Self {
        Self {
            // A leader may still use a number from before this node's restart.
            next_number: AtomicU64::new(now_ms().saturating_mul(1_000)),
            open: Mutex::default(),
        }
    }
}

impl Delegations {
    /// Stores permissions, and returns their number.
    pub(crate) fn insert(&self, permissions: PermissionSource) -> u64 {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.open.lock().insert(number, permissions);
        number
    }

    pub(crate) fn get(&self, number: u64) -> Option<PermissionSource> {
        self.open.lock().get(&number).cloned()
    }

    pub(crate) fn remove(&self, number: u64) {
        self.open.lock().remove(&number);
    }
}
