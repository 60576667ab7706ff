//! The queues of a compound change that are registered already, but not yet in the metadata.
//!
//! The change may bind them to an exchange that is in use. If they were registered afterwards, a message
//! could meanwhile reach neither them nor an alternate exchange.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::metadata::{MetadataEvent, QueueId};
use broker_core::settings::QueueSettings;
use parking_lot::Mutex;

/// Empty unless a change is being applied. Bounded by the size of that change.
pub(crate) struct UpcomingQueues {
    first_id: AtomicU64,
    settings: Mutex<BTreeMap<QueueId, Arc<QueueSettings>>>,
}

impl UpcomingQueues {
    pub(super) fn new() -> Self {
        Self {
            first_id: AtomicU64::new(u64::MAX),
            settings: Mutex::default(),
        }
    }

    pub(super) fn set(&self, first: QueueId, events: &[MetadataEvent]) {
        let settings = events.iter().filter_map(|event| match event {
            MetadataEvent::QueueDeclared {
                record,
                created: true,
            } => Some((record.id, record.settings.clone())),
            _ => None,
        });
        let settings: BTreeMap<_, _> = settings.collect();
        *self.settings.lock() = settings;
        self.first_id.store(first.0, Ordering::Release);
    }

    pub(super) fn clear(&self) {
        self.first_id.store(u64::MAX, Ordering::Release);
        self.settings.lock().clear();
    }

    /// Returns whether the change that is being applied, or a later one, assigns this id.
    pub(crate) fn include(&self, queue: QueueId) -> bool {
        self.first_id.load(Ordering::Acquire) <= queue.0
    }

    /// Call it under the metadata's lock, so that the queue cannot move from here to there meanwhile.
    pub(crate) fn settings_of(&self, queue: QueueId) -> Option<Arc<QueueSettings>> {
        self.settings.lock().get(&queue).cloned()
    }
}
