//! Chooses the replica group of a new queue, which may ask for a number of members
//! (`x-quorum-initial-group-size`).
//!
//! A queue with a non-default size gets a reserved group (`broker_core::member_planner`). If those have
//! other sizes, it shares an ordinary group, and may get more members than it asked for. No queue is
//! placed in a group without a majority while another group has one.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use amqp::Value;
use broker_core::member_planner::{GroupTargets, group_targets, reserved_groups};
use broker_core::metadata::{
    GroupId, Metadata, MetadataEvent, MetadataOutcome, QueueDeclaration, QueueRecord,
};
use cluster::ReplicaGroup;
use tokio::time::{Instant, sleep};

use super::Membership;

/// The arguments of quorum queues and of streams. Each type refuses that of the other.
const ARGUMENTS: [&str; 2] = ["x-quorum-initial-group-size", "x-initial-cluster-size"];
/// How long a declaration waits for its group to reach the target size. A node that the group needs
/// may be down.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(8);
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Chooses a reserved group for a queue with a non-default size: one that already has that size, or
/// else an empty one.
fn choose_reserved_group(
    size: usize,
    mut spare: impl Iterator<Item = u32> + Clone,
    demands: &GroupTargets,
) -> Option<u32> {
    let size_of = |index: &u32| {
        demands
            .get(&GroupId::from_index(*index))
            .map(|demand| demand.size)
    };
    let alike = spare.clone().find(|group| size_of(group) == Some(size));
    alike.or_else(|| spare.find(|group| size_of(group).is_none()))
}

impl Membership {
    /// Returns the number of members for a queue that asks for this size, or for the default size
    /// if `None`.
    pub(crate) fn effective_group_size(&self, requested: Option<u32>) -> usize {
        requested
            .map_or(self.local.options.group_size, |size| size as usize)
            .min(self.local.node_ids().len())
    }

    /// Reads the `planned` metadata, or else the present one.
    fn read_planned<T>(&self, planned: Option<&Metadata>, read: impl FnOnce(&Metadata) -> T) -> T {
        match planned {
            Some(metadata) => read(metadata),
            None => read(&self.local.engine.metadata.read()),
        }
    }

    fn group_targets(&self, planned: Option<&Metadata>) -> GroupTargets {
        let node_count = self.local.node_ids().len();
        self.read_planned(planned, |metadata| {
            group_targets(metadata, self.local.options.group_size, node_count)
        })
    }

    /// Returns the number of groups that ordinary queues are spread over, and the group for this
    /// queue if it gets a reserved one or must avoid one without a majority.
    pub(in crate::replication) fn groups_for(
        &self,

        wanted: &QueueDeclaration,
        planned: Option<&Metadata>,
    ) -> (u32, Option<u32>) {
        let requested = ARGUMENTS
            .iter()
            .find_map(|key| wanted.arguments.get(key))
            .and_then(Value::as_i64);
        let size = self.effective_group_size(requested.and_then(|size| u32::try_from(size).ok()));
        let count = self.group_counts.recorded();
        let mut spare = reserved_groups(count.unwrap_or(self.local.engine.group_count));
        if count.is_none() {
            // Another node may run fewer groups than this one, so no further group gets a queue.
            let occupied = self
                .group_targets(planned)
                .keys()
                .max()
                .map_or(1, |last| last.0);
            spare = spare.start.min(occupied)..spare.end.min(occupied);
        }
        let is_unusual = size != self.effective_group_size(None);
        let led = spare.clone().filter(|index| {
            let group = GroupId::from_index(*index);
            self.local
                .group_leader(group)
                .is_some_and(|leader| !self.local.is_unreachable(leader))
                && self.has_majority_in(group)
        });
        let group =
            is_unusual.then(|| choose_reserved_group(size, led, &self.group_targets(planned)));
        let group = group.flatten();
        (
            spare.start,
            group.or_else(|| self.group_with_majority(wanted, planned, &spare)),
        )
    }

