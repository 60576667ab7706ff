//! Metrics of problems in queues: incidents, dead-lettered and dropped messages, delayed retries
//! and undeliverable dead letters. Also those of lost audit records.

use broker::admin::QueueView;

use super::exposition::Exposition;
use super::exposition::MetricType::Counter;
use super::scope::Scope;
use super::table::{Metric, counter, gauge};
use super::{queues, removals};
use crate::render::REASONS;
use crate::state::Api;

#[rustfmt::skip]
const QUEUES: &[Metric<QueueView>] = &[
    gauge("messages_delayed", |q| q.counts.delayed,
        "Requeued messages waiting for a delayed retry."),
    gauge("messages_dead_lettering", |q| q.counts.dead_lettering,
        "Dead-lettered messages not yet confirmed by their target queues."),
    gauge("dead_letters_held", |q| u64::from(q.dead_letters_held.is_some()),
        "Queues whose dead letters cannot be delivered."),
    counter("late_settles_total", |q| q.counts.late_settles,
        "Acknowledgements and rejections of deliveries that were no longer outstanding."),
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
    scope.write_with_prefix(out, "sluicemq_queue_", QUEUES, views);
    if !scope.is_aggregated() {
        write_deaths(views, out);
        removals::write_queues(views, out);
    }
}

/// Writes the dead-lettered and dropped messages of each existing queue. The totals, which include
/// deleted queues, are in RabbitMQ's global families.
fn write_deaths(views: &[QueueView], out: &mut Exposition) {
    let name = "sluicemq_queue_deaths_total";
    let help = "Messages dead-lettered or dropped, by reason and outcome.";
    for view in views {
        let [vhost, queue] = queues::labels(&view.record);
        let fates = [
            ("dead-lettered", &view.deaths.dead_lettered),
            ("dropped", &view.deaths.dropped),
        ];
        for (fate, deaths) in fates {
            let died = REASONS.iter().zip(deaths).filter(|(_, count)| **count > 0);
            for (reason, count) in died {
                let labels = [vhost, queue, ("reason", reason.name()), ("fate", fate)];
                out.add(Counter, name, help, &labels, *count);
            }
        }
    }
}
