//! Keeps the remembered deduplication keys within their share of the memory of the node and of each
//! vhost. Every replica does this by its own node's limits.

use std::sync::Arc;

use broker_core::VhostName;
use broker_core::work_queue::remembered_keys_max;
use rustc_hash::FxHashMap;

use super::Engine;
use crate::queue::Queue;

impl Engine {
    /// Called on each tick of the flow monitor.
    pub(super) fn enforce_key_shares(&self) {
        for queue in self.set_key_shares() {
            // This lets a leader report the incident.
            self.with_queue(&queue, |deferred| {
                queue.enforce_rules(&self.context, deferred)
            });
            self.refresh_size(&queue);
        }
    }

    /// Gives each queue that remembers keys its share, and returns those that had more. It runs no
    /// queue rule, so a replay can call it.
    pub(crate) fn set_key_shares(&self) -> Vec<Arc<Queue>> {
        let mut cut = Vec::new();
        let context = &self.context;
        let listed = std::mem::take(&mut *context.queues_with_keys.lock());
        let mut by_vhost: FxHashMap<VhostName, Vec<_>> = FxHashMap::default();
        let mut on_node = Vec::new();
        for queue in listed.into_iter().filter_map(|id| context.queue(id)) {
            let keys = queue.with_state_unloaded(|state| state.machine.remembered_keys());
            let keys = keys.unwrap_or(0);
            on_node.push(keys);
            let of_vhost = by_vhost.entry(queue.vhost.clone()).or_default();
            of_vhost.push((queue, keys));
        }
        let node_limit = context.flow.memory.producer_pool().meter.limit();
        let node_share = remembered_keys_max(node_limit, &mut on_node);
        for (vhost, queues) in by_vhost {
            let limit = self.metadata.read().memory_limit(&vhost);
            let mut in_vhost = Vec::from_iter(queues.iter().map(|(_, keys)| *keys));
            let share = remembered_keys_max(limit.filter(|bytes| *bytes > 0), &mut in_vhost);
            // A queue without any key would leave the list, and never get a larger share.
            let share = share.min(node_share).max(1);
            for (queue, keys) in queues {
                queue.with_state_unloaded(|state| {
                    state.machine.set_key_share(share);
                    queue.request_key_share(context, state);
                });
                if keys > share {
                    cut.push(queue);
                }
            }
        }
        cut
    }
}
