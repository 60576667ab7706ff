//! This node's copy of the [`ArrivalRules`] of all durable queues, which it adds to each batch.
//!
//! A batch so has all that decides the fate of its messages, and needs neither an earlier entry nor
//! the metadata of its time. The node that builds a batch adds the rules, because it knows the queues
//! that it has routed to. A leader whose metadata is certainly current corrects them.

use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::metadata::{GroupId, Metadata, QueueId};
use broker_core::queue::ArrivalRules;
use parking_lot::RwLock;
use rustc_hash::FxHashMap;

use crate::format::batch::{self, BatchCommand, BatchCommands};
use crate::format::logged_rules::RulesByQueue;

#[derive(Default)]
pub(crate) struct RuleTable {
    /// False while the start waits for the floor, because the log may then reach a node of 0.5.0.
    is_enabled: AtomicBool,
    /// Only the queues whose rules are not the default, and only their groups. No other lock is taken
    /// under this one.
    groups: RwLock<FxHashMap<GroupId, FxHashMap<QueueId, ArrivalRules>>>,
}

impl RuleTable {
    /// Call after each change of the metadata, before that counts as applied.
    pub(crate) fn update(&self, metadata: &Metadata) {
        let is_enabled = metadata.due_migrations().is_empty();
        self.is_enabled.store(is_enabled, Ordering::Release);
    }

    /// Sets the rules of a queue of this group. The default ones free its row.
    pub(crate) fn set(&self, group: GroupId, queue: QueueId, rules: ArrivalRules) {
        let mut groups = self.groups.write();
        if rules != ArrivalRules::default() {
            groups.entry(group).or_default().insert(queue, rules);
        } else if let Some(queues) = groups.get_mut(&group) {
            queues.remove(&queue);
            if queues.is_empty() {
                groups.remove(&group);
            }
        }
    }

    /// Adds the rules to a batch of this group that gets no more commands.
    pub(crate) fn add_to(&self, group: GroupId, batch: &mut Vec<u8>) {
        if self.is_enabled.load(Ordering::Acquire) {
            let rows = self.rows_for(group, batch);
            batch::put_rules(batch, &rows);
        }
    }

    /// Returns the rows for the queues that a batch publishes to. The batch is not read if no queue
    /// of the group has one.
    pub(crate) fn rows_for(&self, group: GroupId, batch: &[u8]) -> RulesByQueue {
        let (groups, mut rows) = (self.groups.read(), RulesByQueue::new());
        if let Some(queues) = groups.get(&group)
            && let Ok(mut commands) = BatchCommands::of(batch)
        {
            while let Some(Ok(command)) = commands.next() {
                if let BatchCommand::Publish { targets, .. } = command {
                    let row = |id: u64| Some((id, *queues.get(&QueueId(id))?));
                    rows.extend(targets.iter().filter_map(row));
                    while commands.next_similar_publish().is_some() {}
                }
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use broker_core::Millis;

    use super::*;
    use crate::format::batch::{BATCH_VERSION, EntryMeta, NewMessage};

    #[test]
    fn a_batch_gets_the_rules_of_its_own_targets_once_all_nodes_can_read_them() {
        let (table, group) = (RuleTable::default(), GroupId(1));
        let rules = ArrivalRules {
            ttl: Some(Millis(5)),
            key_source: 0,
        };
        for queue in [1, 3, 4, 5] {
            table.set(group, QueueId(queue), rules);
        }
        table.set(group, QueueId(4), ArrivalRules::default());
        let (mut bytes, meta) = (vec![BATCH_VERSION], EntryMeta::default());
        for targets in [[3, 2], [3, 2], [4, 1]] {
            batch::put_publish(&mut bytes, &meta, targets.into_iter(), &NewMessage::EMPTY);
        }
        table.add_to(group, &mut bytes);
        assert_eq!(bytes[0], BATCH_VERSION);
        table.is_enabled.store(true, Ordering::Release);
        table.add_to(group, &mut bytes);
        let rows = Vec::from_iter(batch::rules(&bytes).unwrap().rows());
        assert_eq!(rows, [(1, rules), (3, rules)]);
    }
}
