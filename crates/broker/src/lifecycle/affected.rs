//! Names the queues that lost or damaged files affect.

use broker_core::metadata::{Metadata, QueueId, QueueRecord};
use storage::StoreId;

use crate::engine::delayed;

/// The maximum number of queues listed for one file, and of files listed in one error.
pub(super) const LISTED_MAX: usize = 10;

pub(super) fn describe_store(metadata: &Metadata, store: StoreId) -> String {
    let id = QueueId(store.0);
    if let Some(queue) = metadata.queue_by_id(id) {
        return describe_queue(queue);
    }
    let exchanges = delayed::exchanges(metadata);
    match exchanges.iter().find(|found| found.delay_store == Some(id)) {
        Some(exchange) => format!(
            "delayed exchange '{}' in vhost '{}'",
            exchange.name.as_str(),
            exchange.vhost.as_str()
        ),
        None => format!("queue number {}, which is deleted or unknown", id.0),
    }
}

/// Lists the durable queues. Any of them may be affected by a lost journal or checkpoint file,
/// because all queues share those files and nothing else records what they held.
pub(super) fn describe_durable_queues(metadata: &Metadata) -> String {
    let durable = metadata.queues().filter(|queue| queue.durable);
    describe_queues(
        "possibly definitions and any durable queue",
        durable.map(|queue| &**queue),
    )
}

/// Returns a list of `first` and these queues.
pub(super) fn describe_queues<'a>(
    first: &str,
    queues: impl Iterator<Item = &'a QueueRecord>,
) -> String {
    let mut names: Vec<String> = queues.map(describe_queue).collect();
    names.sort_unstable();
    let others = names.len().saturating_sub(LISTED_MAX);
    names.truncate(LISTED_MAX);
    if others > 0 {
        let noun = if others == 1 { "queue" } else { "queues" };
        names.push(format!("{others} more {noun}"));
    }
    names.insert(0, first.to_owned());
    names.join(", ")
}

fn describe_queue(queue: &QueueRecord) -> String {
    let (name, vhost) = (queue.name.as_str(), queue.vhost.as_str());
    format!("queue '{name}' in vhost '{vhost}'")
}
