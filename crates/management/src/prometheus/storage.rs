//! Metrics of storage: the journal and its syncs, segments, and the Raft logs of quorum queues.

use broker::observe::{LogView, SYNC_BUCKETS_US};
use broker_core::settings::QueueKind;

use super::exposition::Exposition;
use super::exposition::MetricType::{self, Counter, Gauge};
use super::queues;
use super::scope::Scope;
use crate::state::Api;

const US_PER_S: f64 = 1_000_000.0;

/// Writes the node's journal and segment metrics.
pub(super) fn write(api: &Api, out: &mut Exposition) {
    let journal = api.broker().journal();
    let times = journal.sync_times;
    let classes: Vec<(f64, u64)> = SYNC_BUCKETS_US
        .iter()
        .map(|us| *us as f64 / US_PER_S)
        .zip(times.syncs)
        .collect();
    out.add_histogram(
        "sluicemq_journal_sync_duration_seconds",
        "Duration of journal writes, including the sync, in seconds.",
        &[],
        &classes,
        times.syncs[SYNC_BUCKETS_US.len()],
        times.us as f64 / US_PER_S,
    );
    let stored = api.broker().segment_usage();
    let gauges = [
        (
            "sluicemq_disk_journal_bytes",
            "Bytes of journal files, including those kept for reuse.",
            journal.bytes,
        ),
        (
            "sluicemq_disk_segments",
            "Segment files, which store messages moved out of the journal.",
            stored.segments,
        ),
        (
            "sluicemq_disk_live_bytes",
            "Bytes of live messages in segments.",
            stored.live_bytes,
        ),
        (
            "sluicemq_disk_dead_bytes",
            "Bytes of removed messages that still take up space in segments.",
            stored.dead_bytes,
        ),
    ];
    for (name, help, value) in gauges {
        out.add(Gauge, name, help, &[], value);
    }
}

/// Writes the log metrics of quorum queues, under the names used by Ra, RabbitMQ's Raft library.
// rabbitmq: aggregated metrics have only the maximum latency and segment count; names have no
// `_total`
pub(super) fn write_logs(api: &Api, scope: &Scope, out: &mut Exposition) {
    let system = ("ra_system", "quorum_queues");
    let latency_s = api.broker().journal().sync_times.last_us as f64 / US_PER_S;
    let logs: Vec<_> = queues::views(api, scope)
        .into_iter()
        .filter(|view| view.record.kind == QueueKind::Quorum)
        .filter_map(|view| {
            let log = api.broker().log_of(view.record.id)?;
            Some((view.record, log))
        })
        .collect();
    let help = "Duration of the last journal sync in seconds. Every commit waits for a sync.";
    if scope.is_aggregated() {
        let name = "rabbitmq_raft_max_commit_latency_seconds";
        out.add(Gauge, name, help, &[system], latency_s);
        let segments = logs.iter().map(|(_, log)| log.segments).max();
        let name = "rabbitmq_raft_max_num_segments";
        let help = "Highest number of segment files of any quorum queue.";
        out.add(Gauge, name, help, &[system], segments.unwrap_or(0));
        return;
    }
    let prefix = scope.prefix();
    for (record, log) in &logs {
        let labels = [
            ("vhost", record.vhost.as_str()),
            ("queue", record.name.as_str()),
        ];
        let name = format!("{prefix}raft_commit_latency_seconds");
        out.add(Gauge, &name, help, &labels, latency_s);
        for (rest, kind, help, number) in LOG_METRICS {
            out.add(
                kind,
                &format!("{prefix}raft_{rest}"),
                help,
                &labels,
                number(log),
            );
        }
    }
}

/// A metric of a log: name, type, help text, and the function that reads its value.
type LogMetric = (&'static str, MetricType, &'static str, fn(&LogView) -> u64);

const LOG_METRICS: [LogMetric; 6] = [
    (
        "term",
        Counter,
        "Current Raft term; 0 if the log needs no elections.",
        |log| log.term,
    ),
    (
        "last_written_index",
        Counter,
        "Last index of the shared Raft log that the queue uses.",
        |log| log.last_index,
    ),
    (
        "commit_index",
        Counter,
        "Last committed index of the queue's Raft log.",
        |log| log.commit_index,
    ),
    (
        "last_applied",
        Gauge,
        "Last applied index of the queue's Raft log.",
        |log| log.applied_index,
    ),
    (
        "snapshot_index",
        Counter,
        "Last log index included in the queue's checkpoint.",
        |log| log.checkpoint_index,
    ),
    (
        "num_segments",
        Gauge,
        "Segment files of the queue.",
        |log| log.segments,
    ),
];
