//! Routes for the members and leaders of quorum queues.
//!
//! The paths are RabbitMQ's, except for the leadership transfer of one queue, which RabbitMQ does
//! not have. Queues share replica groups, so changing one queue's members changes those of every
//! queue in its group.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker::admin::{LogView, MemberView, ReplicaChangeError};
use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use broker_core::settings::QueueKind;
use futures::future::join_all;
use management_api::Health;
use serde_json::{Value, json};

use super::RouteTable;
use super::queues::find;
use crate::access::Caller;
use crate::cluster::{group_views, peers};
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{delete as on_delete, get, post};
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/queues/quorum/{vhost}/{queue}/status", get(status))
        .route(
            "/queues/quorum/{vhost}/{queue}/replicas/add",
            post(add_member),
        )
        .route(
            "/queues/quorum/{vhost}/{queue}/replicas/delete",
            on_delete(remove_member),
        )
        .route(
            "/queues/quorum/{vhost}/{queue}/leader",
            post(transfer_leader),
        )
        .route("/queues/quorum/replicas/on/{node}/grow", post(grow))
        .route(
            "/queues/quorum/replicas/on/{node}/shrink",
            on_delete(shrink),
        )
        .route("/rebalance/queues", post(rebalance))
}

fn find_quorum(
    api: &Api,
    caller: &Caller,
    vhost: String,
    queue: &str,
) -> Result<std::sync::Arc<QueueRecord>> {
    let record = find(api, caller, &VhostName::new(vhost), queue)?;
    match record.kind {
        QueueKind::Quorum | QueueKind::Stream => Ok(record),
        QueueKind::Classic => Err(ApiError::ObjectNotFound),
    }
}

async fn status(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    if !record.kind.is_replicated() {
        return Ok(super::health::health_response(Health::failed(
            "classic_queue_not_supported",
        )));
    }
    let mut members = api.broker().members_of(record.id).await;
    if let Some(group) = group_views::of_queue(&api, record.id) {
        members.retain(|member| group.members.contains(&member.node));
    }
    let has_leader = members.iter().any(|member| member.is_leader);
    let rendered = if members.is_empty() {
        vec![render_standalone_member(
            &api,
            &record,
            api.broker().log_of(record.id),
        )]
    } else {
        let members = members.iter();
        members
            .map(|member| render_member(&api, &record, member, has_leader))
            .collect()
    };
    Ok(query.respond_unpaged(rendered, Value::clone))
}

/// Renders a member with the column names of `rabbitmq-queues quorum_status`.
fn render_member(api: &Api, record: &QueueRecord, member: &MemberView, has_leader: bool) -> Value {
    let state = match (member.replica, member.is_leader) {
        (None, _) => "noproc",
        (Some(_), true) => "leader",
        (Some(_), false) if has_leader => "follower",
        (Some(_), false) => "candidate",
    };
    let mut rendered = json!({
        "Node Name": api.node_name(member.node),
        "Raft State": state,
        "Membership": if member.replica.is_none_or(|copy| copy.is_voter) { "voter" } else { "promotable" },
        "Group": record.group,
    });
    if let Some(copy) = member.replica {
        rendered["Last Log Index"] = json!(copy.last_index);
        rendered["Last Written"] = json!(copy.last_index);
        rendered["Last Applied"] = json!(copy.applied_index);
        rendered["Commit Index"] = json!(copy.commit_index);
        rendered["Snapshot Index"] = json!(copy.checkpoint_index);
        rendered["Term"] = json!(copy.term);
        rendered["Messages"] = json!(copy.messages);
    }
    rendered
}

/// Renders the only member of a queue on a standalone node.
fn render_standalone_member(api: &Api, record: &QueueRecord, log: Option<LogView>) -> Value {
    let mut rendered = json!({
        "Node Name": api.node(),
        "Raft State": "leader",
        "Membership": "voter",
        "Group": record.group,
    });
    if let Some(log) = log {
        rendered["Last Log Index"] = json!(log.last_index);
        rendered["Last Written"] = json!(log.last_index);
        rendered["Last Applied"] = json!(log.applied_index);
        rendered["Commit Index"] = json!(log.commit_index);
        rendered["Snapshot Index"] = json!(log.checkpoint_index);
    }
    rendered
}

/// Resolves a node name from a body or a path to the node's number.
fn node(api: &Api, name: &str) -> Result<u64> {
    let number = api.node_number(name);
    number.ok_or_else(|| ApiError::bad_request("Node is not a cluster member"))
}

/// Returns whether `name` is this node and it is standalone, so that it already hosts every queue.
fn is_only_node(api: &Api, name: &str) -> bool {
    api.broker().cluster_node().is_none() && name == api.node()
}

fn node_of(api: &Api, body: &Body) -> Result<u64> {
    body.require(&["node"])?;
    node(api, body.text("node")?.unwrap_or_default())
}

