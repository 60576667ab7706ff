//! Routes that plan, start, report and cancel the conversion of classic queues to quorum queues.
//!
//! A request only records the conversion. The queue's node does the work, so any node can answer.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use broker::admin::{ConversionProgress, Decision};
use broker_core::consequences::{ConversionPlan, Difference};
use broker_core::metadata::{CONVERSIONS_MAX, QueueRecord};
use broker_core::permission::Operation;
use broker_core::settings::QueueKind;
use broker_core::{QueueName, VhostName};
use management_api::{
    Conversion, ConversionDifference, ConversionReport, ConvertedQueue, RefusedConversion,
};

use super::RouteTable;
use super::change::{DRAFTS, LISTED_DEFAULT, preview_of, refusal};
use super::queues::find;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::flags::{DRY_RUN, Flags};
use crate::http::json_body::Body;
use crate::http::methods::get;
use crate::http::name_filter::NameFilter;
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/conversions/{vhost}",
            get(list)
                .returns_list::<Conversion>()
                .post(convert_matching)
                .returns::<ConversionReport>(),
        )
        .route(
            "/queues/{vhost}/{queue}/conversion",
            get(one)
                .returns::<Conversion>()
                .put(convert_one)
                .returns::<ConversionReport>()
                .delete(cancel)
                .returns_no_content(),
        )
}

/// Lists the conversions that wait, run or have failed, ordered by name.
async fn list(
    caller: Caller,
    Path(vhost): Path<String>,
    State(api): State<Api>,
) -> Result<Json<Vec<Conversion>>> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    // A conversion may just have been requested on another node.
    api.broker().caught_up().await;
    let all = api.broker().conversions(Some(&vhost)).await;
    Ok(Json(all.into_iter().map(conversion).collect()))
}

async fn one(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<Conversion>> {
    let vhost = VhostName::new(vhost);
    api.broker().caught_up().await;
    let source = find(&api, &caller, &vhost, &queue)?.id;
    let found = api.broker().conversion_of(source).await;
    // The type is read last, so that a conversion which has just finished does not look cancelled.
    let record = find(&api, &caller, &vhost, &queue)?;
    Ok(Json(match found {
        Some(found) if record.kind == QueueKind::Classic => conversion(found),
        _ => Conversion {
            name: queue,
            kind: record.kind.name().to_owned(),
            ..Conversion::default()
        },
    }))
}

fn conversion(found: ConversionProgress) -> Conversion {
    Conversion {
        name: found.queue.to_string(),
        kind: QueueKind::Classic.name().to_owned(),
        phase: Some(found.phase.name().to_owned()),
        failure: found.failure.map(String::from),
        messages: found.messages,
        copied: found.copied,
    }
}

async fn authorize(api: &Api, caller: &Caller, record: &QueueRecord) -> Result<()> {
    let settings = api.broker().metadata().as_converted(record).settings;
    caller.authorize_conversion(api, record, &settings).await
}

async fn convert_one(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    flags: Flags,
    State(api): State<Api>,
) -> Result<Json<ConversionReport>> {
    let vhost = VhostName::new(vhost);
    api.require_current_metadata().await?;
    let record = find(&api, &caller, &vhost, &queue)?;
    authorize(&api, &caller, &record).await?;
    let mut report = convert(&api, vhost, vec![record.name.clone()], &flags).await?;
    match report.refused.pop() {
        Some(refused) => Err(ApiError::bad_request(refused.reason)),
        None => Ok(Json(report)),
    }
}

/// Converts the classic queues that a pattern matches, except for those that it reports as refused.
async fn convert_matching(
    caller: Caller,
    Path(vhost): Path<String>,
    flags: Flags,
    State(api): State<Api>,
    body: Body,
) -> Result<Json<ConversionReport>> {
    let vhost = VhostName::new(vhost);
    api.require_current_metadata().await?;
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let (mut allowed, mut forbidden) = (Vec::new(), Vec::new());
    for record in matching(&api, &vhost, body.required_text("pattern")?).await? {
        let reason = match authorize(&api, &caller, &record).await {
            Ok(()) => {
                allowed.push(record.name.clone());
                continue;
            }
            Err(ApiError::Forbidden(why)) => format!("queue '{}': {why}", record.name),
            Err(ApiError::NotAuthorised(_)) => format!(
                "user '{}' may not configure queue '{}' in vhost '{vhost}'; ask an administrator \
                 for the permission",
                caller.user, record.name
            ),
            Err(other) => return Err(other),
        };
        let name = record.name.to_string();
        forbidden.push(RefusedConversion { name, reason });
    }
    let mut report = convert(&api, vhost, allowed, &flags).await?;
    report.refused.extend(forbidden);
    (report.refused).sort_by(|left, right| left.name.cmp(&right.name));
    Ok(Json(report))
}

/// Returns the classic queues whose names match, ordered by name.
async fn matching(api: &Api, vhost: &VhostName, pattern: String) -> Result<Vec<Arc<QueueRecord>>> {
    let (api, vhost) = (api.clone(), vhost.clone());
    run_blocking(move || {
        let filter = NameFilter::new(&pattern)?;
        let mut found = Vec::from_iter(api.broker().metadata().vhost(&vhost)?.queues().cloned());
        found.retain(|queue| {
            queue.kind == QueueKind::Classic && filter.matches(queue.name.as_str())
        });
        if found.len() > CONVERSIONS_MAX {
            return Err(ApiError::bad_request(format!(
                "the pattern matches {} classic queues in vhost '{vhost}', and at most \
                 {CONVERSIONS_MAX} can be converted together; use a narrower one",
                found.len()
            )));
        }
        found.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(found)
    })
    .await
}

/// Plans the conversions, and requests those that are not refused, unless this is a dry run.
async fn convert(
    api: &Api,
    vhost: VhostName,
    queues: Vec<QueueName>,
    flags: &Flags,
) -> Result<ConversionReport> {
    let (shared, _permit) = (api.clone(), DRAFTS.acquire().await.ok());
    let plan = run_blocking(move || {
        let metadata = shared.broker().metadata().clone();
        Ok(ConversionPlan::new(&metadata, &vhost, &queues))
    })
    .await?;
    let consent = (!flags.has(DRY_RUN)).then_some(&flags.consent);
    let Decision { preview, committed } = api.broker().convert_queues(&plan, consent).await;
    match (committed, consent) {
        (Some(result), _) => result?,
        (None, Some(consent)) => return Err(refusal(&preview.consequences, consent)),
        (None, None) => {}
    }
    let mut report = ConversionReport {
        preview: preview_of(&preview.consequences, &[], LISTED_DEFAULT),
        ..ConversionReport::default()
    };
    for planned in plan.planned() {
        let name = planned.queue.to_string();
        match &planned.outcome {
            Ok(differences) => report.queues.push(ConvertedQueue {
                name,
                differences: differences.iter().map(difference).collect(),
            }),
            Err(why) => report.refused.push(RefusedConversion {
                name,
                reason: why.to_string(),
            }),
        }
    }
    Ok(report)
}

fn difference(found: &Difference) -> ConversionDifference {
    ConversionDifference {
        key: found.key.to_owned(),
        text: found.text.clone(),
    }
}

/// Undoes a conversion that has not switched yet, or forgets one that has failed.
async fn cancel(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    api.require_current_metadata().await?;
    let record = find(&api, &caller, &vhost, &queue)?;
    let operation = Operation::QueueConfigure { queue: &queue };
    caller.authorize(&api, &vhost, &operation).await?;
    api.broker().cancel_conversion(&vhost, &record.name).await?;
    Ok(StatusCode::NO_CONTENT)
}
