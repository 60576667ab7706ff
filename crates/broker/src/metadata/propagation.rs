//! Knows which queues, exchanges and bindings of this node's metadata the other nodes have too.
//!
//! A client that is told that its binding exists may publish through any node. But this node can have
//! applied a creation that has not passed the apply barrier yet. A redeclaration of such an object is
//! therefore logged. It passes the barrier itself, and so the next one needs no entry.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::metadata::MetadataEvent;
use rustc_hash::FxBuildHasher;

/// Objects share a slot by their hashes. That only costs a log entry when one of them is new.
const SLOTS: usize = 4_096;

pub(super) struct Propagation {
    /// The log index up to which no node can hold a lease without having applied the changes.
    reached: AtomicU64,
    /// For each slot, the last index at which one of its objects was created.
    created_at: Vec<AtomicU64>,
    /// The last index at which any object may have been created.
    all_created_at: AtomicU64,
}

impl Propagation {
    pub(super) fn new() -> Self {
        Self {
            reached: AtomicU64::new(0),
            created_at: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            all_created_at: AtomicU64::new(0),
        }
    }

    /// Records what the entry at `index` creates. Call it before readers can see that.
    pub(super) fn record(&self, index: u64, events: &[MetadataEvent]) {
        for event in events {
            if let Some((slot, true)) = slot_of(event) {
                self.created_at[slot].fetch_max(index, Ordering::AcqRel);
            } else if matches!(event, MetadataEvent::VhostPut { created: true, .. }) {
                // Its standard exchanges have no events.
                self.record_all(index);
            }
        }
    }

    /// Like [`Self::record`], for changes whose events are unknown.
    pub(super) fn record_all(&self, index: u64) {
        self.all_created_at.fetch_max(index, Ordering::AcqRel);
    }

    pub(super) fn reach(&self, index: u64) {
        self.reached.fetch_max(index, Ordering::AcqRel);
    }

    /// Returns whether the creation of the object that an event declares has passed the barrier.
    pub(super) fn have_object_of(&self, event: &MetadataEvent) -> bool {
        slot_of(event).is_some_and(|(slot, _)| {
            let created_at = self.created_at[slot].load(Ordering::Acquire);
            created_at.max(self.all_created_at.load(Ordering::Acquire))
                <= self.reached.load(Ordering::Acquire)
        })
    }
}

/// Returns the slot of the object that an event declares, and whether that is new.
fn slot_of(event: &MetadataEvent) -> Option<(usize, bool)> {
    let (names, created): ([&str; 4], bool) = match event {
        MetadataEvent::QueueDeclared { record, created } => (
            [record.vhost.as_str(), "", record.name.as_str(), ""],
            *created,
        ),
        MetadataEvent::ExchangeDeclared { record, created } => (
            [record.vhost.as_str(), record.name.as_str(), "", ""],
            *created,
        ),
        MetadataEvent::Bound {
            vhost,
            binding,
            created,
        } => {
            let (source, destination) = (binding.source.as_str(), binding.destination.name());
            (
                [vhost.as_str(), source, destination, &*binding.key],
                *created,
            )
        }
        _ => return None,
    };
    let slot = FxBuildHasher.hash_one(names) % SLOTS as u64;
    Some((slot as usize, created))
}
