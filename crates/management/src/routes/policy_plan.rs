//! Routes that preview which queues and exchanges a policy would change.

use std::collections::HashMap;

use axum::Json;
use axum::extract::State;
use broker_core::definitions::ImportedObject;
use broker_core::metadata::{self, Metadata, MetadataChange, ObjectPlan, Vhost};
use broker_core::policy::{Policy, PolicyOrigin, PolicyScope};
use broker_core::{VhostName, consequences};
use management_api::{
    ChangedValue, Consequence, OverriddenMatch, PlannedChange, PolicyNames, PolicyPlan,
};

use super::RouteTable;
use super::policies::{accessible_vhost, form_of};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::file_changes::current_consequences;
use crate::http::json_body::{Body, LargeBody};
use crate::http::list::ListQuery;
use crate::http::methods::post;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::routes::dry_run::check_change;
use crate::state::Api;

pub(super) const LISTED_DEFAULT: usize = 100;

const PLAN_QUERY: &[QueryParameter] = &[
    QueryParameter {
        name: "delete",
        json_type: "boolean",
        description: "Preview deleting the policy. Otherwise the body is that of its `PUT`.",
    },
    QueryParameter {
        name: "limit",
        json_type: "integer",
        description: "Return at most this many objects in each list; 100 by default.",
    },
];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/policies/{vhost}/{policy}/plan",
            post(user_plan)
                .without_general_record()
                .with_query(PLAN_QUERY)
                .returns::<PolicyPlan>(),
        )
        .route(
            "/operator-policies/{vhost}/{policy}/plan",
            post(operator_plan)
                .without_general_record()
                .with_query(PLAN_QUERY)
                .returns::<PolicyPlan>(),
        )
}

