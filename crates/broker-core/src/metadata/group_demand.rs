//! What the replicated queues of each replica group ask of it. Every declaration and every
//! reconciliation needs that, so it is kept up to date instead of being computed from all queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Metadata, NodeId, QueueId, QueueRecord};

/// What the queues of one replica group ask of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDemand {
    /// The group, as in [`QueueRecord::group`].
    pub group: u32,
    /// The node on which its oldest queue was declared.
    pub home: NodeId,
    /// The distinct sizes that its queues ask for, in ascending order. `None` is the default size.
    pub sizes: Vec<Option<u32>>,
}

/// The groups that have replicated queues.
#[derive(Clone, Debug, Default)]
pub(super) struct QueuesByGroup {
    groups: BTreeMap<u32, GroupQueues>,
    counts_by_tag: BTreeMap<Arc<str>, usize>,
}

#[derive(Clone, Debug, Default)]
struct GroupQueues {
    ids: BTreeSet<QueueId>,
    counts_by_size: BTreeMap<Option<u32>, usize>,
}

impl QueuesByGroup {
    /// Returns how many of the queues have each `member-placement-tag`.
    pub(super) fn counts_by_tag(&self) -> &BTreeMap<Arc<str>, usize> {
        &self.counts_by_tag
    }

    /// Adds a record, in place of the queue's earlier one if there is any.
    pub(super) fn put(&mut self, record: &QueueRecord, earlier: Option<&QueueRecord>) {
        earlier.inspect(|earlier| self.remove(earlier));
        if record.kind.is_replicated() {
            let queues = self.groups.entry(record.group).or_default();
            queues.ids.insert(record.id);
            let size = record.settings.initial_group_size;
            *queues.counts_by_size.entry(size).or_default() += 1;
            if let Some(tag) = &record.settings.placement_tag {
                *self.counts_by_tag.entry(tag.clone()).or_default() += 1;
            }
        }
    }

    /// Removes a record as it was last put.
    pub(super) fn remove(&mut self, record: &QueueRecord) {
        let Some(queues) = self.groups.get_mut(&record.group) else {
            return;
        };
        if queues.ids.remove(&record.id) {
            queues.counts_by_size.retain(|size, count| {
                *count -= usize::from(*size == record.settings.initial_group_size);
                *count > 0
            });
            if let Some(tag) = &record.settings.placement_tag
                && let Some(count) = self.counts_by_tag.remove(tag)
                && count > 1
            {
                self.counts_by_tag.insert(tag.clone(), count - 1);
            }
        }
        if queues.ids.is_empty() {
            self.groups.remove(&record.group);
        }
    }
}

impl Metadata {
    /// Returns the demand on each group that has a replicated queue, in the order of the groups.
    pub fn group_demands(&self) -> impl Iterator<Item = GroupDemand> {
        let groups = self.queues_by_group.groups.iter();
        groups.filter_map(|(group, queues)| {
            Some(GroupDemand {
                group: *group,
                home: self.queue_by_id(*queues.ids.first()?)?.home,
                sizes: queues.counts_by_size.keys().copied().collect(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ids::GroupId;
    use crate::settings::QueueSettings;

    fn record(id: u64, kind: &str, size: Option<u32>) -> Arc<QueueRecord> {
        let stored = json!({
            "id": id, "vhost": "/", "name": id.to_string(), "kind": kind, "durable": true,
            "auto_delete": false, "arguments": amqp::Table::default(), "group": 4, "home": 10 + id,
        });
        let settings = QueueSettings {
            initial_group_size: size,
            ..QueueSettings::default()
        };
        Arc::new(QueueRecord {
            settings: Arc::new(settings),
            ..serde_json::from_value(stored).expect("a record")
        })
    }

    #[test]
    fn a_group_stays_enlarged_while_a_queue_asks_for_more_than_its_original_members() {
        let (mut metadata, group) = (Metadata::default(), GroupId::from_index(4));
        let (large, nodes) = (record(1, "quorum", Some(5)), [1, 2, 3, 4].map(NodeId));
        metadata.put_queue(large.clone());
        metadata.put_queue(record(2, "quorum", Some(3)));
        for original in [Some(&nodes[..3]), Some(&nodes[..]), None] {
            metadata.record_enlargement(group, original);
            assert_eq!(metadata.members_to_restore(group), None);
        }
        metadata.unindex_queue(&large);
        assert_eq!(metadata.members_to_restore(group), Some(&nodes[..3]));
        metadata.record_enlargement(group, None);
        assert!(!metadata.membership().is_enlarged(group));
    }

    #[test]
    fn the_demand_follows_the_replicated_queues_that_exist() {
        let demands = |metadata: &Metadata| {
            let all = metadata.group_demands();
            Vec::from_iter(all.map(|own| (own.group, own.home.0, own.sizes)))
        };
        let mut metadata = Metadata::default();
        let records = [
            record(1, "classic", Some(7)),
            record(2, "quorum", Some(5)),
            record(3, "stream", None),
            record(4, "quorum", None),
        ];
        for record in &records {
            metadata.put_queue(record.clone());
        }
        assert_eq!(demands(&metadata), [(4, 12, vec![None, Some(5)])]);
        metadata.put_queue(record(3, "stream", Some(1)));
        metadata.unindex_queue(&records[1]);
        assert_eq!(demands(&metadata), [(4, 13, vec![None, Some(1)])]);
        records.iter().for_each(|own| metadata.unindex_queue(own));
        assert_eq!(demands(&metadata), []);
    }
}
