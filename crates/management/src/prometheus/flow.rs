//! Metrics of per-queue flow control and of message memory.

use std::sync::Arc;

use broker::observe::{MeterView, QueueFlowView};
use broker_core::metadata::QueueRecord;

use super::exposition::Exposition;
use super::exposition::MetricType::{self, Counter, Gauge};
use super::scope::Scope;
use crate::state::Api;

const MS_PER_S: f64 = 1000.0;

/// A metric of queues: name, help text, type, and the function that reads its value.
type QueueFlowMetric = (
    &'static str,
    &'static str,
    MetricType,
    fn(&QueueFlowView) -> f64,
);

const FAMILIES: [QueueFlowMetric; 8] = [
    (
        "overfull",
        "1 while the queue is over its capacity and blocks its publishers.",
        Gauge,
        |flow| f64::from(u8::from(flow.overfull_since_ms.is_some())),
    ),
    (
        "overfull_total",
        "Number of times the queue exceeded its capacity.",
        Counter,
        |flow| flow.overfull_total as f64,
    ),
    (
        "overfull_seconds_total",
        "Seconds the queue has spent over its capacity.",
        Counter,
        |flow| flow.overfull_ms_total as f64 / MS_PER_S,
    ),
    (
        "held_channels",
        "Channels blocked by the queue.",
        Gauge,
        |flow| flow.held_channels.len() as f64,
    ),
    (
        "parked_messages",
        "Messages from blocked publishers waiting to enter the queue.",
        Gauge,
        |flow| flow.parked_messages as f64,
    ),
    (
        "parked_bytes",
        "Bytes of messages from blocked publishers waiting to enter the queue.",
        Gauge,
        |flow| flow.parked_bytes as f64,
    ),
    (
        "resident_bytes",
        "Bytes of the queue's messages in memory, including their index entries.",
        Gauge,
        |flow| flow.resident_bytes as f64,
    ),
    (
        "paged_messages",
        "Messages of the queue that are on disk only.",
        Gauge,
        |flow| flow.paged_messages as f64,
    ),
];

/// Writes the flow control metrics of each queue, or their sums.
pub(super) fn write_queues(api: &Api, scope: &Scope, out: &mut Exposition) {
    let broker = api.broker();
    let records: Vec<Arc<QueueRecord>> = {
        let metadata = broker.metadata();
        let queues = metadata.queues().filter(|record| {
            scope.has_vhost(&record.vhost) && scope.has_queue(record.name.as_str())
        });
        queues.cloned().collect()
    };
    let flows: Vec<(Arc<QueueRecord>, QueueFlowView)> = records
        .into_iter()
        .filter_map(|record| Some((record.clone(), broker.queue_flow(record.id)?)))
        .collect();
    for (name, help, kind, of) in FAMILIES {
        let name = format!("sluicemq_queue_{name}");
        if scope.is_aggregated() {
            let sum: f64 = flows.iter().map(|(_, flow)| of(flow)).sum();
            out.add(kind, &name, help, &[], sum);
            continue;
        }
        for (record, flow) in &flows {
            let labels = [
                ("vhost", record.vhost.as_str()),
                ("queue", record.name.as_str()),
            ];
            out.add(kind, &name, help, &labels, of(flow));
        }
    }
}

/// Writes the usage, limit and high-water mark of each memory meter. Above the mark, messages are
/// paged out to disk.
pub(super) fn write_meters(api: &Api, out: &mut Exposition) {
    let memory = api.broker().memory();
    let part = |used| MeterView {
        used,
        limit: None,
        high_water: None,
    };
    let meters = [
        ("main", memory.main),
        ("producers", memory.producers),
        ("consumers", memory.consumers),
        ("parked", part(memory.parked)),
        ("ingest", part(memory.ingest)),
        ("staged", part(memory.staged)),
    ];
    for (meter, view) in meters {
        let labels = [("meter", meter)];
        let name = "sluicemq_memory_used_bytes";
        out.add(
            Gauge,
            name,
            "Bytes of messages in memory.",
            &labels,
            view.used,
        );
        if let Some(limit) = view.limit {
            let help = "Message memory in bytes at which publishers are blocked.";
            out.add(Gauge, "sluicemq_memory_limit_bytes", help, &labels, limit);
        }
        if let Some(mark) = view.high_water {
            let name = "sluicemq_memory_high_water_bytes";
            let help = "Message memory in bytes above which messages are paged out to disk.";
            out.add(Gauge, name, help, &labels, mark);
        }
    }
    for (vhost, view) in memory.vhosts {
        let labels = [("vhost", vhost.as_str())];
        let name = "sluicemq_vhost_memory_used_bytes";
        let help = "Bytes in memory of messages waiting in the vhost's queues.";
        out.add(Gauge, name, help, &labels, view.used);
        if let Some(limit) = view.limit {
            let name = "sluicemq_vhost_memory_limit_bytes";
            let help = "Message memory in bytes at which the vhost's publishers are blocked.";
            out.add(Gauge, name, help, &labels, limit);
        }
        if let Some(mark) = view.high_water {
            let name = "sluicemq_vhost_memory_high_water_bytes";
            let help =
                "Message memory in bytes above which the vhost's messages are paged out to disk.";
            out.add(Gauge, name, help, &labels, mark);
        }
    }
}