async fn user_plan(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<Json<PolicyPlan>> {
    let vhost = accessible_vhost(&api, &caller, vhost)?;
    run_blocking(move || plan(&api, &vhost, PolicyScope::User, &policy, &query, &body)).await
}

async fn operator_plan(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<Json<PolicyPlan>> {
    let vhost = accessible_vhost(&api, &caller, vhost)?;
    run_blocking(move || plan(&api, &vhost, PolicyScope::Operator, &policy, &query, &body)).await
}

fn plan(
    api: &Api,
    vhost: &VhostName,
    scope: PolicyScope,
    name: &str,
    query: &ListQuery,
    body: &Body,
) -> Result<Json<PolicyPlan>> {
    let limit: usize = query.number("limit")?.unwrap_or(LISTED_DEFAULT);
    // Plan on a copy of the metadata, so that the lock is not held meanwhile.
    let metadata = api.broker().metadata().clone();
    let current = metadata.vhost(vhost)?;
    let change = if !query.is_on("delete") {
        MetadataChange::SetPolicy {
            vhost: vhost.clone(),
            scope,
            policy: form_of(name, body)?,
        }
    } else if current.policies(scope).find(name).is_some() {
        MetadataChange::DeletePolicy {
            vhost: vhost.clone(),
            scope,
            name: name.into(),
        }
    } else {
        return Err(ApiError::ObjectNotFound);
    };
    Ok(Json(
        Preview::of(api, &metadata, &change)?.render(&metadata, &change, limit)?,
    ))
}

/// What one change of a policy or of a queue's arguments would do.
pub(super) struct Preview {
    pub(super) after: Metadata,
    plan: metadata::PolicyPlan,
    /// With the losses first.
    pub(super) consequences: Vec<Consequence>,
}

impl Preview {
    /// Waits for the counts of queues, so it must run on the blocking pool.
    pub(super) fn of(api: &Api, metadata: &Metadata, change: &MetadataChange) -> Result<Self> {
        check_change(metadata, change)?;
        let (after, plan) = metadata.preview(change)?;
        let found = current_consequences(api.broker(), metadata, &after);
        let object = ImportedObject::of(change);
        let warnings = consequences::new_warnings(metadata, &after, |own| {
            Some(&own.object) == object.as_ref()
        });
        Ok(Self {
            consequences: render::consequences(&found, &warnings, &[]),
            after,
            plan,
        })
    }

    /// Lists at most `limit` objects of each kind.
    pub(super) fn render(
        self,
        metadata: &Metadata,
        change: &MetadataChange,
        limit: usize,
    ) -> Result<PolicyPlan> {
        let Self {
            plan,
            consequences: mut listed,
            ..
        } = self;
        let count = listed.len();
        listed.truncate(limit);
        let mut overridden = Vec::new();
        if let MetadataChange::SetPolicy {
            vhost,
            scope,
            policy,
        } = change
        {
            let policy = Policy::parse(policy, *scope, PolicyOrigin::Api, vhost)?;
            if !policy.is_additive {
                overridden = overridden_matches(metadata.vhost(vhost)?, *scope, &policy, &plan);
            }
        }
        let overridden_count = overridden.len();
        overridden.truncate(limit);
        Ok(PolicyPlan {
            queue_count: plan.queues.len(),
            queues: first_by_name(plan.queues, limit),
            exchange_count: plan.exchanges.len(),
            exchanges: first_by_name(plan.exchanges, limit),
            overridden_count,
            overridden,
            consequence_count: count,
            consequences: listed,
        })
    }
}

fn first_by_name(mut objects: Vec<ObjectPlan>, limit: usize) -> Vec<PlannedChange> {
    objects.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    objects.iter().take(limit).map(render_change).collect()
}

fn render_change(object: &ObjectPlan) -> PlannedChange {
    let names = |(from, to): &(Option<Box<str>>, Option<Box<str>>)| PolicyNames {
        from: from.as_deref().map(str::to_owned),
        to: to.as_deref().map(str::to_owned),
    };
    let values = object.values.iter().map(|value| ChangedValue {
        field: value.key.to_string(),
        from: render::json(&value.from),
        to: render::json(&value.to),
    });
    PlannedChange {
        name: object.name.to_string(),
        policy: names(&object.policy),
        operator_policy: names(&object.operator_policy),
        values: values.collect(),
    }
}

/// Returns the objects that the policy matches, but that would have another policy, by name.
fn overridden_matches(
    vhost: &Vhost,
    scope: PolicyScope,
    policy: &Policy,
    plan: &metadata::PolicyPlan,
) -> Vec<OverriddenMatch> {
    let mut found = Vec::new();
    let mut add = |kind: &str, name: &str, selected: Option<&str>| {
        if let Some(selected) = selected.filter(|selected| **selected != *policy.name) {
            found.push(OverriddenMatch {
                kind: kind.to_owned(),
                name: name.to_owned(),
                policy: selected.to_owned(),
            });
        }
    };
    let planned = planned_policies(&plan.queues, scope);
    for queue in vhost.queues() {
        let name = queue.name.as_str();
        let current = match scope {
            PolicyScope::User => queue.policy.as_deref(),
            PolicyScope::Operator => queue.operator_policy.as_deref(),
        };
        if !queue.is_default_dead_letter_queue && policy.applies_to_queue(name, queue.kind) {
            add("queue", name, planned.get(name).copied().unwrap_or(current));
        }
    }
    // Exchanges have no operator policy.
    let planned = planned_policies(&plan.exchanges, scope);
    for exchange in vhost.exchanges().filter(|_| scope == PolicyScope::User) {
        let record = exchange.record();
        let (name, current) = (record.name.as_str(), record.policy.as_deref());
        if policy.applies_to_exchange(name) {
            add(
                "exchange",
                name,
                planned.get(name).copied().unwrap_or(current),
            );
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found
}

/// Returns the new policy of each object that would change.
fn planned_policies(objects: &[ObjectPlan], scope: PolicyScope) -> HashMap<&str, Option<&str>> {
    let mut planned = HashMap::new();
    for object in objects {
        let (_, new) = match scope {
            PolicyScope::User => &object.policy,
            PolicyScope::Operator => &object.operator_policy,
        };
        planned.insert(&*object.name, new.as_deref());
    }
    planned
}
