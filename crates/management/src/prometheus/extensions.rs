//! Metric families that RabbitMQ does not have: message ages and node-wide flow control.

use broker::Broker;
use broker::admin::{FlowCounts, QueueIdRange};
use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;

use super::exposition::Exposition;
use super::exposition::MetricType::{Counter, Gauge};
use super::queues;
use super::scope::Scope;
use super::table::{Metric, counter, gauge};
use crate::base::time::now_ms;
use crate::state::Api;

const MS_PER_S: f64 = 1000.0;

#[rustfmt::skip]
const BLOCKING: &[Metric<Broker>] = &[
    gauge("parked_memory_bytes", |broker| broker.parked_bytes().0,
        "Bytes in memory of waiting messages from blocked publishers."),
    gauge("parked_disk_bytes", |broker| broker.parked_bytes().1,
        "Bytes on disk of waiting messages from blocked publishers."),
    gauge("held_channels", |broker| broker.held_channels().len() as u64, "Blocked channels."),
    gauge("unread_connections", Broker::connections_with_reading_stopped,
        "Connections on which reading is paused because their channels are blocked."),
];

#[rustfmt::skip]
const FLOW_COUNTS: &[Metric<FlowCounts>] = &[
    counter("flow_frames_total", |counts| counts.flow_frames,
        "Number of channel.flow frames sent."),
    counter("readings_stopped_total", |counts| counts.read_stops,
        "Number of times reading from a connection was paused because too much of its data was \
         waiting."),
    counter("internal_overshoot_bytes_total", |counts| counts.internal_overshoot_bytes,
        "Bytes by which dead letters exceeded queue capacities."),
];

/// Writes the age of the oldest message: for each queue, or the maximum over all queues.
pub(super) fn write_ages(api: &Api, scope: &Scope, out: &mut Exposition) {
    let (oldest, now_ms) = (&scope.scan(api.broker()).oldest_entries, now_ms());
    let ages: Vec<(QueueId, f64)> = {
        let statistics = api.statistics().lock();
        let age = |(queue, ends): &(QueueId, Option<QueueIdRange>)| {
            let since_ms = ends.and_then(|ends| statistics.ages().due_since_ms(*queue, ends));
            let age_ms = since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
            (*queue, age_ms as f64 / MS_PER_S)
        };
        oldest.iter().map(age).collect()
    };
    let name = "sluicemq_queue_oldest_message_age_seconds";
    let help = "Lower bound of the oldest message's age, in seconds.";
    if scope.is_aggregated() {
        let longest = ages.iter().map(|(_, age)| *age).fold(0.0, f64::max);
        out.add(Gauge, name, help, &[], longest);
        return;
    }
    let ages = FxHashMap::from_iter(ages);
    let metadata = api.broker().metadata();
    for record in metadata
        .queues()
        .filter(|record| scope.has_queue(record.name.as_str()))
    {
        let age = ages.get(&record.id).copied();
        out.add(Gauge, name, help, &queues::labels(record), age);
    }
}

/// Writes flow control metrics: blocked channels, parked messages, and messages rejected because
/// they timed out or found no space.
pub(super) fn write_flow(api: &Api, out: &mut Exposition) {
    let broker = api.broker();
    out.add_table("sluicemq_flow_", BLOCKING, &[], broker);
    let counts = broker.flow_counts();
    out.add_table("sluicemq_flow_", FLOW_COUNTS, &[], &counts);
    let causes = [
        ("capacity", counts.holds_for_capacity),
        ("memory", counts.holds_for_memory),
        ("alarm", counts.holds_for_alarms),
        ("disk", counts.holds_for_disk),
    ];
    for (cause, value) in causes {
        let name = "sluicemq_flow_holds_total";
        let help = "Number of times a channel was blocked, by cause.";
        out.add(Counter, name, help, &[("cause", cause)], value);
    }
    let refusals = [
        ("hold_timeout", counts.timed_out),
        ("park_full", counts.not_parked),
    ];
    for (cause, value) in refusals {
        let name = "sluicemq_flow_refused_total";
        let help = "Messages from blocked publishers rejected because they timed out or the \
             waiting buffer was full.";
        out.add(Counter, name, help, &[("cause", cause)], value);
    }
    for (product, value) in broker.flow_ignored_by_product() {
        let name = "sluicemq_flow_ignored_total";
        let help = "Clients that ignored flow control.";
        out.add(Counter, name, help, &[("product", &product)], value);
    }
}
