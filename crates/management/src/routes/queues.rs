//! Routes for queues.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::metadata::{
    Destination, MetadataChange, NodeId, QueueDeclaration, QueueDeletion, QueueId, QueueRecord,
    Vhost,
};
use broker_core::permission::Operation;
use broker_core::refusal::StreamError;
use broker_core::settings::QueueKind;
use broker_core::{QueueName, Refusal, UserName, VhostName};
use management_api::{Binding, RetryResult};
use serde_json::{Value, json};

use super::bindings::to_destination;
use super::queue_reports::Owners;
use super::{RouteTable, consumers, put_status, queue_reports};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::{now_ms, to_wall_ms};
use crate::cluster::group_views;
use crate::cluster::peers::{self, ConsumerFilter, queries};
use crate::error::{ApiError, Result};
use crate::http::flags::Flags;
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{delete as on_delete, get, post, put as on_put};
use crate::http::path_params::Path;
use crate::render::{self, QueueDetail, stats};
use crate::state::Api;
use crate::statistics::MESSAGES;

/// How long a request waits for the counts of a queue that has a majority. This covers an election
/// and the new leader's first report.
const COUNTS_WAIT_MAX: Duration = Duration::from_secs(5);
const COUNTS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest pause or override with an end time: ten years.
const DURATION_MS_MAX: u64 = 10 * 365 * 86_400_000;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues",
            get(list)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Queue>(),
        )
        .route(
            "/queues/detailed",
            get(list_detailed)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Queue>(),
        )
        .route(
            "/queues/{vhost}",
            get(list_of_vhost)
                .with_query(HISTORY_QUERY)
                .returns_pages::<management_api::Queue>(),
        )
        .route(
            "/queues/{vhost}/{queue}",
            get(one)
                .with_query(HISTORY_QUERY)
                .returns::<management_api::Queue>()
                .put(put)
                .delete(delete),
        )
        .route(
            "/queues/{vhost}/{queue}/bindings",
            get(bindings).returns_pages::<Binding>(),
        )
        .route("/queues/{vhost}/{queue}/contents", on_delete(purge))
        .route(
            "/queues/{vhost}/{queue}/pause",
            on_put(pause).returns_no_content(),
        )
        .route(
            "/queues/{vhost}/{queue}/resume",
            on_put(resume).returns_no_content(),
        )
        .route(
            "/queues/{vhost}/{queue}/retry",
            post(retry).returns::<RetryResult>(),
        )
        .route("/queues/{vhost}/{queue}/actions", post(run_action))
        .route("/users/{user}/queues", get(list_of_user))
}

/// Returns the queues of a vhost, sorted by name.
fn sorted(vhost: &Vhost) -> Vec<Arc<QueueRecord>> {
    sorted_by_name(vhost.queues())
}

fn sorted_by_name<'a>(queues: impl Iterator<Item = &'a Arc<QueueRecord>>) -> Vec<Arc<QueueRecord>> {
    let mut records: Vec<_> = queues.cloned().collect();
    records.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    records
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let detail = requested_detail(&query);
    let select = move |api: &Api| Ok(visible_queues(api, &caller));
    list_selected(api, query, detail, select).await
}

async fn list_detailed(
    caller: Caller,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let select = move |api: &Api| Ok(visible_queues(api, &caller));
    list_selected(api, query, QueueDetail::Detailed, select).await
}

fn visible_queues(api: &Api, caller: &Caller) -> Vec<Arc<QueueRecord>> {
    let metadata = api.broker().metadata();
    let seen = metadata
        .vhosts()
        .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
    seen.flat_map(sorted).collect()
}

async fn list_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let (vhost, detail) = (VhostName::new(vhost), requested_detail(&query));
    let select = move |api: &Api| -> Result<Vec<Arc<QueueRecord>>> {
        let metadata = api.broker().metadata();
        caller.check_vhost_access(&metadata, &vhost)?;
        Ok(sorted(metadata.vhost(&vhost)?))
    };
    list_selected(api, query, detail, select).await
}

/// Lists the queues that a user has declared.
async fn list_of_user(
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let (user, detail) = (UserName::new(user), requested_detail(&query));
    let select = move |api: &Api| -> Result<Vec<Arc<QueueRecord>>> {
        let metadata = api.broker().metadata();
        metadata.user(&user).ok_or(ApiError::ObjectNotFound)?;
        let is_own = |record: &&Arc<QueueRecord>| record.declared_by.as_ref() == Some(&user);
        let own = metadata
            .vhosts()
            .flat_map(|vhost| sorted_by_name(vhost.queues().filter(is_own)));
        Ok(own.collect())
    };
    list_selected(api, query, detail, select).await
}

