//! Routes that change an existing queue: overrides of single keys, and its arguments.
//!
//! Each returns the plan of its change. None destroys stored messages without consent, or reads
//! or writes what its caller may not.

use amqp::TableIndex;
use axum::Json;
use axum::extract::State;
use broker_core::metadata::{Metadata, MetadataChange, QueueId, QueueRecord};
use broker_core::permission::Operation;
use broker_core::policy::{PolicyForm, PolicyScope, override_name};
use broker_core::policy_value::PolicyValue;
use broker_core::settings::SettingOrigin;
use broker_core::{VhostName, setting_table};
use management_api::PolicyPlan;

use super::RouteTable;
use super::change::LISTED_DEFAULT;
use super::policy_plan::Outline;
use super::queues::{end_time, find};
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::flags::{DRY_RUN, Flags};
use crate::http::json_body::{Body, to_policy_value};
use crate::http::methods::{delete, put};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

type Plan = Result<Json<PolicyPlan>>;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/overrides/{key}",
            put(set_override)
                .returns::<PolicyPlan>()
                .delete(end_override)
                .returns::<PolicyPlan>(),
        )
        .route(
            "/queues/{vhost}/{queue}/arguments",
            put(set_arguments).returns::<PolicyPlan>(),
        )
        .route(
            "/queues/{vhost}/{queue}/earlier-arguments",
            delete(end_earlier_arguments).returns::<PolicyPlan>(),
        )
}

async fn set_override(
    caller: Caller,
    Path((vhost, queue, key)): Path<(String, String, String)>,
    flags: Flags,
    State(api): State<Api>,
    body: Body,
) -> Plan {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    if let Some(setting) = setting_table::find_argument(&key) {
        return Err(ApiError::bad_request(format!(
            "{key} is an argument; override the key {}, or change the queue's arguments",
            setting.key
        )));
    }
    let missing = || ApiError::bad_request("the body needs a `value`; null unsets the key");
    let value = to_policy_value(body.0.get("value").ok_or_else(missing)?)?;
    let policy = PolicyForm::of_override(&record.name, record.id, &key, value, end_time(&body)?);
    let change = MetadataChange::SetPolicy {
        vhost: record.vhost.clone(),
        scope: PolicyScope::User,
        policy,
    };
    let id = record.id;
    let check = move |after: &Metadata| check_override(after, &record, &key);
    apply_with_consent(api, &caller, id, &flags, change, check).await
}

/// Refuses an override that would not decide its key. `after` has the override.
fn check_override(after: &Metadata, queue: &QueueRecord, key: &str) -> Result<()> {
    let record = after
        .queue_by_id(queue.id)
        .ok_or(ApiError::ObjectNotFound)?;
    let name = override_name(&record.name, record.id, key);
    let policies = after.vhost(&record.vhost)?.queue_policies(record);
    let own = policies.deciding(key).filter(|own| *own.name == name);
    let sources = after
        .explain_settings(record)
        .into_iter()
        .flat_map(|own| own.sources);
    let winner = sources.into_iter().find(|own| own.key == key);
    let wanted = own.and_then(|own| own.value(key));
    let why = match winner {
        _ if record.is_default_dead_letter_queue => {
            "no policy applies to it; change the settings quorum.default_dead_letter_queue_*"
                .to_owned()
        }
        _ if setting_table::find(key).is_none_or(|own| !own.is_policy_key_of(record.kind)) => {
            format!("the type {} does not support that key", record.kind.name())
        }
        Some(winner) if Some(&winner.value) == wanted => return Ok(()),
        Some(winner) if winner.origin == SettingOrigin::Argument => {
            "its argument wins; change that with `sluicectl queue set-arguments`".to_owned()
        }
        Some(winner)
            if own.is_none() || matches!(winner.origin, SettingOrigin::OperatorPolicy(_)) =>
        {
            format!(
                "the {} wins; change that one",
                render::setting_origin(&winner.origin)
            )
        }
        _ => return Ok(()),
    };
    Err(ApiError::bad_request(format!(
        "overriding {key} of queue '{}' in vhost '{}' would have no effect, because {why}",
        record.name, record.vhost
    )))
}

async fn end_override(
    caller: Caller,
    Path((vhost, queue, key)): Path<(String, String, String)>,
    flags: Flags,
    State(api): State<Api>,
) -> Plan {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    let name = override_name(&record.name, record.id, &key);
    if !record.additive_policies.iter().any(|own| **own == name) {
        return Err(ApiError::NotFound(format!(
            "queue '{queue}' in vhost '{}' has no override of {key}; `sluicectl policy why` lists its overrides",
            record.vhost
        )));
    }
    let change = MetadataChange::DeletePolicy {
        vhost: record.vhost.clone(),
        scope: PolicyScope::User,
        name: name.into(),
    };
    apply_with_consent(api, &caller, record.id, &flags, change, |_| Ok(())).await
}

async fn set_arguments(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
    body: Body,
) -> Plan {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    if body.get("arguments").is_none() {
        return Err(ApiError::missing_keys(&["arguments"]));
    }
    let mut arguments = body.arguments()?;
    // JSON cannot express every value of a field table, so an unchanged one keeps its type and bytes.
    let index = TableIndex::new(&arguments);
    let unchanged = record.arguments.iter().filter(|(name, stored)| {
        let given = index.get(name.as_bytes()).map(PolicyValue::from);
        given.is_some_and(|own| own.is_equivalent(&PolicyValue::from(stored)))
    });
    let unchanged = Vec::from_iter(unchanged.cloned());
    arguments.insert_all(unchanged);
    let operation = Operation::QueueConfigure { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    let change = MetadataChange::SetQueueArguments {
        vhost,
        queue: record.name.clone(),
        arguments,
    };
    apply_with_consent(api, &caller, record.id, &flags, change, |_| Ok(())).await
}

async fn end_earlier_arguments(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
) -> Plan {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    let operation = Operation::QueueConfigure { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    let change = MetadataChange::SetEarlierArguments {
        vhost,
        queue: record.name.clone(),
        sets: Vec::new(),
    };
    apply_with_consent(api, &caller, record.id, &flags, change, |_| Ok(())).await
}

/// Plans a change, and applies it unless the request asks for a dry run. `check` may refuse its result.
async fn apply_with_consent(
    api: Api,
    caller: &Caller,
    queue: QueueId,
    flags: &Flags,
    change: MetadataChange,
    check: impl FnOnce(&Metadata) -> Result<()>,
) -> Plan {
    let (draft, outline) = Outline::draft(&api, &change, LISTED_DEFAULT).await?;
    check(&draft.after)?;
    let (before, after) = (
        draft.before.queue_by_id(queue),
        draft.after.queue_by_id(queue),
    );
    let (before, after) = before.zip(after).ok_or(ApiError::ObjectNotFound)?;
    // An administrator manages the policies of every vhost, also without permissions in it.
    if matches!(change, MetadataChange::SetQueueArguments { .. }) || !caller.is_administrator() {
        caller
            .authorize_settings(&api, before, &after.settings)
            .await?;
    }
    let found = if flags.has(DRY_RUN) {
        draft.preview(&api).await
    } else {
        let commit = api.apply_to_queue(queue, change);
        draft.commit(&api, &flags.consent, commit).await?.1
    };
    Ok(Json(outline.with(&found)))
}
