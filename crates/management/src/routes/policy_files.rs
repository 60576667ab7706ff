//! Routes that plan and apply the policy files of a client, and that consent to a change of the
//! broker's own. The body is what `settings` has read from the files.

mod authorization;
mod memory;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use broker_core::desired_state::{DesiredState, PlanningCache};
use broker_core::metadata::{FileOwner, MetadataChange, SetId};
use serde_json::{Value, json};
use tokio::sync::SemaphorePermit;

use super::RouteTable;
use super::change::{LISTED_DEFAULT, preview_of_listed, refusal_of};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::file_changes::{FilesError, PlannedFiles, UnchangedFiles, consent_parameter};
use crate::http::flags::Flags;
use crate::http::list::ListQuery;
use crate::http::methods::{post, put};
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::http::raw_body::{LARGE_BYTES_MAX, RequestBody};
use crate::render;
use crate::state::Api;

/// How often a request plans again because other files were applied meanwhile.
const ATTEMPTS_MAX: usize = 5;

const PLAN_QUERY: &[QueryParameter] = &[QueryParameter {
    name: "owner",
    json_type: "string",
    description: "`broker` to plan as the broker's own files, `client` as for `/policy-files/apply`. By \
                  default `broker` if it has a set of this name or, without a name, files for the same vhosts.",
}];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/policy-files/plan",
            post(plan).without_general_record().with_query(PLAN_QUERY),
        )
        .route("/policy-files/apply", post(apply))
        .route("/policy-files/consent/{id}", put(consent))
}

/// Returns the files, and the size of the body.
async fn read_state(body: RequestBody) -> Result<(DesiredState, usize)> {
    let body = body.read(LARGE_BYTES_MAX).await?;
    run_blocking(move || match serde_json::from_slice(&body) {
        Ok(state) => Ok((state, body.len())),
        Err(error) => Err(ApiError::bad_request(error.to_string())),
    })
    .await
}

/// Plans the files. Those of a policymaker must fit into the memory limits, as its requests must.
fn planned(
    api: &Api,
    state: &DesiredState,
    body_bytes: usize,
    owner: FileOwner,
) -> Result<PlannedFiles> {
    let policymaker = state.objects.surroundings.policymaker.as_ref();
    if policymaker.is_some() {
        memory::check_plan_size(api, state, body_bytes)?;
    }
    let (broker, algorithm) = (api.broker(), api.options().hashing_algorithm);
    let (unchanged, mut cache) = (UnchangedFiles::Examined, PlanningCache::default());
    let before = cache.copy_of(&broker.metadata());
    let files = PlannedFiles::new(broker, state, owner, algorithm, unchanged, &mut cache).map_err(
        |error| match error {
            FilesError::Refused(error) if error.object.is_none() => error.refusal.into(),
            FilesError::Stopping => ApiError::Unavailable(error.to_string()),
            other => ApiError::bad_request(other.to_string()),
        },
    )?;
    if let Some(policymaker) = policymaker
        && owner == FileOwner::Client
        && files.plan.change.is_some()
    {
        broker.check_planned_objects(&before, &files.plan.after, &policymaker.vhosts)?;
    }
    Ok(files)
}

/// Plans on behalf of the caller, who must be allowed to make every change. Keep the caller's turn for
/// as long as the plan.
async fn authorized_plan(
    api: &Api,
    caller: &Caller,
    (mut state, body_bytes): (DesiredState, usize),
    owner: FileOwner,
) -> Result<(PlannedFiles, Option<SemaphorePermit<'static>>)> {
    let turn = memory::turn(caller).await;
    authorization::restrict(api, caller, &mut state, owner).await?;
    let shared = api.clone();
    // The planning goes on if the client disconnects, so it holds the turn.
    let planning = move || Ok((planned(&shared, &state, body_bytes, owner)?, turn));
    let (files, turn) = run_blocking(planning).await?;
    // The broker applies its own files with its own authority.
    if owner == FileOwner::Client {
        authorization::authorize_plan(api, caller, &files.plan).await?;
    }
    Ok((files, turn))
}

