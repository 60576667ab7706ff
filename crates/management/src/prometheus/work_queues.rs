//! Metrics of work queues: outstanding and scheduled messages, deduplication, groups and limits on deliveries.

use broker::admin::QueueView;
use broker_core::Timestamp;
use broker_core::queue::RemovalReason;
use broker_core::settings::QueueKind;

use super::exposition::Exposition;
use super::exposition::MetricType::{self, Counter, Gauge};
use super::queues;
use super::scope::Scope;
use crate::base::time::now_ms;

/// A metric, with its value for a queue that uses its feature.
type Metric = (
    MetricType,
    &'static str,
    &'static str,
    fn(&QueueView) -> Option<f64>,
);

const METRICS: &[Metric] = &[
    (
        Gauge,
        "sluicemq_queue_messages_outstanding",
        "Messages that are ready or unacknowledged, and so need a worker now.",
        |view| (view.record.kind != QueueKind::Stream).then_some(view.counts.outstanding() as f64),
    ),
    (
        Gauge,
        "sluicemq_queue_messages_scheduled",
        "Messages that wait for their delivery time.",
        |view| (view.work.scheduled > 0).then_some(view.work.scheduled as f64),
    ),
    (
        Gauge,
        "sluicemq_queue_deduplication_keys",
        "Deduplication keys that the queue knows.",
        |view| with_deduplication(view, view.work.keys),
    ),
    (
        Counter,
        "sluicemq_queue_deduplication_dropped_total",
        "Messages that were dropped as duplicates.",
        |view| with_deduplication(view, view.balance.removed.get(RemovalReason::Duplicate)),
    ),
    (
        Counter,
        "sluicemq_queue_deduplication_replaced_total",
        "Messages that a newer one with their key replaced.",
        |view| with_deduplication(view, view.balance.removed.get(RemovalReason::Replaced)),
    ),
    (
        Gauge,
        "sluicemq_queue_groups",
        "Groups that have messages.",
        |view| with_groups(view, view.work.groups),
    ),
    (
        Gauge,
        "sluicemq_queue_groups_blocked",
        "Groups that are at their limit and have ready messages.",
        |view| with_groups(view, view.work.blocked_groups),
    ),
    (
        Counter,
        "sluicemq_queue_throttled_seconds_total",
        "Time for which delivery-rate or max-unacked kept a message from a consumer.",
        throttled_seconds,
    ),
];

/// Writes each metric for the queues that have it. Summed over all queues there are only the gauges,
/// because the deletion of a queue would lower a counter.
pub(super) fn write(views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    for &(kind, name, help, of) in METRICS {
        let values = views.iter().filter_map(|view| Some((view, of(view)?)));
        if !scope.is_aggregated() {
            values.for_each(|(view, value)| {
                out.add(kind, name, help, &queues::labels(&view.record), value)
            });
        } else if matches!(kind, Gauge) {
            out.add(
                kind,
                name,
                help,
                &[],
                values.fold(0.0, |sum, (_, value)| sum + value),
            );
        }
    }
}

fn with_deduplication(view: &QueueView, count: u64) -> Option<f64> {
    view.record
        .settings
        .work
        .as_ref()?
        .deduplication
        .as_ref()
        .map(|_| count as f64)
}

fn with_groups(view: &QueueView, count: u64) -> Option<f64> {
    view.record
        .settings
        .work
        .as_ref()?
        .groups
        .as_ref()
        .map(|_| count as f64)
}

fn throttled_seconds(view: &QueueView) -> Option<f64> {
    let work = view.record.settings.work.as_ref()?;
    let total = view.work.throttled.total(Timestamp(now_ms()));
    (work.rate.is_some() || work.max_unacked.is_some()).then_some(total.0 as f64 / 1000.0)
}
