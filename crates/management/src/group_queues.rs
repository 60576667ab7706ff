//! Counts the queues of the replica groups.

use std::collections::HashMap;

use broker_core::metadata::QueueId;

use crate::state::Api;

/// Returns the number of quorum queues and streams in each group.
pub(crate) fn queue_counts(api: &Api) -> HashMap<u32, usize> {
    // The number in a record is not that of its group, so one queue of each is looked up.
    let mut by_record: HashMap<u32, (QueueId, usize)> = HashMap::new();
    for record in api.broker().metadata().queues() {
        if record.kind.is_replicated() {
            by_record.entry(record.group).or_insert((record.id, 0)).1 += 1;
        }
    }
    let mut counts = HashMap::new();
    for (queue, count) in by_record.into_values() {
        if let Some(view) = api.broker().group_of(queue) {
            *counts.entry(view.group).or_insert(0) += count;
        }
    }
    counts
}
