//! Metrics of per-queue flow control and of message memory.

use std::sync::Arc;

use broker::admin::{MeterView, QueueFlowView};
use broker_core::metadata::QueueRecord;

use super::exposition::{Exposition, Labels};
use super::queues;
use super::scope::{Labelled, Scope};
use super::table::{Metric, counter, gauge};
use crate::state::Api;

const PREFIX: &str = "sluicemq_queue_";
const MS_PER_S: f64 = 1000.0;

#[rustfmt::skip]
const QUEUES: &[Metric<QueueFlow, f64>] = &[
    gauge("overfull", |q| f64::from(u8::from(q.flow.overfull_since_ms.is_some())),
        "1 while the queue is over its capacity and blocks its publishers."),
    counter("overfull_total", |q| q.flow.overfull_total as f64,
        "Number of times the queue exceeded its capacity."),
    counter("overfull_seconds_total", |q| q.flow.overfull_ms_total as f64 / MS_PER_S,
        "Seconds the queue has spent over its capacity."),
    gauge("held_channels", |q| q.flow.held_channels.len() as f64, "Channels blocked by the queue."),
    gauge("parked_messages", |q| q.flow.parked_messages as f64,
        "Messages from blocked publishers waiting to enter the queue."),
    gauge("parked_bytes", |q| q.flow.parked_bytes as f64,
        "Bytes of messages from blocked publishers waiting to enter the queue."),
];

/// Their values are the resident bytes and the paged messages.
#[rustfmt::skip]
const PAGING: &[Metric<(u64, u64)>] = &[
    gauge("resident_bytes", |(bytes, _)| *bytes,
        "Bytes of the queue's messages in memory, including their index entries."),
    gauge("paged_messages", |(_, paged)| *paged, "Messages of the queue that are on disk only."),
];

#[rustfmt::skip]
const METERS: &[Metric<MeterView, Option<u64>>] = &[
    gauge("sluicemq_memory_used_bytes", |meter| Some(meter.used), "Bytes of messages in memory."),
    gauge("sluicemq_memory_limit_bytes", |meter| meter.limit,
        "Message memory in bytes at which publishers are blocked."),
    gauge("sluicemq_memory_high_water_bytes", |meter| meter.high_water,
        "Message memory in bytes above which messages are paged out to disk."),
];

#[rustfmt::skip]
const VHOST_METERS: &[Metric<MeterView, Option<u64>>] = &[
    gauge("sluicemq_vhost_memory_used_bytes", |meter| Some(meter.used),
        "Bytes in memory of messages waiting in the vhost's queues."),
    gauge("sluicemq_vhost_memory_limit_bytes", |meter| meter.limit,
        "Message memory in bytes at which the vhost's publishers are blocked."),
    gauge("sluicemq_vhost_memory_high_water_bytes", |meter| meter.high_water,
        "Message memory in bytes above which the vhost's messages are paged out to disk."),
];

struct QueueFlow {
    record: Arc<QueueRecord>,
    flow: QueueFlowView,
}

impl Labelled for QueueFlow {
    fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
        write(&queues::labels(&self.record));
    }
}

/// Writes the flow control metrics of each queue, or their sums.
pub(super) fn write_queues(api: &Api, scope: &Scope, out: &mut Exposition) {
    let broker = api.broker();
    let scan = scope.is_aggregated().then(|| scope.scan(broker));
    let records = match scan {
        // The others add nothing to the sums.
        Some(scan) => broker.records_of(scan.flow_controlled.iter().copied()),
        None => broker.queue_records(),
    };
    let flows = Vec::from_iter(
        queues::in_scope(scope, records)
            .into_iter()
            .filter_map(|record| {
                let flow = broker.queue_flow(record.id)?;
                Some(QueueFlow { record, flow })
            }),
    );
    scope.write_with_prefix(out, PREFIX, QUEUES, &flows);
    if let Some(scan) = scan {
        return out.add_table(
            PREFIX,
            PAGING,
            &[],
            &(scan.resident_bytes, scan.paged_messages),
        );
    }
    for QueueFlow { record, flow } in &flows {
        let values = (flow.resident_bytes, flow.paged_messages);
        out.add_table(PREFIX, PAGING, &queues::labels(record), &values);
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
        out.add_table("", METERS, &[("meter", meter)], &view);
    }
    for (vhost, view) in memory.vhosts {
        out.add_table("", VHOST_METERS, &[("vhost", vhost.as_str())], &view);
    }
}
