//! Ends the waits of dead letters. The parent module has the table of these waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use broker_core::metadata::{Binding, Destination};
use broker_core::{Timestamp, VhostName};

use super::default_queue::RETRY_DELAY;
use crate::engine::Engine;
use crate::queue::Queue;
use crate::queue::dead_letter::waits::DeadLetterWait::{
    self, DefaultQueue, DiskSpace, Lease, Room, Target,
};

/// When held dead letters are retried, in seconds after the last reconnect or lost leader. The later
/// retries allow for a node that is slow to start.
const TARGET_RETRIES_S: [u64; 4] = [1, 3, 8, 20];

/// The schedule of those retries. It counts changes of the clock's second, so a jump counts as one.
#[derive(Default)]
pub(crate) struct TargetRetries {
    second: AtomicU64,
    since_change_s: AtomicU64,
}

impl TargetRetries {
    /// Called after a reconnect, and when a leader was lost with batches of this node.
    pub(crate) fn restart(&self) {
        self.since_change_s.store(0, Relaxed);
    }

    fn tick(&self, now: Timestamp) -> bool {
        self.second.swap(now.0 / 1_000, Relaxed) != now.0 / 1_000
            && TARGET_RETRIES_S.contains(&(self.since_change_s.fetch_add(1, Relaxed) + 1))
    }
}

impl Engine {
    /// Resends the dead letters whose wait has ended, whatever its reason. Called on each tick.
    /// Returns the vhosts whose default dead-letter queue has to be created first.
    pub(crate) fn tick_dead_letters(&self, now: Timestamp) -> BTreeSet<VhostName> {
        if self.context.is_clustered() && self.target_retries.tick(now) {
            self.end_wait(Target, |_, _| true);
        }
        self.end_wait(Lease, |_, _| self.has_lease());
        // Each retry reads all that wait, so it must not follow every message that leaves.
        let is_due = |since: Timestamp| now.0.abs_diff(since.0) >= RETRY_DELAY.0;
        self.end_wait(DiskSpace, |_, since| {
            is_due(since) && !self.has_disk_alarm()
        });
        self.end_wait(Room, |source, since| {
            let room = self.context.dead_letter_room.measured(&source.vhost);
            is_due(since) && room.is_none_or(|room| room.bytes <= room.space.ample_bytes())
        });
        let mut missing = BTreeSet::new();
        self.end_wait(DefaultQueue, |source, not_before| {
            if self.context.is_remote(source) {
                // This only clears its list.
                return true;
            }
            if self.default_queue_of(&source.vhost).is_none() {
                missing.insert(source.vhost.clone());
                return false;
            }
            // A clock that was set back must not postpone the retry.
            not_before <= now || not_before > now + RETRY_DELAY + RETRY_DELAY
        });
        missing
    }

    /// Retries the held dead letters of a vhost, because a new exchange may have given them a
    /// route.
    pub(in crate::engine) fn retry_dead_letters(&self, vhost: &VhostName) {
        self.end_wait(Target, |source, _| source.vhost == *vhost);
    }

    /// Retries those that a new queue or binding may have given a route.
    pub(in crate::engine) fn try_held_routes(&self, vhost: &VhostName, binding: Option<&Binding>) {
        // Such a binding can tell apart dead letters with the same routing keys.
        let reads_headers = |binding: &Binding| {
            !binding.arguments.is_empty() || !matches!(binding.destination, Destination::Queue(_))
        };
        if binding.is_some_and(reads_headers) {
            return self.retry_dead_letters(vhost);
        }
        for (id, _) in self.context.waiting_sources.of(Target) {
            match self.context.queue(id) {
                None => self.context.waiting_sources.remove(Target, id),
                Some(source) if source.vhost == *vhost => self.with_queue(&source, |deferred| {
                    source.try_held_routes(&self.context, deferred)
                }),
                Some(_) => {}
            }
        }
    }

    /// Ends a wait in the queues that `is_due` selects. It gets the earliest time of their retry.
    fn end_wait(&self, wait: DeadLetterWait, mut is_due: impl FnMut(&Queue, Timestamp) -> bool) {
        for (id, at) in self.context.waiting_sources.of(wait) {
            match self.context.queue(id) {
                None => self.context.waiting_sources.remove(wait, id),
                Some(source) if is_due(&source, at) => self.resend_dead_letters(&source, wait),
                Some(_) => {}
            }
        }
    }

    /// Resends the dead letters of one queue that wait for this reason.
    pub(crate) fn resend_dead_letters(&self, source: &Arc<Queue>, wait: DeadLetterWait) {
        self.with_queue(source, |deferred| {
            source.end_dead_letter_wait(&self.context, wait, deferred)
        });
    }

    pub(super) fn has_lease(&self) -> bool {
        self.cluster().is_none_or(|cluster| cluster.is_up_to_date())
    }
}
