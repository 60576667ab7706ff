//! Routes that preview which queues and exchanges a policy would change.

use std::collections::HashMap;

use axum::Json;
use axum::extract::State;
use broker_core::VhostName;
use broker_core::consequences::{self, Consequence, Warning};
use broker_core::definitions::ImportedObject;
use broker_core::metadata::{self, Metadata, MetadataChange, ObjectPlan, Vhost};
use broker_core::policy::{Policy, PolicyOrigin, PolicyScope};
use management_api::{ChangedValue, OverriddenMatch, PlannedChange, PolicyNames, PolicyPlan};

use super::RouteTable;
use super::change::{Draft, LISTED_DEFAULT, preview_of};
use super::policies::{accessible_vhost, change_to_set};
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::json_body::{Body, LargeBody};
use crate::http::list::ListQuery;
use crate::http::methods::post;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::routes::dry_run::check_change;
use crate::state::Api;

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
    plan(&api, vhost, PolicyScope::User, &policy, &query, &body).await
}

async fn operator_plan(
    caller: Caller,
    Path((vhost, policy)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<Json<PolicyPlan>> {
    let vhost = accessible_vhost(&api, &caller, vhost)?;
    plan(&api, vhost, PolicyScope::Operator, &policy, &query, &body).await
}

async fn plan(
    api: &Api,
    vhost: VhostName,
    scope: PolicyScope,
    name: &str,
    query: &ListQuery,
    body: &Body,
) -> Result<Json<PolicyPlan>> {
    let limit: usize = query.number("limit")?.unwrap_or(LISTED_DEFAULT);
    let change = if query.is_on("delete") {
        let metadata = api.broker().metadata();
        let stored = metadata.vhost(&vhost)?.policies(scope).find(name);
        let name = stored
            .map(|_| name.into())
            .ok_or(ApiError::ObjectNotFound)?;
        MetadataChange::DeletePolicy { vhost, scope, name }
    } else {
        change_to_set(api, vhost, scope, name, body)?
    };
    let (draft, outline) = Outline::draft(api, &change, limit).await?;
    Ok(Json(outline.with(&draft.preview(api).await)))
}

/// The plan of one change of a policy or of a queue's arguments, before its consequences are known.
pub(super) struct Outline {
    plan: PolicyPlan,
    warnings: Vec<Warning>,
    limit: usize,
}

impl Outline {
    /// Makes the change on a copy. The plan lists at most `limit` objects of each kind.
    pub(super) async fn draft(
        api: &Api,
        change: &MetadataChange,
        limit: usize,
    ) -> Result<(Draft, Self)> {
        let change = change.clone();
        Draft::new(api, move |before| {
            check_change(before, &change)?;
            let (after, changed) = before.preview(&change)?;
            let object = ImportedObject::of(&change);
            let warnings = consequences::new_warnings(before, &after, |warning| {
                Some(&warning.object) == object.as_ref()
            });
            let outline = Self {
                plan: list_objects(before, &change, changed, limit)?,
                warnings,
                limit,
            };
            Ok((after, outline))
        })
        .await
    }

    /// Returns the complete plan.
    pub(super) fn with(self, found: &[Consequence]) -> PolicyPlan {
        let preview = preview_of(found, &self.warnings, self.limit);
        PolicyPlan {
            consequence_count: preview.consequence_count,
            consequences: preview.consequences,
            consent: preview.consent,
            ..self.plan
        }
    }
}

fn list_objects(
    before: &Metadata,
    change: &MetadataChange,
    changed: metadata::PolicyPlan,
    limit: usize,
) -> Result<PolicyPlan> {
    let mut overridden = Vec::new();
    if let MetadataChange::SetPolicy {
        vhost,
        scope,
        policy,
    } = change
    {
        let policy = Policy::parse(policy, *scope, PolicyOrigin::Api, vhost)?;
        if !policy.is_additive {
            overridden = overridden_matches(before.vhost(vhost)?, *scope, &policy, &changed);
        }
    }
    let overridden_count = overridden.len();
    overridden.truncate(limit);
    Ok(PolicyPlan {
        queue_count: changed.queues.len(),
        queues: first_by_name(changed.queues, limit),
        exchange_count: changed.exchanges.len(),
        exchanges: first_by_name(changed.exchanges, limit),
        overridden_count,
        overridden,
        consequence_count: 0,
        consequences: Vec::new(),
        consent: None,
    })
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
