//! The logs of which this node has a replica, as leader or as follower.

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;

use super::LogView;
use crate::broker::Broker;
use crate::format::ids::METADATA_STORE;

impl Broker {
    /// Returns the log of the metadata group, or `None` on a standalone node.
    pub fn metadata_log(&self) -> Option<LogView> {
        let node = self.node();
        let group = node.replication.as_ref()?.metadata_group()?;
        let status = cluster::ReplicaGroup::status(&**group);
        let committed = cluster::ReplicaGroup::commit_index(&**group);
        let checkpoint = node.context().storage.checkpoints().covered(METADATA_STORE);
        Some(LogView {
            term: status.term,
            last_index: status.last_index,
            commit_index: committed.min(status.last_index),
            applied_index: status.applied_index,
            checkpoint_index: checkpoint.unwrap_or(0),
            segments: 0,
        })
    }

    /// Returns the log of each group that has a quorum queue or a stream on this node, by group
    /// number. It has the newest checkpoint of the group's queues, and the sum of their segments.
    pub fn queue_group_logs(&self) -> BTreeMap<u32, LogView> {
        let queues: Vec<QueueId> = {
            let metadata = self.metadata();
            let replicated = metadata
                .queues()
                .filter(|record| record.kind.is_replicated());
            replicated.map(|record| record.id).collect()
        };
        let mut logs: BTreeMap<u32, LogView> = BTreeMap::new();
        for id in queues {
            let queue = self.node().context().queue(id);
            let local = queue.filter(|queue| self.node().has_local_replica(queue));
            let group = local.and_then(|queue| queue.driver.group());
            let Some((group, log)) = group.zip(self.log_of(id)) else {
                continue;
            };
            logs.entry(group)
                .and_modify(|known| {
                    known.checkpoint_index = known.checkpoint_index.max(log.checkpoint_index);
                    known.segments += log.segments;
                })
                .or_insert(log);
        }
        logs
    }
}
