//! Renders the counters of a work queue.

use broker::admin::QueueView;
use broker_core::Timestamp;
use broker_core::queue::RemovalReason;
use management_api::{DeduplicationCounts, GroupTotals, QueueFigures};

use crate::base::time::now_ms;

pub(super) fn add_to_stats(view: &QueueView, figures: &mut QueueFigures) {
    let Some(settings) = &view.record.settings.work else {
        return;
    };
    let (work, removed) = (&view.work, view.total_balance().removed);
    figures.deduplication = settings
        .deduplication
        .is_some()
        .then(|| DeduplicationCounts {
            keys: work.keys,
            dropped: removed.get(RemovalReason::Duplicate),
            replaced: removed.get(RemovalReason::Replaced),
        });
    figures.groups = settings.groups.is_some().then_some(GroupTotals {
        count: work.groups,
        blocked: work.blocked_groups,
    });
    let is_limited = settings.rate.is_some() || settings.max_unacked.is_some();
    figures.throttled_ms = is_limited.then(|| work.throttled.total(Timestamp(now_ms())).0);
}
