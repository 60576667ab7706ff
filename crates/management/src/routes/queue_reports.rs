//! Completes the details of queues with what only other nodes know.
//!
//! Only the leader has a queue's current counts and some other figures. Each node blocks its own
//! channels, and each leader has counted the time for which the queue blocked publishers.

use std::collections::HashMap;
use std::time::Duration;

use broker_core::metadata::QueueId;
use management_api::{ConnectionDetails, EarlierDeclarations, Queue, QueueFigures, QueueFlow};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::peers::{self, Query, queries};
use crate::diagnosis::declarations;
use crate::diagnosis::queue::{Holds, Refusals, local_refusals};
use crate::http::history_ranges::HistoryRanges;
use crate::http::list::ListQuery;
use crate::render::{self, QueueDetail};
use crate::state::Api;
use crate::statistics::{BLOCKED, Readings};

impl Query for queries::Queue {
    type Reply = Vec<QueueReport>;
}

/// What one node knows about a queue. Field names are part of the format between nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct QueueReport {
    flow: Option<QueueFlow>,
    refusals: Refusals,
    blocked: Readings,
    /// Set by the queue's leader.
    figures: Option<QueueFigures>,
    /// Set by the node that has the connection of an exclusive queue.
    owner: Option<ConnectionDetails>,
    earlier_declarations: Vec<EarlierDeclarations>,
}

/// Returns this node's reply to [`queries::Queue`].
pub(crate) fn local_report(api: &Api, queue: QueueId, query: &ListQuery) -> Vec<QueueReport> {
    let histories = HistoryRanges::of(api, query).unwrap_or_default();
    let record = api.broker().metadata().queue_by_id(queue).cloned();
    let Some(record) = record else {
        return Vec::new();
    };
    let view = api.broker().queue_view(&record);
    let rendered = render::queue(
        api,
        &api.broker().metadata(),
        &record,
        view.as_ref(),
        QueueDetail::Listed,
        HistoryRanges::default(),
    );
    let report = QueueReport {
        flow: rendered.flow,
        owner: rendered.owner_pid_details,
        refusals: local_refusals(api, queue),
        earlier_declarations: declarations::local(api, queue),
        blocked: blocked_time(api, queue, histories),
        figures: rendered.figures.filter(|_| api.broker().leads_queue(queue)),
    };
    vec![report]
}

fn blocked_time(api: &Api, queue: QueueId, histories: HistoryRanges) -> Readings {
    Readings::of(api.statistics().lock().blocked(queue), histories.lengths)
}

/// Returns the reports of the other nodes that respond.
pub(super) async fn gather(api: &Api, queue: QueueId, query: &ListQuery) -> Vec<QueueReport> {
    let replies = peers::ask_all(
        api,
        queries::Queue {
            id: queue,
            query: query.clone(),
        },
    )
    .await;
    replies.partial_rows()
}

/// Returns the clients of all nodes that have declared the queue with its earlier arguments.
pub(super) async fn earlier_declarations(api: &Api, queue: QueueId) -> Vec<EarlierDeclarations> {
    let reports = gather(api, queue, &ListQuery::default()).await;
    let remote = reports.into_iter().flat_map(|own| own.earlier_declarations);
    declarations::merge(remote.chain(declarations::local(api, queue)).collect())
}

/// Returns the channels that the queue holds on each other node.
pub(super) async fn remote_holds(api: &Api, queue: QueueId) -> Vec<Holds> {
    let reports = gather(api, queue, &ListQuery::default()).await;
    let holds = reports.into_iter().map(|report| Holds {
        flow: report.flow,
        refusals: report.refusals,
    });
    holds.collect()
}

/// Replaces the counts of a queue that another node leads with those that the leader has just
/// reported. Removes the statistics if it has not responded, or if the queue is unavailable.
pub(super) fn use_counts_of_leader(rendered: &mut Queue, reports: &[QueueReport]) {
    let is_available = !matches!(rendered.state.as_str(), "down" | "minority");
    let of_leader = reports.iter().find_map(|report| report.figures.as_ref());
    let Some(of_leader) = of_leader.filter(|_| is_available) else {
        rendered.figures = None;
        return;
    };
    let Some(own) = rendered.figures.take() else {
        return;
    };
    let mut figures = QueueFigures {
        messages_details: own.messages_details,
        messages_ready_details: own.messages_ready_details,
        messages_unacknowledged_details: own.messages_unacknowledged_details,
        message_bytes_details: own.message_bytes_details,
        message_stats: own.message_stats,
        idle_since: own.idle_since,
        ..of_leader.clone()
    };
    // The report omits the fields that are `null` in the detailed form.
    let or_null = |reported: Option<Value>, own: Option<Value>| {
        reported.or_else(|| own.is_some().then_some(Value::Null))
    };
    figures.single_active_consumer_tag = or_null(
        figures.single_active_consumer_tag,
        own.single_active_consumer_tag,
    );
    figures.exclusive_consumer_tag =
        or_null(figures.exclusive_consumer_tag, own.exclusive_consumer_tag);
    figures.head_message_timestamp =
        or_null(figures.head_message_timestamp, own.head_message_timestamp);
    // The consumers of a stream are on every node, and the leader learns of them no sooner.
    if own.readers.is_some() {
        (figures.consumers, figures.readers) = (own.consumers, own.readers);
    }
    rendered.figures = Some(figures);
}

/// Adds the other nodes' reports and the time blocked to a queue that this node has rendered.
pub(super) fn complete(
    api: &Api,
    queue: QueueId,
    rendered: &mut Queue,
    reports: Vec<QueueReport>,
    histories: HistoryRanges,
) {
    let mut blocked = blocked_time(api, queue, histories);
    let mut flows = vec![rendered.flow.take()];
    for report in reports {
        blocked.add(&report.blocked);
        rendered.owner_pid_details = rendered.owner_pid_details.take().or(report.owner);
        if report.figures.is_some() {
            flows.insert(0, report.flow);
        } else {
            flows.push(report.flow);
        }
    }
    if let Some(figures) = &mut rendered.figures {
        figures.blocked_ms = Some(blocked.value(BLOCKED));
        figures.blocked_ms_details = Some(blocked.details(BLOCKED, histories.lengths));
    }
    rendered.flow = render::merge_queue_flows(flows.into_iter().flatten());
}

/// The connections that own exclusive queues.
pub(super) type Owners = HashMap<QueueId, ConnectionDetails>;

impl Query for queries::QueueOwners {
    type Reply = Vec<(QueueId, ConnectionDetails)>;
    /// A list is useful without the owners, so a silent node must not delay it for long.
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));
}

/// Returns this node's reply to [`queries::QueueOwners`].
pub(crate) fn local_owners(api: &Api, queues: &[QueueId]) -> Vec<(QueueId, ConnectionDetails)> {
    let owners = queues.iter().filter_map(|queue| {
        let owner = api
            .broker()
            .metadata()
            .queue_by_id(*queue)?
            .exclusive_owner?;
        let connection = api.broker().connection(owner)?;
        Some((*queue, render::owner(&connection)))
    });
    owners.collect()
}

/// Returns the owners of these queues on the other nodes that respond.
pub(super) async fn remote_owners(api: &Api, queues: Vec<QueueId>) -> Owners {
    if queues.is_empty() {
        return Owners::new();
    }
    let replies = peers::ask_all(api, queries::QueueOwners { queues }).await;
    replies.partial_rows().into_iter().collect()
}
