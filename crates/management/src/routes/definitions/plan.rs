//! Routes that preview an import, by applying it to a copy of the metadata.
//!
//! They are not an option of the import's route, because a broker that does not know such an option
//! would run the import.

use axum::Json;
use axum::extract::State;
use broker_core::VhostName;
use broker_core::definitions::{Definitions, ImportPlan, ImportProgress, ImportedObject};
use broker_core::metadata::{Metadata, MetadataChange};
use management_api::definitions::differences;
use management_api::{ChangePreview, ChangedDefinition, ChangedValue, ImportItem};
use serde_json::Value;

use super::simulation::{ChangeError, apply_change};
use super::{cluster_plan, exporter, item, parse, render};
use crate::access::Caller;
use crate::error::Result;
use crate::http::methods::post;
use crate::http::path_params::Path;
use crate::http::raw_body::{LARGE_BYTES_MAX, RequestBody};
use crate::routes::RouteTable;
use crate::routes::change::{Draft, LISTED_DEFAULT, preview_of};
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/import-plan",
            post(of_cluster)
                .without_general_record()
                .returns::<management_api::ImportPlan>(),
        )
        .route(
            "/import-plan/{vhost}",
            post(of_vhost)
                .without_general_record()
                .returns::<management_api::ImportPlan>(),
        )
}

async fn of_cluster(
    caller: Caller,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Json<management_api::ImportPlan>> {
    let body = body.read(LARGE_BYTES_MAX).await?;
    let algorithm = api.options().hashing_algorithm;
    preview(&api, move |metadata| {
        let (definitions, unknown) = parse(&body, metadata, algorithm)?;
        let mut plan = cluster_plan(&definitions, metadata, caller.stored_user())?;
        plan.report.warnings.extend(unknown);
        Ok(plan)
    })
    .await
}

async fn of_vhost(
    Path(vhost): Path<String>,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Json<management_api::ImportPlan>> {
    let vhost = VhostName::new(vhost);
    api.broker().metadata().vhost(&vhost)?;
    let body = body.read(LARGE_BYTES_MAX).await?;
    let algorithm = api.options().hashing_algorithm;
    preview(&api, move |metadata| {
        let (definitions, unknown) = parse(&body, metadata, algorithm)?;
        let mut plan = definitions.plan_in(metadata, &vhost)?;
        plan.report.warnings.extend(unknown);
        Ok(plan)
    })
    .await
}

/// Previews the import whose changes `read` returns.
async fn preview(
    api: &Api,
    read: impl FnOnce(&Metadata) -> Result<ImportPlan> + Send + 'static,
) -> Result<Json<management_api::ImportPlan>> {
    let shared = api.clone();
    let (draft, mut plan) = Draft::new(api, move |before| {
        let changes = read(before)?;
        Ok(simulate(&shared, before.clone(), changes))
    })
    .await?;
    plan.preview = preview_of(&draft.preview(api).await, &[], LISTED_DEFAULT);
    Ok(Json(plan))
}

/// Applies the changes. Unlike an import it continues after a refusal, to find all of them.
fn simulate(
    api: &Api,
    mut metadata: Metadata,
    plan: ImportPlan,
) -> (Metadata, management_api::ImportPlan) {
    let before = replaceable_definitions(api, &metadata);
    let mut progress = ImportProgress::new(plan.report);
    let mut errors = Vec::new();
    for change in &plan.changes {
        if let Err(error) = apply_change(&mut progress, change, &mut metadata) {
            errors.push(error_item(change, error));
        }
    }
    let planned = management_api::ImportPlan {
        report: render(progress.into_report()),
        errors,
        differences: changed_values(&before, &replaceable_definitions(api, &metadata)),
        preview: ChangePreview::default(),
    };
    (metadata, planned)
}

fn error_item(change: &MetadataChange, error: ChangeError) -> ImportItem {
    let reason = match error {
        ChangeError::Link(reason) => reason,
        ChangeError::Refused(mut error) => {
            // Without its object, the error's text is only the reason.
            error.object = None;
            error.to_string()
        }
    };
    let unnamed = || ImportItem {
        kind: "definitions".to_owned(),
        vhost: None,
        name: String::new(),
        reason: None,
    };
    ImportItem {
        reason: Some(reason),
        ..ImportedObject::of(change).map_or_else(unnamed, item)
    }
}

/// Exports everything but queues, exchanges and bindings, which an import never changes.
fn replaceable_definitions(api: &Api, metadata: &Metadata) -> Value {
    crate::render::json(&Definitions {
        queues: None,
        exchanges: None,
        bindings: None,
        ..Definitions::of_cluster(metadata, &exporter(api))
    })
}

fn changed_values(before: &Value, after: &Value) -> Vec<ChangedDefinition> {
    let changed = differences(before, after, name_text).into_iter();
    let changed = changed.filter(|difference| difference.sign == '~');
    let rendered = changed.map(|difference| ChangedDefinition {
        list: difference.list.to_owned(),
        item: difference.item,
        fields: difference.fields.into_iter().map(changed_value).collect(),
    });
    rendered.collect()
}

fn name_text(field: Option<&Value>) -> String {
    field.and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn changed_value((field, from, to): (String, Value, Value)) -> ChangedValue {
    let mask = |value: Value| {
        serde_json::from_value(value)
            .and_then(|value| serde_json::to_value(broker_core::secrets::masked(&field, &value)))
            .unwrap_or_default()
    };
    let (from, to) = (mask(from), mask(to));
    ChangedValue { field, from, to }
}
