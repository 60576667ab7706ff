//! Ends the waits of dead letters. The parent module has the table of these waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use broker_core::metadata::{Binding, Destination};
use broker_core::queue::DEAD_LETTER_RETRY_MS;
use broker_core::{Millis, Timestamp, VhostName};

use super::default_queue::RETRY_DELAY;
use crate::engine::Engine;
use crate::log::held_route::HeldRoute;
use crate::queue::Queue;
use crate::queue::dead_letter::waits::DeadLetterWait::{
    self, DefaultQueue, DiskSpace, Lease, Refusal, Room, Target,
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
        self.end_wait(Refusal, |_, not_before| {
            not_before <= now || not_before > now + Millis(DEAD_LETTER_RETRY_MS)
        });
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

    /// Retries the held dead letters that may get to a new exchange.
    pub(in crate::engine) fn retry_for_exchange(&self, vhost: &VhostName, exchange: &str) {
        self.end_wait(Target, |source, _| self.may_pass(source, vhost, exchange));
    }

    /// Retries those that a new binding may have given a route.
    pub(in crate::engine) fn retry_for_binding(&self, vhost: &VhostName, binding: &Binding) {
        let exchange = binding.source.as_str();
        // Such a binding can tell apart dead letters with the same routing keys.
        if !binding.arguments.is_empty() || !matches!(binding.destination, Destination::Queue(_)) {
            return self.retry_for_exchange(vhost, exchange);
        }
        for source in self.held_sources_through(vhost, exchange) {
            self.with_queue(&source, |deferred| {
                source.try_held_routes(&self.context, |_| true, deferred)
            });
        }
    }

    /// Retries those that the default exchange may route to a new queue, which has no other binding.
    pub(in crate::engine) fn retry_for_queue(&self, vhost: &VhostName, name: &str) {
        let own_route = HeldRoute::of_key(name.as_bytes());
        for source in self.held_sources_through(vhost, "") {
            let settings = self.settings_of(&source);
            if (settings.dead_letter_routing_key.as_deref()).is_some_and(|key| key != name) {
                continue;
            }
            let may_match = |route| route == own_route || !matches!(route, HeldRoute::Key(_));
            self.with_queue(&source, |deferred| {
                source.try_held_routes(&self.context, may_match, deferred)
            });
        }
    }

    /// Returns the queues whose held dead letters may pass through this exchange.
    fn held_sources_through(&self, vhost: &VhostName, exchange: &str) -> Vec<Arc<Queue>> {
        let mut sources = Vec::new();
        for (id, _) in self.context.waiting_sources.of(Target) {
            match self.context.queue(id) {
                None => self.context.waiting_sources.remove(Target, id),
                Some(source) if self.may_pass(&source, vhost, exchange) => sources.push(source),
                Some(_) => {}
            }
        }
        sources
    }

    /// Returns whether the dead letters of `source` may pass through this exchange. It reads no message.
    fn may_pass(&self, source: &Queue, vhost: &VhostName, exchange: &str) -> bool {
        if source.vhost != *vhost {
            return false;
        }
        let settings = self.settings_of(source);
        let Some(first) = &settings.dead_letter_exchange else {
            return false;
        };
        let metadata = self.metadata.read();
        (metadata.vhost(vhost)).is_ok_and(|own| own.leads_to(first.as_str(), exchange))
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

    pub(in crate::engine) fn has_lease(&self) -> bool {
        self.cluster().is_none_or(|cluster| cluster.is_up_to_date())
    }
}