// rabbitmq: disable_stats and enable_queue_totals
fn requested_detail(query: &ListQuery) -> QueueDetail {
    match (
        query.is_true("disable_stats"),
        query.is_true("enable_queue_totals"),
    ) {
        (false, _) => QueueDetail::Listed,
        (true, true) => QueueDetail::Totals,
        (true, false) => QueueDetail::Static,
    }
}

/// Lists the queues that `select` returns. If the counts of some are missing because of a failover,
/// or their owners are on other nodes, it waits for them and renders the list again.
async fn list_selected(
    api: Api,
    query: ListQuery,
    detail: QueueDetail,
    select: impl Fn(&Api) -> Result<Vec<Arc<QueueRecord>>> + Clone + Send + 'static,
) -> Result<Response> {
    let own = api.clone();
    let attempt = move |owners: Owners| list_response(&own, &query, select(&own)?, detail, &owners);
    let first_attempt = attempt.clone();
    let (response, missing) = run_blocking(move || first_attempt(Owners::new())).await?;
    if missing.counts.is_empty() && missing.owners.is_empty() {
        return Ok(response);
    }
    drop(response);
    let owners = queue_reports::remote_owners(&api, missing.owners).await;
    wait_for_counts(&api, missing.counts).await;
    let (response, _) = run_blocking(move || attempt(owners)).await?;
    Ok(response)
}

/// The queues of a list that lack something which is worth waiting for.
#[derive(Default)]
struct Missing {
    counts: Vec<QueueId>,
    owners: Vec<QueueId>,
}

/// Returns whether the queue was rendered without counts that its group will soon have again.
/// Autoscalers read a missing count as 0, so a late response is better.
fn awaits_counts(
    api: &Api,
    queue: QueueId,
    rendered: &management_api::Queue,
    detail: QueueDetail,
) -> bool {
    let has_counts = rendered.figures.is_some() || rendered.totals.is_some();
    !has_counts && detail != QueueDetail::Static && has_majority(api, queue)
}

fn has_majority(api: &Api, queue: QueueId) -> bool {
    let group = group_views::of_queue(api, queue);
    group.is_some_and(|group| group.has_majority())
}

/// Waits until each queue has counts or no majority, for at most [`COUNTS_WAIT_MAX`].
async fn wait_for_counts(api: &Api, queues: Vec<QueueId>) {
    let all_known = async {
        for queue in queues {
            while api.broker().known_queue_counts(queue).is_none() && has_majority(api, queue) {
                tokio::time::sleep(COUNTS_POLL_INTERVAL).await;
            }
            // The list can be very long.
            tokio::task::yield_now().await;
        }
    };
    // After the timeout, the counts are left out.
    let _ = tokio::time::timeout(COUNTS_WAIT_MAX, all_known).await;
}

/// Returns the response, and what it lacks.
fn list_response(
    api: &Api,
    query: &ListQuery,
    rows: Vec<Arc<QueueRecord>>,
    detail: QueueDetail,
    owners: &Owners,
) -> Result<(Response, Missing)> {
    let histories = HistoryRanges::of(api, query)?;
    let is_keyed = |field: &str| {
        let first = rows.first();
        first.is_none_or(|record| sort_key(api, record, field).is_some())
    };
    histories.check_list(query.rendered_rows(rows.len(), is_keyed))?;
    let missing = RefCell::new(Missing::default());
    let has_owners = matches!(detail, QueueDetail::Listed | QueueDetail::Detailed);
    let show = |record: &Arc<QueueRecord>| {
        let mut rendered = render_queue(api, record, detail, histories);
        if awaits_counts(api, record.id, &rendered, detail) {
            missing.borrow_mut().counts.push(record.id);
        }
        if let Some(owner) = owners.get(&record.id) {
            rendered.owner_pid_details = Some(owner.clone());
        } else if has_owners && rendered.exclusive && rendered.owner_pid_details.is_none() {
            missing.borrow_mut().owners.push(record.id);
        }
        render::json(&rendered)
    };
    let response = query.respond_keyed(
        rows,
        |record| record.name.as_str(),
        show,
        |record, field| sort_key(api, record, field),
    )?;
    Ok((response, missing.into_inner()))
}