async fn plan(
    caller: Caller,
    query: ListQuery,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Json<Value>> {
    let (mut state, body_bytes) = read_state(body).await?;
    let name = state.objects.name.clone();
    let owner = match query.get("owner") {
        Some("broker") => FileOwner::Broker,
        Some("client") => FileOwner::Client,
        Some(_) => return Err(ApiError::bad_request("owner must be 'broker' or 'client'")),
        None if name.is_none() && !caller.is_administrator() => FileOwner::Client,
        None => state.likely_owner(&api.broker().metadata()),
    };
    if owner == FileOwner::Broker && name.is_some() {
        // These may be files that the broker still has without their name.
        state.objects.surroundings.yielding.insert(None);
    }
    let (files, turn) = authorized_plan(&api, &caller, (state, body_bytes), owner).await?;
    let set = SetId { owner, name };
    run_blocking(move || {
        let _turn = turn;
        Ok(Json(render_plan(&files, &set)))
    })
    .await
}

/// Applies the files as one change, and returns its plan.
async fn apply(
    caller: Caller,
    flags: Flags,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Json<Value>> {
    let (state, body_bytes) = read_state(body).await?;
    for _ in 0..ATTEMPTS_MAX {
        api.require_current_metadata().await?;
        let request = (state.clone(), body_bytes);
        let (files, _turn) = authorized_plan(&api, &caller, request, FileOwner::Client).await?;
        if !flags.consent.covers(&files.unaccepted) {
            let preview = preview_of_listed(files.consequences, &files.unaccepted, LISTED_DEFAULT);
            return Err(refusal_of(preview, &flags.consent));
        }
        if files.plan.change.is_some()
            && files.apply(api.broker(), caller.broker_user()).await? == 0
        {
            continue;
        }
        return Ok(Json(render_plan(&files, &state.set_id(FileOwner::Client))));
    }
    Err(ApiError::Unavailable(
        "other policy files are being applied, or a queue to be pruned is in use; try again"
            .to_owned(),
    ))
}

/// Consents to a change of the broker's files. The nodes that wait with it apply it at their next poll.
async fn consent(
    caller: Caller,
    Path(id): Path<String>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let name = consent_parameter(&id);
    if api
        .broker()
        .metadata()
        .global_parameters()
        .all(|(own, _)| own != name)
    {
        return Err(ApiError::NotFound(format!(
            "no change of the policy files waits with the id '{id}'; `sluicectl status` shows the current one"
        )));
    }
    let change = MetadataChange::SetGlobalParameter {
        name: name.into(),
        value: true.into(),
    };
    api.broker().apply(&change).await?;
    tracing::warn!(user = %caller.user, id, "consent given to a change of the broker's files");
    Ok(StatusCode::NO_CONTENT)
}

fn render_plan(files: &PlannedFiles, set: &SetId) -> Value {
    let objects = files.plan.objects.iter().map(|own| {
        let change = match own.exists {
            (false, _) => "add",
            (_, false) => "remove",
            _ => "change",
        };
        let fields = own.fields.iter().map(|(field, from, to)| json!({"field": field, "from": from, "to": to}));
        json!({"change": change, "kind": own.object.kind, "vhost": own.object.vhost, "name": own.object.name,
               "fields": Vec::from_iter(fields)})
    });
    let kept = files.plan.kept.iter().map(|own| {
        json!({"kind": own.object.kind, "vhost": own.object.vhost, "name": own.object.name, "reason": own.reason})
    });
    let mut plan = render::json(&files.plan.policies);
    plan["owner"] = json!(set.owner);
    if let Some(name) = &set.name {
        plan["set"] = json!(name);
    }
    plan["objects"] = objects.collect();
    plan["kept"] = kept.collect();
    // The CSV output of every `sluicectl` has the keys in alphabetical order, so a new one must come last.
    plan["to_adopt"] = json!(files.plan.adopted);
    plan["consequences"] = json!(files.consequences);
    if !files.unaccepted.is_empty() {
        plan["consent"] = json!(files.unaccepted.to_string());
    }
    plan
}
