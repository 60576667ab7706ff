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

use super::Lease;
use crate::replication::protocol::Wire;

/// How long a lease is valid, counted from its request.
pub(in crate::replication) const LEASE_DURATION: Duration = Duration::from_millis(900);
/// The time after which other nodes may assume that a lease has expired.
pub(super) const LEASE_EXPIRED_AFTER: Duration = Duration::from_secs(1);
const _: () = assert!(LEASE_DURATION.as_nanos() < LEASE_EXPIRED_AFTER.as_nanos());

/// The leases that this node granted in the last term in which it led the metadata group.
#[derive(Default)]
pub(in crate::replication) struct GrantedLeases(Mutex<Option<TermGrants>>);

struct TermGrants {
    term: u64,
    /// When this record was created. Until then, the previous leader may have granted a lease to
    /// any node.
    created_at: Instant,
    /// When each node was last granted a lease. Bounded by the number of nodes.
    granted_at: HashMap<NodeId, Instant>,
}

impl GrantedLeases {
    fn with_term<T>(&self, term: u64, now: Instant, then: impl FnOnce(&mut TermGrants) -> T) -> T {
        let mut given = self.0.lock();
        given.take_if(|given| given.term != term);
        then(given.get_or_insert_with(|| TermGrants {
            term,
            created_at: now,
            granted_at: HashMap::new(),
        }))
    }

    fn grant(&self, term: u64, node: NodeId, now: Instant) {
        self.with_term(term, now, |given| given.granted_at.insert(node, now));
    }

    fn may_hold_lease(&self, term: u64, node: NodeId, now: Instant) -> bool {
        self.with_term(term, now, |given| {
            now < *given.granted_at.get(&node).unwrap_or(&given.created_at) + LEASE_EXPIRED_AFTER
        })
    }
}

impl Lease {
    /// Handles a lease request, which may come from this node itself.
    pub(in crate::replication) fn on_lease_request(&self, from: NodeId, requested_ms: u64) {
        let Some(metadata) = self
            .local
            .metadata_group()
            .filter(|group| group.has_quorum_lease())
        else {
            return;
        };
        self.granted_leases
            .grant(metadata.status().term, from, Instant::now());
        // Read after the grant is recorded, so that the index covers every change for which the
        // node was reported to hold no lease.
        let last_index = metadata.status().last_index;
        if from == self.local.me() {
            return self.on_lease_grant(from, requested_ms, last_index);
        }
        self.local.send_unreliably(
            from,
            &Wire::LeaseGrant {
                requested_ms,
                last_index,
            },
        );
    }

    /// Returns the other nodes that hold no lease, and so cannot get one before they have applied
    /// everything that is in the log now. Only meaningful on the leader.
    pub(super) fn nodes_without_lease(&self) -> Vec<NodeId> {
        let Some(metadata) = self.local.metadata_group() else {
            return Vec::new();
        };
        let (term, now) = (metadata.status().term, Instant::now());
        let mut others = self.local.other_nodes();
        others.retain(|node| !self.granted_leases.may_hold_lease(term, *node, now));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_assumes_that_all_nodes_hold_a_lease_until_those_expire() {
        let (leases, began) = (GrantedLeases::default(), Instant::now());
        let (requesting, silent) = (NodeId(2), NodeId(3));
        assert!(leases.may_hold_lease(4, silent, began));
        leases.grant(4, requesting, began + LEASE_DURATION);
        assert!(leases.may_hold_lease(4, requesting, began + LEASE_EXPIRED_AFTER));
        assert!(!leases.may_hold_lease(4, silent, began + LEASE_EXPIRED_AFTER));
        assert!(!leases.may_hold_lease(4, requesting, began + 2 * LEASE_EXPIRED_AFTER));
        assert!(leases.may_hold_lease(6, silent, began + 2 * LEASE_EXPIRED_AFTER));
    }
}