/// Returns the value of a common sort or filter field without rendering the whole queue. An unknown
/// count or rate is `null`.
fn sort_key(api: &Api, record: &QueueRecord, field: &str) -> Option<Value> {
    let counts = || api.broker().known_queue_counts(record.id);
    Some(match field {
        "name" => json!(record.name.as_str()),
        "vhost" => json!(record.vhost.as_str()),
        "type" => json!(record.kind.name()),
        "durable" => json!(record.durable),
        "messages" => json!(counts().map(|counts| counts.messages())),
        "messages_ready" => json!(counts().map(|counts| counts.ready)),
        "messages_unacknowledged" => json!(counts().map(|counts| counts.unacked)),
        "message_bytes" => json!(counts().map(|counts| counts.bytes())),
        "consumers" => json!(counts().map(|counts| counts.consumers)),
        "auto_delete" => json!(record.auto_delete),
        "exclusive" => json!(record.exclusive_owner.is_some()),
        "policy" => json!(record.policy.as_deref()),
        "operator_policy" => json!(record.operator_policy.as_deref()),
        "messages_details.rate" => {
            let is_known = counts().is_some();
            let statistics = api.statistics().lock();
            let series = statistics.queue(record.id);
            json!(is_known.then(|| series.map_or(0.0, |series| series.rate(MESSAGES))))
        }
        "state" => json!(render::queue_state(api, record)),
        "problems" => json!(api.findings().kinds_of(record.id).len()),
        rate => {
            let counter = rate.strip_prefix("message_stats.")?;
            let counter = counter.strip_suffix("_details.rate")?;
            let is_known = counts().is_some();
            let statistics = api.statistics().lock();
            let per_second = stats::rate_of(statistics.queue(record.id), counter)?;
            json!(is_known.then_some(per_second))
        }
    })
}

fn render_queue(
    api: &Api,
    record: &Arc<QueueRecord>,
    detail: QueueDetail,
    histories: HistoryRanges,
) -> management_api::Queue {
    let view = api.broker().queue_view(record);
    let metadata = api.broker().metadata();
    render::queue(api, &metadata, record, view.as_ref(), detail, histories)
}

/// Returns the named queue, if the caller has access to its vhost.
pub(super) fn find(
    api: &Api,
    caller: &Caller,
    vhost: &VhostName,
    queue: &str,
) -> Result<Arc<QueueRecord>> {
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, vhost)?;
    metadata
        .vhost(vhost)?
        .queue(queue)
        .cloned()
        .ok_or(ApiError::ObjectNotFound)
}

async fn one(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    let detail = match requested_detail(&query) {
        QueueDetail::Listed => QueueDetail::Single,
        fewer => fewer,
    };
    let mut rendered = render_one(&api, &record, &query, detail).await?;
    if awaits_counts(&api, record.id, &rendered, detail) {
        wait_for_counts(&api, vec![record.id]).await;
        rendered = render_one(&api, &record, &query, detail).await?;
    }
    Ok(query.respond_one(render::json(&render::queue_details(
        &api, &record, rendered,
    ))))
}

/// Renders one queue, with what other nodes know about it if `detail` needs that.
async fn render_one(
    api: &Api,
    record: &Arc<QueueRecord>,
    query: &ListQuery,
    detail: QueueDetail,
) -> Result<management_api::Queue> {
    let histories = HistoryRanges::of(api, query)?;
    let is_led_here =
        api.broker().leads_queue(record.id) && api.broker().known_queue_counts(record.id).is_some();
    let mut rendered = render_queue(api, record, detail, histories);
    if detail == QueueDetail::Single {
        let consumers = consumers::all(api, ConsumerFilter::of_queue(record));
        let reports = queue_reports::gather(api, record.id, query);
        let (consumers, reports) = futures::future::join(consumers, reports).await;
        rendered.consumer_details = Some(consumers?);
        if !is_led_here {
            queue_reports::use_counts_of_leader(&mut rendered, &reports);
        }
        queue_reports::complete(api, record.id, &mut rendered, reports, histories);
    }
    Ok(rendered)
}

/// Returns the number of the node that a declaration names. A standalone node has none.
fn requested_node(api: &Api, body: &Body) -> Result<Option<u64>> {
    let Some(name) = body.text("node")? else {
        return Ok(None);
    };
    if name == api.node() {
        return Ok(api.broker().cluster_node());
    }
    let unknown = || ApiError::bad_request(format!("Node {name} is not a cluster member"));
    api.node_number(name).map(Some).ok_or_else(unknown)
}

