//! Copies the counts and the histories of queues to all other nodes, so that they outlive a leader.
//!
//! Unlike other gossip, a copy stays when its node goes down, and any node passes it on after a link
//! reset. A node that is killed takes with it only what it has not sent yet.

use std::sync::Arc;

use broker_core::metadata::QueueId;

use super::Host;
use crate::engine::Engine;
use crate::queue::Queue;
use crate::replication::protocol::Wire;
use crate::stats::history::{HistoryUpdate, Subject};
use crate::stats::totals::RunCounts;

const COUNTS_PER_MESSAGE: usize = 256;
/// Limits the histories that are sent each second. The rest waits.
const HISTORY_BYTES_PER_ROUND: usize = 256 << 10;

/// Sends the next changes of the histories, and this node's counts for these queues if they have changed.
/// With `resends`, it sends the counts of all queues and nodes.
pub(super) fn send(host: &impl Host, queues: impl Iterator<Item = Arc<Queue>>, resends: bool) {
    let context = &host.engine().context;
    let stats = &context.stats;
    let changed = queues.filter_map(|queue| {
        let counts = queue.run_counts(context)?;
        stats
            .totals
            .merge(queue.id, &counts)
            .then_some((queue.id, counts))
    });
    send_counts(host, changed);
    if resends {
        stats.histories.resend_all();
        let all = stats.totals.queues().into_iter().flat_map(|queue| {
            let runs = stats.totals.runs(queue).into_iter();
            runs.map(move |counts| (queue, counts))
        });
        send_counts(host, all);
    }
    context.publishing.record_all(stats);
    let histories = stats.histories.take_updates(HISTORY_BYTES_PER_ROUND);
    if !histories.is_empty() {
        host.broadcast(&Wire::Evidence {
            counts: Vec::new(),
            histories,
        });
    }
}

fn send_counts(host: &impl Host, rows: impl Iterator<Item = (QueueId, RunCounts)>) {
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        host.broadcast(&Wire::Evidence {
            counts: rows.by_ref().take(COUNTS_PER_MESSAGE).collect(),
            histories: Vec::new(),
        });
    }
}

pub(super) fn receive(
    engine: &Engine,
    counts: &[(QueueId, RunCounts)],
    histories: Vec<HistoryUpdate>,
) {
    let context = &engine.context;
    for (queue, counts) in counts {
        context.stats.totals.merge(*queue, counts);
    }
    context
        .changes
        .record(counts.iter().map(|(queue, _)| *queue));
    for update in histories {
        // A later vhost with the same name must not show it.
        let is_of_deleted_vhost = matches!(&update.subject, Subject::Exchange(vhost, _)
            if !context.is_starting() && engine.metadata.read().vhost(vhost).is_err());
        if !is_of_deleted_vhost {
            context.stats.histories.merge(update);
        }
    }
}