    /// Chooses a group with a majority for a replicated queue, if an ordinary group has none. It is
    /// a reserved one only if no ordinary group has a majority.
    fn group_with_majority(
        &self,
        wanted: &QueueDeclaration,
        planned: Option<&Metadata>,
        reserved: &Range<u32>,
    ) -> Option<u32> {
        if !self.read_planned(planned, |metadata| {
            metadata.creates_replicated_queue(wanted)
        }) {
            return None;
        }
        let has_majority = |index: &u32| self.has_majority_in(GroupId::from_index(*index));
        let mut usable = Vec::from_iter((0..reserved.start).filter(has_majority));
        if usable.len() == reserved.start as usize {
            return None;
        }
        if usable.is_empty() {
            usable.extend(reserved.clone().filter(has_majority));
        }
        // Declarations that are in flight together all see the same next queue id.
        let mut hasher = DefaultHasher::new();
        wanted.queue.hash(&mut hasher);
        let place = hasher.finish().checked_rem(usable.len() as u64)?;
        usable.get(place as usize).copied()
    }

    /// Returns whether this node reaches a majority of a group, and the group awaits no recovery.
    fn has_majority_in(&self, number: GroupId) -> bool {
        let Some(group) = self.local.group(number) else {
            return false;
        };
        let members = group.status().members;
        if members.is_empty() {
            // No leader has announced the members yet. That is usual just after a start.
            let has_forgotten_nodes = self
                .local
                .engine
                .metadata
                .read()
                .membership()
                .has_forgotten_nodes();
            return !has_forgotten_nodes && self.local.unreachable_nodes().is_empty();
        }
        let reached = members
            .iter()
            .filter(|node| !self.local.is_unreachable(**node));
        let has_majority = reached.count() * 2 > members.len();
        let metadata = self.local.engine.metadata.read();
        has_majority && !metadata.group_recovery().groups().contains(&number)
    }

    /// Returns whether a replicated queue's group has fewer than the default number of members, and
    /// a queue that asked for that. A reserved group stays like that when more groups are added.
    fn is_in_small_group(&self, record: &QueueRecord) -> bool {
        let usual = self.effective_group_size(None);
        let group = self.local.group(GroupId::from_index(record.group));
        if !record.kind.is_replicated()
            || group.is_none_or(|group| group.status().members.len() >= usual)
        {
            return false;
        }
        let metadata = self.local.engine.metadata.read();
        let demands = metadata.group_demands();
        let in_group = demands.filter(|demand| demand.group == record.group);
        let mut sizes = in_group.flat_map(|demand| demand.sizes).flatten();
        sizes.any(|size| (size as usize) < usual)
    }

    /// After a queue was created with another size than its group may have, waits until the group
    /// has reached the target size or cannot reach it now.
    pub(in crate::replication) async fn wait_for_group_size(&self, outcome: &MetadataOutcome) {
        let end = Instant::now() + RESIZE_TIMEOUT;
        let mut seen = BTreeSet::new();
        for event in &outcome.events {
            let MetadataEvent::QueueDeclared {
                record,
                created: true,
            } = event
            else {
                continue;
            };
            let size = self.effective_group_size(record.settings.initial_group_size);
            if !seen.insert((record.kind.is_replicated(), record.group, size))
                || (size == self.effective_group_size(None) && !self.is_in_small_group(record))
            {
                continue;
            }
            let group = GroupId::from_index(record.group);
            while self.ask_planner(|view| view.awaits_size(group)) && Instant::now() < end {
                sleep(RESIZE_POLL_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use broker_core::member_planner::GroupTarget;
    use cluster::NodeId;

    use super::*;

    #[test]
    fn each_spare_group_is_for_one_size() {
        let of = |size| GroupTarget {
            size,
            home: NodeId(1),
        };
        let mut demands = GroupTargets::from([(GroupId(8), of(5))]);
        assert_eq!(
            [5, 1].map(|size| choose_reserved_group(size, reserved_groups(8), &demands)),
            [Some(7), Some(6)]
        );
        demands.insert(GroupId(7), of(1));
        assert_eq!(choose_reserved_group(2, reserved_groups(8), &demands), None);
        assert_eq!(
            choose_reserved_group(1, reserved_groups(4), &GroupTargets::new()),
            None
        );
    }
}
