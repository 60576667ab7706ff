//! Metrics of the load on each queue's consumers: time at prefetch, the oldest unacknowledged
//! delivery, ack latency and the time that messages wait.

use broker::admin::QueueView;
use broker_core::wait_times::{WAIT_BUCKETS_MS, WaitTimes};
use broker_core::{Millis, Timestamp};

use super::exposition::MetricType::{Counter, Gauge};
use super::exposition::{Exposition, SampleValue};
use super::queues;
use super::scope::Scope;
use crate::base::time::now_ms;
use crate::state::Api;

pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = queues::views(api, scope);
    let now = Timestamp(now_ms());
    write_at_prefetch(api, views, scope, out);
    if scope.is_aggregated() {
        write_waits(&scope.scan(api.broker()).waits, &[], out);
    } else {
        for view in views
            .iter()
            .filter(|view| view.waits != WaitTimes::default())
        {
            write_waits(&view.waits, &queues::labels(&view.record), out);
        }
    }
    super::work_queues::write(views, scope, out);
    let name = "sluicemq_queue_oldest_unacked_age_seconds";
    let help = "Age of the oldest unacknowledged delivery to a consumer, in seconds.";
    write_highest(views, scope, (name, help), out, |view| {
        view.oldest_unacked.map(|since| now.since(since))
    });
    let name = "sluicemq_queue_ack_latency_seconds";
    let help = "Recent mean time from delivery to acknowledgement of the slowest consumer.";
    write_highest(views, scope, (name, help), out, |view| {
        view.highest_ack_latency
    });
}

fn write_waits(waits: &WaitTimes, labels: &[(&str, &str)], out: &mut Exposition) {
    let bounds = WAIT_BUCKETS_MS.into_iter().map(|ms| seconds(Millis(ms)));
    let classes: Vec<(f64, u64)> = bounds.zip(waits.messages).collect();
    out.add_histogram(
        "sluicemq_queue_wait_seconds",
        "Time from the arrival of a message in its queue to its first delivery, in seconds.",
        labels,
        &classes,
        waits.messages[WAIT_BUCKETS_MS.len()],
        SampleValue::Float(seconds(Millis(waits.total_ms))),
    );
}

/// Writes which queues are limited by prefetch, and for how long they have been.
fn write_at_prefetch(api: &Api, views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    let name = "sluicemq_queue_at_prefetch";
    let help = "Queues with messages ready and every consumer at its prefetch.";
    let total_name = "sluicemq_queue_at_prefetch_seconds_total";
    let total_help = "Time with messages ready and every consumer at its prefetch.";
    let limited = |view: &QueueView| u64::from(view.at_prefetch.is_running());
    if scope.is_aggregated() {
        let queues: u64 = views.iter().map(limited).sum();
        out.add(Gauge, name, help, &[], queues);
        let total = seconds(scope.scan(api.broker()).time_at_prefetch);
        out.add(Counter, total_name, total_help, &[], total);
        return;
    }
    let now = Timestamp(now_ms());
    for view in views {
        let total = seconds(view.at_prefetch.total(now));
        let labels = queues::labels(&view.record);
        out.add(Gauge, name, help, &labels, limited(view));
        out.add(Counter, total_name, total_help, &labels, total);
    }
}

/// Writes a duration for each queue that has one, or the maximum over all queues.
fn write_highest(
    views: &[QueueView],
    scope: &Scope,
    (name, help): (&str, &str),
    out: &mut Exposition,
    of: impl Fn(&QueueView) -> Option<Millis>,
) {
    if scope.is_aggregated() {
        let highest = views.iter().filter_map(of).max().unwrap_or_default();
        out.add(Gauge, name, help, &[], seconds(highest));
        return;
    }
    for view in views {
        let labels = queues::labels(&view.record);
        out.add(Gauge, name, help, &labels, of(view).map(seconds));
    }
}

fn seconds(duration: Millis) -> f64 {
    duration.0 as f64 / 1000.0
}
