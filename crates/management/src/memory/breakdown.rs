//! The node's memory, divided into the categories that RabbitMQ reports.

use std::collections::BTreeMap;

use management_api::{MemoryBreakdown, MemoryTotals};

use crate::base::process::ProcessStats;
use crate::state::Api;

/// The names of RabbitMQ's memory categories. This broker has one heap, so most are reported as 0.
// rabbitmq: GET /api/nodes/{name}/memory
const MEMORY_CATEGORIES: [&str; 25] = [
    "connection_readers",
    "connection_writers",
    "connection_channels",
    "connection_other",
    "queue_procs",
    "quorum_queue_procs",
    "quorum_queue_dlx_procs",
    "stream_queue_procs",
    "stream_queue_replica_reader_procs",
    "stream_queue_coordinator_procs",
    "plugins",
    "metadata_store",
    "other_proc",
    "metrics",
    "mgmt_db",
    "mnesia",
    "quorum_ets",
    "metadata_store_ets",
    "other_ets",
    "binary",
    "msg_index",
    "code",
    "atom",
    "other_system",
    "allocated_unused",
];

/// The category for all memory that cannot be attributed to another.
const REMAINDER: &str = "other_system";

pub(crate) fn breakdown(api: &Api) -> MemoryBreakdown {
    let process = ProcessStats::read(&api.options().data_dir);
    let mut parts: BTreeMap<String, u64> = MEMORY_CATEGORIES
        .iter()
        .map(|name| ((*name).to_owned(), 0))
        .collect();
    parts.insert("reserved_unallocated".to_owned(), 0);
    let queues = queue_bytes(api);
    parts.insert("queue_procs".to_owned(), queues.classic);
    parts.insert("quorum_queue_procs".to_owned(), queues.quorum);
    parts.insert("stream_queue_procs".to_owned(), queues.stream);
    let (sample_bytes, _) = api.statistics().lock().sample_bytes();
    let history_bytes = sample_bytes + api.broker().history_bytes().0;
    parts.insert("mgmt_db".to_owned(), history_bytes);
    let rest = process
        .resident_bytes
        .saturating_sub(queues.classic + queues.quorum + queues.stream + history_bytes);
    parts.insert(REMAINDER.to_owned(), rest);
    MemoryBreakdown {
        parts,
        strategy: "rss".into(),
        total: MemoryTotals {
            rss: process.resident_bytes,
            allocated: process.resident_bytes,
            erlang: process.resident_bytes,
        },
    }
}

/// Returns the node's memory use in bytes, by category.
pub(crate) fn memory_by_category(api: &Api) -> BTreeMap<String, u64> {
    breakdown(api).parts
}

#[derive(Default)]
struct QueueBytes {
    classic: u64,
    quorum: u64,
    stream: u64,
}

/// Returns the memory of the queues' data structures, excluding message bodies.
fn queue_bytes(api: &Api) -> QueueBytes {
    let records = api.broker().queue_records();
    let mut bytes = QueueBytes::default();
    for record in records {
        let of_queue = api
            .broker()
            .queue_view(&record)
            .map_or(0, |view| view.memory_bytes as u64);
        match record.kind {
            broker_core::settings::QueueKind::Classic => bytes.classic += of_queue,
            broker_core::settings::QueueKind::Quorum => bytes.quorum += of_queue,
            broker_core::settings::QueueKind::Stream => bytes.stream += of_queue,
        }
    }
    bytes
}
