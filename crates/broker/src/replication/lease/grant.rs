//! The leader's side of metadata leases. It responds to each request with the last index of its
//! log, and records when it granted a lease to each node.
//!
//! A node that has applied the log up to that index may serve for [`LEASE_DURATION`], counted from
//! when it sent the request (`renew`).

use std::collections::HashMap;
use std::time::Duration;

use cluster::{NodeId, ReplicaGroup};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// How long a lease is valid, counted from its request.
pub(super) const LEASE: Duration = Duration::from_millis(900);
/// The time after which other nodes may assume that a lease has expired.
pub(super) const LEASE_OVER: Duration = Duration::from_secs(1);
const _: () = assert!(LEASE.as_nanos() < LEASE_OVER.as_nanos());

/// The leases that this node granted in the last term in which it led the metadata group.
#[derive(Default)]
pub(in crate::replication) struct Leases(Mutex<Option<Given>>);

struct Given {
    term: u64,
    /// When this record was created. Until then, the previous leader may have granted a lease to
    /// any node.
    began: Instant,
    /// When each node was last granted a lease. Bounded by the number of nodes.
    last: HashMap<NodeId, Instant>,
}

impl Leases {
    fn of_term<T>(&self, term: u64, now: Instant, then: impl FnOnce(&mut Given) -> T) -> T {
        let mut given = self.0.lock();
        given.take_if(|given| given.term != term);
        then(given.get_or_insert_with(|| Given {
            term,
            began: now,
            last: HashMap::new(),
        }))
    }

    fn give(&self, term: u64, node: NodeId, now: Instant) {
        self.of_term(term, now, |given| given.last.insert(node, now));
    }

    fn may_hold_one(&self, term: u64, node: NodeId, now: Instant) -> bool {
        self.of_term(term, now, |given| {
            now < *given.last.get(&node).unwrap_or(&given.began) + LEASE_OVER
        })
    }
}

impl Replication {
    /// Handles a lease request, which may come from this node itself.
    pub(in crate::replication) fn asked_how_far(&self, from: NodeId, asked_ms: u64) {
        let Some(metadata) = self.metadata().filter(|group| group.leads_surely()) else {
            return;
        };
        self.leases
            .give(metadata.status().term, from, Instant::now());
        // Read after the grant is recorded, so that the index covers every change for which the
        // node was reported to hold no lease.
        let last_index = metadata.status().last_index;
        if from == self.me() {
            return self.heard_how_far(from, asked_ms, last_index);
        }
        self.say(
            from,
            &Wire::SoFar {
                asked_ms,
                last_index,
            },
        );
    }

    /// Returns the other nodes that hold no lease, and so cannot get one before they have applied
    /// everything that is in the log now. Only meaningful on the leader.
    pub(super) fn nodes_without_lease(&self) -> Vec<NodeId> {
        let Some(metadata) = self.metadata() else {
            return Vec::new();
        };
        let (term, now) = (metadata.status().term, Instant::now());
        let mut others = self.other_nodes();
        others.retain(|node| !self.leases.may_hold_one(term, *node, now));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_takes_everybody_for_a_holder_and_then_only_those_who_ask() {
        let (leases, began) = (Leases::default(), Instant::now());
        let (asking, silent) = (NodeId(2), NodeId(3));
        assert!(leases.may_hold_one(4, silent, began));
        leases.give(4, asking, began + LEASE);
        assert!(leases.may_hold_one(4, asking, began + LEASE_OVER));
        assert!(!leases.may_hold_one(4, silent, began + LEASE_OVER));
        assert!(!leases.may_hold_one(4, asking, began + 2 * LEASE_OVER));
        assert!(leases.may_hold_one(6, silent, began + 2 * LEASE_OVER));
    }
}
