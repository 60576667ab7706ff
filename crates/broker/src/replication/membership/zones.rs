//! Records this node's location, and moves replicas until each group is spread over the zones.
//!
//! Groups are founded without regard to zones, because their founders must agree on the members
//! before there is a log in which they could agree on the zones. So a new cluster is spread in the
//! same way as one that gets its zones later.
//!
//! Each leader replaces one follower at a time. A move is a single change of members, so nothing is
//! stored about it: after a failure, the next leader looks at the members again.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use broker_core::metadata::{GroupId, MetadataChange};
use broker_core::placement::{Placement, ReplicaMove, improve_zones};
use cluster::{NodeId, ReplicaGroup};

use crate::replication::Replication;

const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node is dropped. It is not part of the membership task, which must go on while a
/// proposal waits for a majority.
pub(in crate::replication) async fn run(replication: Weak<Replication>) {
    while let Some(this) = replication.upgrade() {
        this.membership.observe_starts(&this);
        if !this.context().is_starting() && this.lease.is_up_to_date() {
            record_location(&this).await;
            if let Some(ReplicaMove { group, from, to }) = next_move(&this)
                && this.membership.can_vote(to)
                && this
                    .group(group)
                    .is_some_and(|own| own.replace_member(from, to))
            {
                tracing::info!(
                    group = group.0,
                    from = from.0,
                    to = to.0,
                    "moving a replica to another zone"
                );
            }
        }
        let next = this.links.tick_grid().next(TICK_INTERVAL);
        drop(this);
        tokio::time::sleep_until(next).await;
    }
}

async fn record_location(this: &Replication) {
    let (node, location) = (this.me(), &this.options.location);
    if this.engine.metadata.read().is_located_at(node, location) {
        return;
    }
    let location = location.clone();
    let change = MetadataChange::LocateNode { node, location };
    if let Err(refusal) = this.apply(&change).await {
        tracing::warn!(%refusal, "failed to record this node's zone and tags; retrying");
    }
}

/// Returns the first move of a group that this node leads. It plans those of all groups, so that
/// the leaders do not all choose the same node.
fn next_move(this: &Replication) -> Option<ReplicaMove> {
    let zones = this.engine.metadata.read().zones();
    if zones.is_empty() {
        return None;
    }
    let roster = this.engine.metadata.read().membership().clone();
    if roster.resize().is_active() {
        return None;
    }
    let mut candidates = BTreeSet::from_iter(this.membership.node_ids());
    // A node without a zone may be about to get one.
    candidates.retain(|node| {
        zones.of(*node).is_some() && (*node == this.me() || this.membership.can_lead(this, *node))
    });
    let members = this
        .used_groups()
        .map(|group| BTreeSet::from_iter(group.status().members));
    let current = Placement::from_iter((1..).map(GroupId).zip(members));
    let may_change = |group: GroupId, node: NodeId| {
        if current[&group].contains(&node) {
            this.failover.group_leader(this, group) != Some(node)
        } else {
            roster.may_auto_add(group, node)
        }
    };
    let moves = improve_zones(&mut current.clone(), &candidates, &zones, may_change);
    moves.into_iter().find(|step| is_settled(this, step.group))
}

/// Returns whether this node leads a group whose members all run, and which awaits no other change.
fn is_settled(this: &Replication, group: GroupId) -> bool {
    let Some(members) = this.group(group).and_then(|own| own.committed_members()) else {
        return false;
    };
    let target = this.membership.group_targets(this).get(&group).copied();
    let size = target.map_or(this.membership.effective_group_size(this, None), |target| {
        target.size
    });
    // An operator who replaces a member adds the new one first.
    members.len() != size + 1
        && !members.iter().any(|node| this.is_unreachable(*node))
        && this.membership.next_member_change(this, group).is_none()
}
