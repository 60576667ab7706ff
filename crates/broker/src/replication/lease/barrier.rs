//! The apply barrier, which delays the acknowledgement of a metadata change until no node can hold
//! a lease without having applied it. A client that is told of a new queue or binding may then
//! publish through any node.
//!
//! The proposing node waits for each other node until that node reports that it has applied the
//! change, the leader reports that it holds no lease, or its lease must have expired. The parent
//! module explains why that is enough.

use std::collections::{BTreeSet, HashMap};

use broker_core::metadata::{MetadataChange, MetadataOutcome};
use broker_core::{Refusal, UserName};
use cluster::{CommittedEntry, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::Lease;
use super::grant::LEASE_EXPIRED_AFTER;
use crate::base::wait::until;
use crate::replication::protocol::Wire;

/// For each other node, the highest log index up to which this node's changes need not wait for it.
/// Bounded by the number of nodes.
#[derive(Default)]
pub(in crate::replication) struct ApplyBarrier {
    passed: Mutex<HashMap<NodeId, u64>>,
    changed: Notify,
}

impl ApplyBarrier {
    /// Records that these nodes have applied the change at `index`, or cannot get a lease before
    /// they do.
    pub(super) fn pass(&self, nodes: impl IntoIterator<Item = NodeId>, index: u64) {
        let mut known = self.passed.lock();
        for node in nodes {
            let last = known.entry(node).or_default();
            *last = index.max(*last);
        }
        drop(known);
        self.changed.notify_waiters();
    }
}

impl Lease {
    /// Commits a change that the broker itself makes; see [`Lease::commit_as`].
    pub(in crate::replication) async fn commit(
        &self,
        change: &MetadataChange,
    ) -> Result<MetadataOutcome, Refusal> {
        self.commit_as(change, None).await
    }

    /// Commits a change. When this returns, every node that holds a lease has applied it.
    pub(in crate::replication) async fn commit_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        let (index, outcome) = self.local.engine.commit(change, author).await?;
        self.wait_for_apply_barrier(index).await;
        self.local.engine.metadata.on_barrier_passed(index);
        Ok(outcome)
    }

    /// See [`ApplyBarrier::pass`].
    pub(in crate::replication) fn pass_barrier(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        index: u64,
    ) {
        self.apply_barrier.pass(nodes, index);
    }

    /// Waits until no other node can hold a lease without having applied the change at `index`,
    /// which this node proposed.
    async fn wait_for_apply_barrier(&self, index: u64) {
        let all_applied = until(&self.apply_barrier.changed, || {
            self.awaited_nodes(index).is_empty()
        });
        if timeout(LEASE_EXPIRED_AFTER, all_applied).await.is_err() {
            for node in self.awaited_nodes(index) {
                tracing::info!(
                    node = node.0,
                    index,
                    "timed out waiting for a node to apply a metadata change"
                );
            }
        }
    }

    fn awaited_nodes(&self, index: u64) -> Vec<NodeId> {
        let mut others = self.local.other_nodes();
        let known = self.apply_barrier.passed.lock();
        others.retain(|node| known.get(node).is_none_or(|last| *last < index));
        others
    }

    /// Notifies the nodes that proposed the changes of an entry that this node has applied it. The
    /// leader also tells them which nodes hold no lease and need not be waited for.
    pub(in crate::replication) fn notify_applied(
        &self,

        proposers: BTreeSet<u64>,
        entry: &CommittedEntry,
    ) {
        let index = entry.index;
        let without_lease = if entry.leading {
            self.nodes_without_lease()
        } else {
            Vec::new()
        };
        for proposer in proposers.into_iter().map(NodeId) {
            if proposer == self.local.me() {
                self.apply_barrier
                    .pass(without_lease.iter().copied(), index);
                continue;
            }
            self.local
                .send_to(proposer, &Wire::MetadataApplied { index });
            if !without_lease.is_empty() {
                let nodes = without_lease.clone();
                self.local
                    .send_to(proposer, &Wire::WithoutLease { index, nodes });
            }
        }
    }
}
