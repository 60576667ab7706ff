//! Routes for policies and operator policies.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::VhostName;
use broker_core::consequences::Consent;
use broker_core::metadata::{MetadataChange, MetadataOutcome, Vhost};
use broker_core::policy::{PolicyForm, PolicyScope};

use super::change::Draft;
use super::dry_run::check_change;
use super::{RouteTable, delete_status, put_status};
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::flags::Flags;
use crate::http::json_body::{Body, LargeBody};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/policies",
            get(list).returns_pages::<management_api::Policy>(),
        )
        .route(
            "/policies/{vhost}",
            get(list_of_vhost).returns_pages::<management_api::Policy>(),
        )
        .route(
            "/policies/{vhost}/{policy}",
            get(one)
                .returns::<management_api::Policy>()
                .put(put)
                .delete(delete),
        )
        .route(
            "/operator-policies",
            get(operator_list).returns_pages::<management_api::Policy>(),
        )
        .route(
            "/operator-policies/{vhost}",
            get(operator_list_of_vhost).returns_pages::<management_api::Policy>(),
        )
        .route(
            "/operator-policies/{vhost}/{policy}",
            get(operator_one)
                .returns::<management_api::Policy>()
                .put(operator_put)
                .delete(operator_delete),
        )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    list_response(&api, &caller, &query, PolicyScope::User)
}

async fn operator_list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    list_response(&api, &caller, &query, PolicyScope::Operator)
}

fn list_response(api: &Api, caller: &Caller, query: &ListQuery, scope: PolicyScope) -> Response {
    let metadata = api.broker().metadata();
    let seen = metadata
        .vhosts()
        .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
    query.respond_unpaged(
        seen.flat_map(|vhost| of_vhost(vhost, scope)).collect(),
        render::json,
    )
}

fn of_vhost(vhost: &Vhost, scope: PolicyScope) -> Vec<management_api::Policy> {
    vhost
        .policies(scope)
        .iter()
        .map(|policy| render::policy(vhost.name(), policy))
        .collect()
}

async fn list_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    vhost_list_response(&api, &caller, &query, vhost, PolicyScope::User)
}

async fn operator_list_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    vhost_list_response(&api, &caller, &query, vhost, PolicyScope::Operator)
}

fn vhost_list_response(
    api: &Api,
    caller: &Caller,
    query: &ListQuery,
    vhost: String,
    scope: PolicyScope,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    Ok(query.respond_unpaged(of_vhost(metadata.vhost(&vhost)?, scope), render::json))
}

async fn one(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    policy_response(&api, &caller, &query, vhost, &policy, PolicyScope::User)
}

async fn operator_one(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    policy_response(&api, &caller, &query, vhost, &policy, PolicyScope::Operator)
}

fn policy_response(
    api: &Api,
    caller: &Caller,
    query: &ListQuery,
    vhost: String,
    policy: &str,
    scope: PolicyScope,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let found = metadata.vhost(&vhost)?.policies(scope).find(policy);
    let policy = found.ok_or(ApiError::ObjectNotFound)?;
    Ok(query.respond_one(render::json(&render::policy(&vhost, policy))))
}

async fn put(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<StatusCode> {
    let vhost = accessible_vhost(&api, &caller, vhost)?;
    let change = change_to_set(&api, vhost, PolicyScope::User, &policy, &body)?;
    Ok(put_status(&apply(&api, change, &flags.consent).await?))
}

async fn operator_put(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<StatusCode> {
    let vhost = accessible_vhost(&api, &caller, vhost)?;
    let change = change_to_set(&api, vhost, PolicyScope::Operator, &policy, &body)?;
    Ok(put_status(&apply(&api, change, &flags.consent).await?))
}

/// Returns the vhost's name, if it exists and the caller has access to it.
pub(super) fn accessible_vhost(api: &Api, caller: &Caller, vhost: String) -> Result<VhostName> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    metadata.vhost(&vhost)?;
    caller.check_vhost_access(&metadata, &vhost)?;
    Ok(vhost)
}

/// Reads the body of a `PUT`.
pub(super) fn change_to_set(
    api: &Api,
    vhost: VhostName,
    scope: PolicyScope,
    name: &str,
    body: &Body,
) -> Result<MetadataChange> {
    let mut policy = PolicyForm {
        name: name.into(),
        pattern: body.policy_value("pattern")?,
        apply_to: body.policy_value("apply-to")?,
        definition: body.policy_value("definition")?,
        priority: body.policy_value("priority")?,
        additive: body.policy_value("additive")?,
        until_ms: body.policy_value("until_ms")?,
    };
    let metadata = api.broker().metadata();
    policy.keep_stored_fields(metadata.vhost(&vhost)?.policies(scope).find(name));
    Ok(MetadataChange::SetPolicy {
        vhost,
        scope,
        policy,
    })
}

async fn apply(api: &Api, change: MetadataChange, consent: &Consent) -> Result<MetadataOutcome> {
    // No preview could stop the change, and the response would not show it.
    if *consent == Consent::Any {
        return api.apply(change).await;
    }
    let drafted = change.clone();
    let (draft, ()) = Draft::new(api, move |before| {
        check_change(before, &drafted)?;
        Ok((before.preview(&drafted)?.0, ()))
    })
    .await?;
    let (outcome, _) = draft.commit(api, consent, api.apply(change)).await?;
    Ok(outcome)
}

async fn delete(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
) -> Result<StatusCode> {
    remove(&api, &caller, vhost, &policy, PolicyScope::User, &flags).await
}

async fn operator_delete(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
) -> Result<StatusCode> {
    remove(&api, &caller, vhost, &policy, PolicyScope::Operator, &flags).await
}

async fn remove(
    api: &Api,
    caller: &Caller,
    vhost: String,
    name: &str,
    scope: PolicyScope,
    flags: &Flags,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let change = MetadataChange::DeletePolicy {
        vhost,
        scope,
        name: name.into(),
    };
    delete_status(&apply(api, change, &flags.consent).await?)
}
