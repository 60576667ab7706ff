//! Counts and lists the queues of the replica groups.

use std::collections::HashMap;
use std::sync::Arc;

use broker::admin::GroupView;
use broker_core::metadata::{QueueId, QueueRecord};

use crate::cluster::group_views;
use crate::state::Api;

/// Returns the number of quorum queues and streams in each group.
pub(crate) fn queue_counts(api: &Api) -> HashMap<u32, usize> {
    // The number in a record is not that of its group, so one queue of each is looked up.
    let mut by_record: HashMap<u32, (QueueId, usize)> = HashMap::new();
    for record in api.broker().queue_records() {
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

/// Returns the quorum queues and streams whose group matches `group_is`, ordered by vhost and name.
pub(crate) fn queues_in_groups(
    api: &Api,
    group_is: impl Fn(&GroupView) -> bool,
) -> Vec<Arc<QueueRecord>> {
    let mut queues = api.broker().queue_records();
    queues.retain(|record| record.kind.is_replicated());
    let mut by_record: HashMap<u32, bool> = HashMap::new();
    queues.retain(|record| {
        if let Some(is_selected) = by_record.get(&record.group) {
            return *is_selected;
        }
        let Some(view) = group_views::of_queue(api, record.id) else {
            return false;
        };
        *by_record.entry(record.group).or_insert(group_is(&view))
    });
    queues.sort_unstable_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
    queues
}