async fn put(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let (vhost, queue) = (VhostName::new(vhost), QueueName::sanitized(&queue));
    let arguments = body.arguments()?;
    let node = requested_node(&api, &body)?;
    let operation = Operation::QueueDeclare {
        queue: queue.as_str(),
        arguments: &arguments,
    };
    let creation_refusal = caller
        .authorize_declaration(&api, &vhost, &operation)
        .await?;
    if let Some(node) = node
        && api.broker().cluster_node() != Some(node)
        && find(&api, &caller, &vhost, queue.as_str()).is_err()
    {
        // A new classic queue on a node that does not respond could not be used.
        peers::ask(&api, node, queries::Node::default()).await?;
    }
    let declaration = QueueDeclaration {
        vhost,
        queue,
        server_named: false,
        durable: body.flag("durable")?,
        exclusive: false,
        auto_delete: body.flag("auto_delete")?,
        arguments,
        connection: None,
        user: Some(caller.user.clone()),
        node: node.map(NodeId).unwrap_or_default(),
        groups: 1,
        group: None,
    };
    if let Some(refusal) = creation_refusal {
        let existing = api.broker().metadata().redeclared_queue(&declaration)?;
        return existing.map(|_| StatusCode::NO_CONTENT).ok_or(refusal);
    }
    Ok(put_status(
        &api.apply(MetadataChange::DeclareQueue(declaration)).await?,
    ))
}

async fn delete(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    flags: Flags,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    let operation = Operation::QueueDelete { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    let deletion = QueueDeletion {
        round: None,
        id: None,
        vhost,
        queue: record.name.clone(),
        connection: None,
        if_unused: query.is_true("if-unused"),
        if_empty: query.is_true("if-empty"),
        consumers: 0,
        ready: 0,
    };
    if deletion.if_unused || deletion.if_empty {
        api.broker().require_queue_up(&record)?;
    }
    api.broker()
        .delete_queue(record.id, deletion, flags.loss_consent())
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn bindings(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let destination = Destination::Queue(QueueName::new(queue));
    Ok(query.respond_unpaged(
        to_destination(metadata.vhost(&vhost)?, &destination),
        render::json,
    ))
}

async fn purge(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    let operation = Operation::QueueRead { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    if !record.is_accessible_from(None) {
        let queue = record.name.clone();
        return Err(Refusal::ResourceLocked { queue, vhost }.into());
    }
    api.broker().require_queue_up(&record)?;
    let purged = api.broker().purge(record.id).await;
    purged.ok_or(ApiError::ObjectNotFound)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the wall time that is the body's `duration_ms` from now, if it has that field.
pub(super) fn end_time(body: &Body) -> Result<Option<u64>> {
    let Some(duration) = body.get("duration_ms") else {
        return Ok(None);
    };
    match duration.as_u64() {
        Some(ms @ 1..=DURATION_MS_MAX) => Ok(Some(to_wall_ms(now_ms()) + ms)),
        _ => Err(ApiError::bad_request(
            "duration_ms must be a positive number of milliseconds, of at most ten years",
        )),
    }
}

/// Returns the named queue, if the caller may pause it, resume it and retry its messages.
async fn find_to_control(
    api: &Api,
    caller: &Caller,
    vhost: &VhostName,
    queue: &str,
) -> Result<Arc<QueueRecord>> {
    let record = find(api, caller, vhost, queue)?;
    let operation = Operation::QueuePause { queue };
    caller.authorize(api, vhost, &operation).await?;
    Ok(record)
}

/// Pauses a queue. If it is paused already, only the end of its pause is replaced.
async fn pause(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let record = find_to_control(&api, &caller, &VhostName::new(vhost), &queue).await?;
    if record.kind == QueueKind::Stream {
        return Err(Refusal::stream(StreamError::Action, &record.name, &record.vhost).into());
    }
    let change = MetadataChange::SetQueuePaused {
        queue: record.id,
        paused: true,
        until_ms: end_time(&body)?,
    };
    api.apply_to_queue(record.id, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Resumes a queue. Succeeds if it is not paused.
async fn resume(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let record = find_to_control(&api, &caller, &VhostName::new(vhost), &queue).await?;
    let change = MetadataChange::SetQueuePaused {
        queue: record.id,
        paused: false,
        until_ms: None,
    };
    api.apply_to_queue(record.id, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn retry(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<RetryResult>> {
    let record = find_to_control(&api, &caller, &VhostName::new(vhost), &queue).await?;
    api.broker().require_queue_up(&record)?;
    let retried = api.broker().retry_now(record.id).await;
    let retried = retried.ok_or(ApiError::ObjectNotFound)??;
    Ok(Json(RetryResult { retried }))
}

/// Rejects every action, because queues support none.
// rabbitmq: `sync` and `cancel_sync` were removed with mirrored queues
async fn run_action(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    find(&api, &caller, &VhostName::new(vhost), &queue)?;
    body.require(&["action"])?;
    let action = body.text("action")?;
    Err(ApiError::bad_request(json!(["unknown", action])))
}