fn group_of(api: &Api, record: &QueueRecord) -> Result<u32> {
    let group = api.broker().group_of(record.id).map(|view| view.group);
    group.ok_or_else(|| ApiError::bad_request(ReplicaChangeError::NotReplicated.to_string()))
}

fn outcome(done: Result<(), ReplicaChangeError>, status: StatusCode) -> Result<StatusCode> {
    match done {
        Ok(()) => Ok(status),
        Err(error) => Err(ApiError::bad_request(error.to_string())),
    }
}

async fn add_member(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let record = find_quorum(&api, &caller, vhost, &queue)?;
    if is_only_node(&api, body.text("node")?.unwrap_or_default()) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let node = node_of(&api, &body)?;
    let done = api
        .broker()
        .add_member(group_of(&api, &record)?, node)
        .await;
    outcome(done, StatusCode::CREATED)
}

async fn remove_member(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let record = find_quorum(&api, &caller, vhost, &queue)?;
    let node = node_of(&api, &body)?;
    let done = api
        .broker()
        .remove_member(group_of(&api, &record)?, node)
        .await;
    outcome(done, StatusCode::NO_CONTENT)
}

async fn transfer_leader(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let record = find_quorum(&api, &caller, vhost, &queue)?;
    let node = node_of(&api, &body)?;
    let done = api
        .broker()
        .transfer_leader(group_of(&api, &record)?, node)
        .await;
    outcome(done, StatusCode::NO_CONTENT)
}

/// Returns one queue of each replica group that has any, by group number. All queues of a group
/// have the same members.
pub(super) fn one_queue_per_group(api: &Api) -> BTreeMap<u32, Arc<QueueRecord>> {
    let mut firsts = BTreeMap::new();
    for record in api
        .broker()
        .metadata()
        .queues()
        .filter(|record| record.kind.is_replicated())
    {
        firsts.entry(record.group).or_insert_with(|| record.clone());
    }
    let numbered = firsts
        .into_values()
        .filter_map(|record| Some((group_of(api, &record).ok()?, record)));
    numbered.collect()
}

/// Adds a node to every group, or only to groups with an even number of members.
async fn grow(
    Path(name): Path<String>,
    State(api): State<Api>,
    body: Body,
) -> Result<axum::Json<Value>> {
    if is_only_node(&api, &name) {
        return Ok(axum::Json(json!([])));
    }
    let node = node(&api, &name)?;
    let even_only = body.text("strategy")? == Some("even");
    let broker = api.broker();
    // Change the groups concurrently, because each waits for its new member to catch up.
    let mut groups = broker.queue_groups();
    groups.retain(|view| {
        !view.members.contains(&node) && (!even_only || view.members.len() % 2 == 0)
    });
    let growing = groups.into_iter().map(|view| async move {
        let done = broker.add_member(view.group, node).await;
        (
            view.group,
            view.members.len() + usize::from(done.is_ok()),
            done,
        )
    });
    Ok(results(&api, join_all(growing).await))
}

/// Removes a node from every group.
async fn shrink(Path(name): Path<String>, State(api): State<Api>) -> Result<axum::Json<Value>> {
    let node = node(&api, &name)?;
    let broker = api.broker();
    // Change the groups concurrently, because each one that the node leads first elects another
    // leader.
    let mut groups = broker.queue_groups();
    groups.retain(|view| view.members.contains(&node));
    let shrinking = groups.into_iter().map(|view| async move {
        let done = broker.remove_member(view.group, node).await;
        (
            view.group,
            view.members.len() - usize::from(done.is_ok()),
            done,
        )
    });
    Ok(results(&api, join_all(shrinking).await))
}

/// Renders the result and the new size of each group, under the name of one of its queues. A group
/// without queues is listed only if its change failed.
fn results(
    api: &Api,
    changed: Vec<(u32, usize, Result<(), ReplicaChangeError>)>,
) -> axum::Json<Value> {
    let queues = one_queue_per_group(api);
    let rendered = changed.into_iter().filter_map(|(group, size, done)| {
        let (vhost, name) = match queues.get(&group) {
            Some(record) => (record.vhost.to_string(), record.name.to_string()),
            None if done.is_ok() => return None,
            None => (String::new(), format!("(group {group})")),
        };
        let result = done.map_or_else(|error| error.to_string(), |()| "ok".to_owned());
        Some(json!({"vhost": vhost, "name": name, "size": size, "result": result}))
    });
    axum::Json(rendered.collect())
}

/// Fails if a node does not respond, because no leader moves while a member is missing.
async fn rebalance(State(api): State<Api>) -> Result<StatusCode> {
    peers::require_all_responding(&api).await?;
    api.broker().rebalance();
    Ok(StatusCode::NO_CONTENT)
}
