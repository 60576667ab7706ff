//! Shrinks a replica group again when the queues for which it has grown are deleted.
//!
//! The size of a group does not show why it has more members than its queues ask for: an operator may
//! have chosen them, or lowered `cluster.group_size`. So its leader logs the members before it adds one
//! beyond the default size, and later removes only as many as were added.

use broker_core::metadata::{GroupId, MetadataChange};
use cluster::{MemberChange, NodeId, ReplicaGroup};

use crate::replication::Replication;

/// Returns the change that the leader of a group starts now, given the one that reconciliation wants.
/// It may propose a metadata change instead.
pub(super) fn advance(
    this: &Replication,
    number: GroupId,
    wanted: Option<MemberChange>,
) -> Option<MemberChange> {
    let is_enlarged = this.engine.metadata.read().membership().is_enlarged(number);
    match wanted {
        Some(MemberChange::Add(_)) if !is_enlarged => {
            let group = this.group(number)?;
            if group.status().members.len() < this.membership.effective_group_size(this, None) {
                return wanted;
            }
            record(this, number, Some(group.committed_members()?));
            None
        }
        None if is_enlarged => shrink(this, number),
        _ => wanted,
    }
}

fn shrink(this: &Replication, number: GroupId) -> Option<MemberChange> {
    let (original, may_remove) = {
        let metadata = this.engine.metadata.read();
        let roster = metadata.membership();
        // A resize keeps the size that a group had when its move was planned.
        if roster.resize().is_spreading() {
            return None;
        }
        let original = metadata.members_to_restore(number)?.to_vec();
        (original, roster.may_auto_remove(number))
    };
    let group = this.group(number)?;
    let members = group.committed_members()?;
    if members.len()
        <= original
            .len()
            .max(this.membership.effective_group_size(this, None))
    {
        // A learner may still become a member.
        if group.logged_nodes().len() == members.len() {
            record(this, number, None);
        }
        return None;
    }
    // The running members might not be a majority of a smaller group.
    let responds = |node: &NodeId| *node == this.me() || this.links.is_responsive(*node);
    if !may_remove || !members.iter().all(responds) {
        return None;
    }
    let added = members.into_iter().filter(|node| !original.contains(node));
    added
        .min_by_key(|node| *node == this.me())
        .map(MemberChange::Remove)
}

/// Does not wait, because the membership task must go on while a proposal waits for a majority.
fn record(this: &Replication, group: GroupId, original: Option<Vec<NodeId>>) {
    let weak = this.weak_self.clone();
    let change = MetadataChange::RecordEnlargement { group, original };
    tokio::spawn(async move {
        let Some(this) = weak.upgrade() else { return };
        if let Err(refusal) = this.apply(&change).await {
            tracing::warn!(group = group.0, %refusal, "failed to record the size of a replica group; retrying");
        }
    });
}
