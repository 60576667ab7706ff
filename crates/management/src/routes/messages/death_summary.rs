//! The route that counts the dead letters in a queue by their cause.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use broker::admin::MessageStateFilter;
use broker_core::metadata::QueueId;
use management_api::{DeathGroup, DeathSummary};

use super::filter::{LastDeath, application_reason, group_text};
use super::forward;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::peers::{QueueOperation, QueueOperationKind};
use crate::error::Result;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::routes::RouteTable;
use crate::state::Api;
use crate::state::memory_budget::Reservation;

/// The most messages that are examined, and the longest time for that.
const EXAMINED_MAX: usize = 10_000;
const DURATION_MAX: Duration = Duration::from_secs(5);
const GROUPS_MAX: usize = 100;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        "/queues/{vhost}/{queue}/deaths",
        get(summary).returns::<DeathSummary>(),
    )
}

async fn summary(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Response> {
    let operation = QueueOperation::new(caller, path, QueueOperationKind::Deaths);
    forward::run(operation, api, ListQuery::default()).await
}

pub(super) async fn summarize_locally(
    queue: QueueId,
    api: Api,
    memory: Reservation,
) -> Result<Response> {
    let summary = run_blocking(move || summarize(&api, queue, &memory)).await?;
    Ok(Json(summary).into_response())
}

fn summarize(api: &Api, queue: QueueId, memory: &Reservation) -> Result<DeathSummary> {
    let (broker, began) = (api.broker(), Instant::now());
    let listed = broker.list_messages(queue, MessageStateFilter::All, 0, 0, EXAMINED_MAX + 1);
    let mut summary = DeathSummary::default();
    let mut counts: BTreeMap<Cause, u64> = BTreeMap::new();
    let mut reader = broker.message_reader(queue);
    for message in listed {
        if summary.examined == EXAMINED_MAX as u64 || began.elapsed() > DURATION_MAX {
            summary.more = true;
            break;
        }
        summary.examined += 1;
        memory.resize_blocking(message.bytes as usize)?;
        let message = reader.load(message);
        let cause = message.with_view(|view| cause_of(&amqp::Properties::trusted(view.properties)));
        if let Some(cause) = cause.flatten() {
            summary.dead_letters += 1;
            *counts.entry(cause).or_default() += 1;
        }
    }
    for ((reason, queue, application_reason), count) in counts {
        summary.groups.push(DeathGroup {
            reason,
            queue,
            application_reason,
            count,
        });
    }
    summary
        .groups
        .sort_by_key(|group| std::cmp::Reverse(group.count));
    summary.groups.truncate(GROUPS_MAX);
    Ok(summary)
}

/// The reason, the queue and the application's reason.
type Cause = (String, String, Option<String>);

fn cause_of(properties: &amqp::Properties<'_>) -> Option<Cause> {
    let death = LastDeath::of(properties)?;
    let short = |text: String| group_text(&text).to_owned();
    // A filter cannot tell an empty reason from none.
    let given = application_reason(properties).filter(|text| !text.is_empty());
    Some((short(death.reason), short(death.queue), given.map(short)))
}
