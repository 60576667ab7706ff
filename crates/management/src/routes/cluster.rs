//! Routes for cluster membership: listing, adding and forgetting nodes.
//!
//! RabbitMQ has no HTTP routes for these. Its command line tools use Erlang distribution instead.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker::admin::NodeMembershipError;
use broker_core::metadata::NodeId;
use futures::future::join_all;
use serde_json::{Value, json};

use super::RouteTable;
use crate::cluster::{group_views, node_version};
use crate::error::{ApiError, Result};
use crate::http::flags::Flags;
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{get, put};
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/cluster/nodes", get(list))
        .route("/cluster/nodes/{node}", put(join).delete(forget))
}

async fn list(query: ListQuery, State(api): State<Api>) -> Response {
    let members = api.broker().metadata_members();
    let groups = group_views::all(&api);
    let here = api.broker().cluster_node();
    let zones = api.broker().metadata().zones();
    let mut rows = Vec::new();
    for node in api.broker().cluster_nodes() {
        let has = groups
            .iter()
            .filter(|group| group.members.contains(&node.node));
        let leads = groups
            .iter()
            .filter(|group| group.has_majority() && group.leader == Some(node.node));
        let is_member = members.contains(&node.node);
        let row = json!({
            "number": node.node,
            "name": node.name,
            "address": node.address,
            "zone": zones.of(NodeId(node.node)),
            "running": node.is_up,
            "here": here == Some(node.node),
            "member": is_member,
            "groups": has.count(),
            "leads": leads.count(),
        });
        rows.push(node_version::add_of_node(&api, node.node, row));
    }
    let rows = join_all(rows).await;
    query.respond_unpaged(rows, Value::clone)
}

/// Resolves a node's number or name to its number.
fn number_of(api: &Api, node: &str) -> Option<u64> {
    node.parse().ok().or_else(|| api.node_number(node))
}

async fn join(Path(node): Path<String>, State(api): State<Api>, body: Body) -> Result<StatusCode> {
    body.require(&["address"])?;
    let address = body.text("address")?.unwrap_or_default().to_owned();
    let number = node
        .parse()
        .map_err(|_| membership_error(&NodeMembershipError::Malformed))?;
    let joined = api.broker().join_node(number, &address).await;
    joined.map_err(|why| membership_error(&why))?;
    Ok(StatusCode::CREATED)
}

async fn forget(
    Path(node): Path<String>,
    flags: Flags,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let number = number_of(&api, &node).ok_or(ApiError::ObjectNotFound)?;
    match api.broker().forget_node(number, flags.loss_consent()).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(NodeMembershipError::Unknown(_)) => Err(ApiError::ObjectNotFound),
        Err(why) => Err(membership_error(&why)),
    }
}

fn membership_error(why: &NodeMembershipError) -> ApiError {
    ApiError::bad_request(why.to_string())
}
