//! Routes for cluster membership: listing, adding and forgetting nodes.
//!
//! RabbitMQ has no HTTP routes for these. Its command line tools use Erlang distribution instead.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker::admin::{Decision, NodeMembershipError};
use broker_core::consequences::{Consent, Consequence, Effect};
use broker_core::metadata::NodeId;
use futures::future::join_all;
use management_api::ChangePreview;
use serde_json::{Value, json};

use super::RouteTable;
use super::change::{LISTED_DEFAULT, preview_of, refusal_of};
use crate::cluster::{group_views, node_version};
use crate::error::{ApiError, Result};
use crate::http::flags::Flags;
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{get, post, put};
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/cluster/nodes", get(list))
        .route("/cluster/nodes/{node}", put(join).delete(forget))
        .route(
            "/cluster/nodes/{node}/plan",
            post(plan_forget)
                .without_general_record()
                .returns::<ChangePreview>(),
        )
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
    let decision = decide_forget(&api, &node, Some(&flags.consent)).await?;
    if decision.committed.is_none() {
        let preview = forget_preview(&node, &decision.preview.consequences);
        return Err(refusal_of(preview, &flags.consent));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Previews forgetting a node.
async fn plan_forget(
    Path(node): Path<String>,
    State(api): State<Api>,
) -> Result<Json<ChangePreview>> {
    let decision = decide_forget(&api, &node, None).await?;
    Ok(Json(forget_preview(&node, &decision.preview.consequences)))
}

async fn decide_forget(api: &Api, node: &str, consent: Option<&Consent>) -> Result<Decision<()>> {
    let number = number_of(api, node).ok_or(ApiError::ObjectNotFound)?;
    let decision = api.broker().forget_node(number, consent).await;
    decision.map_err(|why| match why {
        NodeMembershipError::Unknown(_) => ApiError::ObjectNotFound,
        other => membership_error(&other),
    })
}

fn forget_preview(node: &str, found: &[Consequence]) -> ChangePreview {
    let mut preview = preview_of(found, &[], LISTED_DEFAULT);
    let is_recovered = |found: &Consequence| matches!(found.effect, Effect::LosesMajority { .. });
    if found.iter().any(is_recovered) {
        let warning = management_api::Consequence {
            kind: "node".to_owned(),
            name: node.to_owned(),
            text: "the numbers of all removed nodes can then never be used again; to avoid that, start \
                   the node instead"
                .to_owned(),
            is_warning: true,
            ..Default::default()
        };
        let losses = preview.consequences.partition_point(|found| found.is_loss);
        preview.consequences.insert(losses, warning);
        preview.consequence_count += 1;
    }
    preview
}

fn membership_error(why: &NodeMembershipError) -> ApiError {
    ApiError::bad_request(why.to_string())
}
