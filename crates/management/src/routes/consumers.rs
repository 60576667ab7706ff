//! Routes for the consumers of all nodes.
//!
//! The node that a client is connected to knows its consumer's settings, and the queue's leader
//! knows the consumer's activity. Each node reports what it knows, and the reports are merged by
//! consumer id.

use std::collections::HashMap;

use axum::extract::State;
use axum::response::Response;
use broker::admin::{ConsumerSnapshot, ConsumerStatus};
use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use broker_core::settings::QueueKind;
use management_api::Consumer;
use serde::{Deserialize, Serialize};

use super::RouteTable;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::now_ms;
use crate::cluster::peers::{self, ConsumerFilter, Query, queries};
use crate::error::Result;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/consumers", get(consumers).returns_pages::<Consumer>())
        .route(
            "/consumers/{vhost}",
            get(consumers_of_vhost).returns_pages::<Consumer>(),
        )
}

impl Query for queries::Consumers {
    type Reply = Vec<ConsumerReport>;
}

/// What one node knows about a consumer.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConsumerReport {
    id: u64,
    /// Set by the client's node. The activity in it is a placeholder unless that node also leads
    /// the queue.
    consumer: Option<Consumer>,
    /// Set by the queue's leader: whether the consumer is active, and its activity status.
    activity: Option<(bool, String)>,
    /// Set by the queue's leader.
    load: Option<LoadReport>,
}

/// A consumer's load. It has durations and no times, so that the nodes' clocks need not agree.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct LoadReport {
    unacked: u64,
    oldest_unacked_ms: Option<u64>,
    ack_latency_ms: Option<u64>,
}

impl LoadReport {
    fn of(status: &ConsumerStatus) -> Self {
        let oldest = status.oldest_unacked;
        Self {
            unacked: status.unacked.into(),
            oldest_unacked_ms: oldest.map(|since| now_ms().saturating_sub(since.0)),
            ack_latency_ms: status.ack_latency.map(|latency| latency.0),
        }
    }
}

impl ConsumerReport {
    fn of(snapshot: &ConsumerSnapshot, api: &Api) -> Self {
        let status = snapshot.status.as_ref();
        Self {
            id: snapshot.id,
            consumer: render::consumer(snapshot, api.node()),
            activity: status.map(|status| {
                render::activity(status.state, is_blocked(api, &snapshot.queue, status))
            }),
            load: status.map(LoadReport::of),
        }
    }
}

/// Returns whether messages wait while the consumer has all the deliveries that it may have.
// rabbitmq: only classic queues report this
fn is_blocked(api: &Api, queue: &QueueRecord, status: &ConsumerStatus) -> bool {
    let is_at_prefetch = (1..=status.unacked).contains(&u32::from(status.effective_prefetch));
    let counts = || api.broker().known_queue_counts(queue.id);
    queue.kind == QueueKind::Classic
        && (is_at_prefetch || status.is_at_byte_limit)
        && counts().is_some_and(|counts| counts.ready > 0)
}

/// Returns this node's reports on the selected consumers.
// The instruction counts find this function by its name.
#[inline(never)]
pub(crate) fn local_reports(api: &Api, which: &ConsumerFilter) -> Vec<ConsumerReport> {
    let seen = which.consumers(api);
    seen.iter()
        .map(|snapshot| ConsumerReport::of(snapshot, api))
        .collect()
}

/// Returns the selected consumers, from all nodes.
pub(super) async fn all(api: &Api, which: ConsumerFilter) -> Result<Vec<Consumer>> {
    let numbered = all_with_ids(api, which).await?.into_iter();
    Ok(numbered.map(|(_, consumer)| consumer).collect())
}

/// Returns the consumers of the channel with this name.
pub(super) async fn of_channel(api: &Api, vhost: &str, name: &str) -> Result<Vec<Consumer>> {
    let mut found = all_with_ids(api, ConsumerFilter::of_channel(vhost, name)).await?;
    found.retain(|(_, consumer)| consumer.channel_details.name == name);
    if api.broker().cluster_node().is_some() && !found.is_empty() {
        // Only the channel's node has reported them, and the leaders of their queues know more.
        let ids = found.iter().map(|(id, _)| *id).collect();
        let queues = found
            .iter()
            .map(|(_, row)| row.queue.name.clone())
            .collect();
        found = all_with_ids(api, ConsumerFilter::of_ids(vhost, ids, queues)).await?;
        found.retain(|(_, consumer)| consumer.channel_details.name == name);
    }
    Ok(found.into_iter().map(|(_, consumer)| consumer).collect())
}

/// Like [`all`], with each consumer's id.
pub(super) async fn all_with_ids(api: &Api, which: ConsumerFilter) -> Result<Vec<(u64, Consumer)>> {
    let replies = peers::ask_all(
        api,
        queries::Consumers {
            filter: which.clone(),
        },
    )
    .await;
    let api = api.clone();
    let mut reports = run_blocking(move || Ok(local_reports(&api, &which))).await?;
    reports.extend(replies.partial_rows());
    Ok(merge_reports(reports))
}

/// Merges the reports of the client's node and the queue's leader for each consumer.
fn merge_reports(reports: Vec<ConsumerReport>) -> Vec<(u64, Consumer)> {
    let activities = reports
        .iter()
        .filter_map(|part| Some((part.id, part.activity.clone()?)));
    let mut activities: HashMap<u64, (bool, String)> = activities.collect();
    let loads = reports
        .iter()
        .filter_map(|part| Some((part.id, part.load?)));
    let loads: HashMap<u64, LoadReport> = loads.collect();
    let known = reports.into_iter().filter_map(|part| {
        let mut consumer = part.consumer?;
        if let Some(activity) = activities.remove(&part.id) {
            (consumer.active, consumer.activity_status) = activity;
        }
        if let Some(load) = loads.get(&part.id) {
            consumer.messages_unacknowledged = Some(load.unacked);
            consumer.oldest_unacked_ms = load.oldest_unacked_ms;
            consumer.ack_latency_ms = load.ack_latency_ms;
        }
        Some((part.id, consumer))
    });
    known.collect()
}

async fn consumers(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let mut rows = all(&api, ConsumerFilter::default()).await?;
    run_blocking(move || {
        let metadata = api.broker().metadata();
        rows.retain(|row| {
            caller.can_see_vhost(&metadata, &VhostName::new(row.queue.vhost.clone()))
        });
        Ok(query.respond_unpaged(rows, render::json))
    })
    .await
}

async fn consumers_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = VhostName::new(vhost);
    caller.check_vhost_visible(&api.broker().metadata(), &name)?;
    let rows = all(&api, ConsumerFilter::of_vhost(name.as_str())).await?;
    run_blocking(move || Ok(query.respond_unpaged(rows, render::json))).await
}
