//! Metadata leases, which let a node serve from its own copy of the metadata without missing an
//! acknowledged change.
//!
//! Every node routes messages and checks permissions with its local copy, which lags behind the
//! log. But a client that has been told that its queue or binding exists may use it at once through
//! any node. Leases give that guarantee without a round trip to the metadata leader for each
//! operation.
//!
//! Four or five times a second, each node requests a lease from the metadata leader (`renew`). The
//! leader responds only while a majority has recently confirmed its leadership. It records the time
//! of the grant and returns the last index of its log (`grant`). Once the node has applied the log
//! up to that index, it holds a lease until 0.9 s after it *sent* the request.
//!
//! A change is acknowledged to its client only after it has passed the *apply barrier* (`barrier`).
//! For each other node, one of these must hold:
//!
//! - The node has reported that it has applied the change.
//! - The leader has reported that the node holds no lease.
//! - One second has passed since the proposing node applied the change.
//!
//! This is safe because a lease that is granted after the change entered the log takes effect only
//! once the node has applied the change, and any lease that was granted earlier expires within
//! 0.9 s. A new leader does not know the grants of its predecessor, so for its first second it
//! assumes that every node holds a lease. Each node measures time on its own monotonic clock. The
//! clocks need not agree, but they must run at about the same rate.
//!
//! A node without a lease is *catching up*, and makes client requests wait. After four seconds it
//! is *cut off*: it serves from its possibly stale copy, but does not confirm publishes that a
//! missed change could have routed differently. It first marks where its classic queues' new messages
//! begin (`mark`), because a missed change may have deleted those queues.
//!
//! [`Lease`] owns the state, and the modules add their methods to it.

use std::sync::Arc;
use std::sync::Weak;

use super::local_node::LocalNode;

mod barrier;
pub(super) mod grant;
mod mark;
mod renew;

/// This node's lease, the leases that it has granted, and the changes that wait for other nodes.
pub(crate) struct Lease {
    local: Arc<LocalNode>,
    weak_self: Weak<Self>,
    apply_barrier: barrier::ApplyBarrier,
    granted_leases: grant::GrantedLeases,
    metadata_lease: renew::MetadataLease,
}

impl Lease {
    pub(in crate::replication) fn new(local: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            local: local.clone(),
            weak_self: weak_self.clone(),
            apply_barrier: Default::default(),
            granted_leases: Default::default(),
            metadata_lease: Default::default(),
        })
    }
}
