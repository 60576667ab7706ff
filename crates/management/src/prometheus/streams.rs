//! Metrics that only streams have. Their messages, bytes and consumers are among those of queues.

use std::sync::Arc;

use broker_core::metadata::QueueRecord;

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use super::queues;
use super::scope::Scope;
use crate::state::Api;

const SEGMENTS: &str = "sluicemq_stream_segments";
const SEGMENTS_HELP: &str = "Segments of streams, which are the units that retention removes.";
const LAG: &str = "sluicemq_stream_offset_lag_messages";
const LAG_HELP: &str = "Retained messages that follow a named offset; if aggregated, the most.";

pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    let (mut segments, mut lag_max) = (0_u64, 0_u64);
    for record in led_streams(api, scope) {
        let Some(view) = api.broker().stream_view(record.id) else {
            continue;
        };
        if scope.is_aggregated() {
            segments += view.segments;
            let lags = view.named_offsets.iter().map(|offset| offset.lag);
            lag_max = lags.fold(lag_max, u64::max);
            continue;
        }
        let labels @ [vhost, queue] = queues::labels(&record);
        out.add(Gauge, SEGMENTS, SEGMENTS_HELP, &labels, view.segments);
        for offset in &view.named_offsets {
            let labels = [vhost, queue, ("name", offset.name.as_str())];
            out.add(Gauge, LAG, LAG_HELP, &labels, offset.lag);
        }
    }
    if scope.is_aggregated() {
        out.add(Gauge, SEGMENTS, SEGMENTS_HELP, &[], segments);
        out.add(Gauge, LAG, LAG_HELP, &[], lag_max);
    }
}

/// Writes the segments of streams under RabbitMQ's name.
pub(super) fn write_segments(api: &Api, scope: &Scope, out: &mut Exposition) {
    let name = format!("{}stream_segments", scope.prefix());
    let mut total = 0_u64;
    for record in led_streams(api, scope) {
        let Some(view) = api.broker().stream_view(record.id) else {
            continue;
        };
        total += view.segments;
        if !scope.is_aggregated() {
            let labels = queues::labels(&record);
            out.add(Gauge, &name, SEGMENTS_HELP, &labels, view.segments);
        }
    }
    if scope.is_aggregated() {
        out.add(Gauge, &name, SEGMENTS_HELP, &[], total);
    }
}

/// Writes the greatest lag among the consumers of this node's clients, whichever node leads.
pub(super) fn write_consumer_lag(api: &Api, scope: &Scope, out: &mut Exposition) {
    let name = format!("{}stream_consumer_max_offset_lag", scope.prefix());
    let help = "The most retained messages that any consumer on this node has yet to read.";
    let mut lag_max = 0_u64;
    for record in queues::in_scope(scope, api.broker().streams()) {
        let Some(lag) = api.broker().stream_consumer_lag(record.id) else {
            continue;
        };
        lag_max = lag_max.max(lag);
        if !scope.is_aggregated() {
            out.add(Gauge, &name, help, &queues::labels(&record), lag);
        }
    }
    if scope.is_aggregated() {
        out.add(Gauge, &name, help, &[], lag_max);
    }
}

/// Returns the streams in the scope that this node leads with a majority.
fn led_streams(api: &Api, scope: &Scope) -> Vec<Arc<QueueRecord>> {
    let (broker, mut streams) = (api.broker(), api.broker().streams());
    streams.retain(|own| broker.leads_queue(own.id) && broker.known_queue_counts(own.id).is_some());
    queues::in_scope(scope, streams)
}
