//! Completes the details of one queue with what only other nodes know.
//!
//! Every node has a queue's counts. But each node blocks its own channels, each leader has counted
//! the time for which the queue blocked publishers, and some figures exist only on the leader.

use broker_core::metadata::QueueId;
use management_api::{Queue, QueueFigures, QueueFlow};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::history_ranges::HistoryRanges;
use crate::list::ListQuery;
use crate::peers::{self, PeerQuery};
use crate::render::{self, QueueDetail};
use crate::state::Api;
use crate::statistics::{BLOCKED, Readings};

/// What one node knows about a queue. Field names are part of the format between nodes.
#[derive(Serialize, Deserialize)]
pub(super) struct QueueReport {
    flow: Option<QueueFlow>,
    blocked: Readings,
    /// Set by the queue's leader.
    figures: Option<QueueFigures>,
}

/// Returns this node's response to [`PeerQuery::Queue`].
pub(crate) fn local_report_json(api: &Api, queue: QueueId, query: &ListQuery) -> Vec<Value> {
    let histories = HistoryRanges::of(api, query).unwrap_or_default();
    let record = api.broker().metadata().queue_by_id(queue).cloned();
    let Some(record) = record else {
        return Vec::new();
    };
    let view = api.broker().queue_view(&record);
    let shown = render::queue(
        api,
        &api.broker().metadata(),
        &record,
        view.as_ref(),
        QueueDetail::Listed,
        HistoryRanges::default(),
    );
    let report = QueueReport {
        flow: shown.flow,
        blocked: blocked_time(api, queue, histories),
        figures: shown.figures.filter(|_| api.broker().leads_queue(queue)),
    };
    vec![render::json(&report)]
}

fn blocked_time(api: &Api, queue: QueueId, histories: HistoryRanges) -> Readings {
    Readings::of(api.statistics().lock().blocked(queue), histories.lengths)
}

/// Returns the reports of the other nodes.
pub(super) async fn gather(api: &Api, queue: QueueId, query: &ListQuery) -> Vec<QueueReport> {
    let rows = peers::query_all(api, PeerQuery::Queue(queue), None, query).await;
    rows.into_iter()
        .filter_map(|row| serde_json::from_value(row).ok())
        .collect()
}

/// Adds the other nodes' reports and the time blocked to a queue that this node has rendered.
pub(super) fn complete(
    api: &Api,
    queue: QueueId,
    shown: &mut Queue,
    reports: Vec<QueueReport>,
    histories: HistoryRanges,
) {
    let Some(figures) = &mut shown.figures else {
        return;
    };
    let mut blocked = blocked_time(api, queue, histories);
    let mut flows = vec![shown.flow.take()];
    for report in reports {
        blocked.add(&report.blocked);
        let Some(of_leader) = report.figures else {
            flows.push(report.flow);
            continue;
        };
        flows.insert(0, report.flow);
        figures.oldest_message_age_ms = of_leader.oldest_message_age_ms;
        figures.next_delayed_at = of_leader.next_delayed_at;
        figures.last_delayed_at = of_leader.last_delayed_at;
        figures.dead_letters_held = of_leader.dead_letters_held;
        figures.messages_dead_lettered = of_leader.messages_dead_lettered;
        figures.messages_dropped = of_leader.messages_dropped;
    }
    figures.blocked_ms = Some(blocked.value(BLOCKED));
    figures.blocked_ms_details = Some(blocked.details(BLOCKED, histories.lengths));
    shown.flow = render::merge_queue_flows(flows.into_iter().flatten());
}
