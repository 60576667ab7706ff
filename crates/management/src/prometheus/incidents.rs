//! Metrics of problems in queues: incidents, dead-lettered and dropped messages, delayed retries
//! and undeliverable dead letters. Also those of lost audit records.

use broker::observe::QueueView;

use super::exposition::Exposition;
use super::exposition::MetricType::{self, Counter, Gauge};
use super::scope::Scope;
use super::{queues, removals};
use crate::render::REASONS;
use crate::state::Api;

/// A metric of queues: type, name, help text, and the function that reads its value.
type QueueMetric = (
    MetricType,
    &'static str,
    &'static str,
    fn(&QueueView) -> u64,
);

const QUEUE_METRICS: [QueueMetric; 4] = [
    (
        Gauge,
        "messages_delayed",
        "Requeued messages waiting for a delayed retry.",
        |view| view.counts.delayed,
    ),
    (
        Gauge,
        "messages_dead_lettering",
        "Dead-lettered messages not yet confirmed by their target queues.",
        |view| view.counts.dead_lettering,
    ),
    (
        Gauge,
        "dead_letters_held",
        "Queues whose dead letters cannot be delivered.",
        |view| u64::from(view.dead_letters_held.is_some()),
    ),
    (
        Counter,
        "late_settles_total",
        "Acknowledgements and rejections of deliveries that were no longer outstanding.",
        |view| view.counts.late_settles,
    ),
];

pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    for (kind, count) in api.broker().incident_counts() {
        let help = "Incidents since the node started.";
        let labels = [("kind", kind)];
        out.add(Counter, "sluicemq_incidents_total", help, &labels, count);
    }
    let drops = api.broker().audit_drops();
    for (output, count) in [("file", drops.sink), ("exchange", drops.exchange)] {
        let name = "sluicemq_audit_records_dropped_total";
        let help = "Records that did not reach the audit file or the event exchange.";
        out.add(Counter, name, help, &[("output", output)], count);
    }
    let views = queues::views(api, scope);
    for (kind, name, help, number) in QUEUE_METRICS {
        let name = format!("sluicemq_queue_{name}");
        if scope.is_aggregated() {
            let sum: u64 = views.iter().map(number).sum();
            out.add(kind, &name, help, &[], sum);
            continue;
        }
        for view in &views {
            let record = &view.record;
            let labels = [
                ("vhost", record.vhost.as_str()),
                ("queue", record.name.as_str()),
            ];
            out.add(kind, &name, help, &labels, number(view));
        }
    }
    write_deaths(&views, scope, out);
    if !scope.is_aggregated() {
        removals::write_queues(&views, out);
    }
}

/// Writes the dead-lettered and dropped messages of each existing queue. The totals, which include
/// deleted queues, are in RabbitMQ's global families.
fn write_deaths(views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    if scope.is_aggregated() {
        return;
    }
    let name = "sluicemq_queue_deaths_total";
    let help = "Messages dead-lettered or dropped, by reason and outcome.";
    for view in views {
        let fates = [
            ("dead-lettered", &view.deaths.dead_lettered),
            ("dropped", &view.deaths.dropped),
        ];
        for (fate, deaths) in fates {
            let died = REASONS.iter().zip(deaths).filter(|(_, count)| **count > 0);
            for (reason, count) in died {
                let labels = [
                    ("vhost", view.record.vhost.as_str()),
                    ("queue", view.record.name.as_str()),
                    ("reason", reason.name()),
                    ("fate", fate),
                ];
                out.add(Counter, name, help, &labels, *count);
            }
        }
    }
}
