//! The route that lists the largest groups of a queue.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use broker_core::metadata::QueueRecord;
use management_api::MessageGroup;

use super::forward;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::now_ms;
use crate::cluster::peers::{QueueOperation, QueueOperationKind};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::routes::RouteTable;
use crate::state::Api;

const LISTED_MAX: usize = 100;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        "/queues/{vhost}/{queue}/groups",
        get(list).returns_list::<MessageGroup>(),
    )
}

async fn list(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Response> {
    let operation = QueueOperation::new(caller, path, QueueOperationKind::Groups);
    forward::run(operation, api, ListQuery::default()).await
}

/// Lists the groups of a queue that this node leads.
pub(super) async fn list_locally(record: &QueueRecord, api: Api) -> Result<Response> {
    if record
        .settings
        .work
        .as_ref()
        .is_none_or(|work| work.groups.is_none())
    {
        return Err(ApiError::bad_request(format!(
            "queue '{}' has no groups; set group-header or group-property",
            record.name
        )));
    }
    let queue = record.id;
    run_blocking(move || {
        let groups = api.broker().largest_groups(queue, LISTED_MAX).into_iter();
        let statistics = api.statistics().lock();
        let rendered = groups.map(|(group, key)| {
            let since_ms = statistics.ages().since_ms(queue, group.oldest.0);
            MessageGroup {
                key: key.map(|key| render::text(&key)),
                messages_ready: group.ready,
                messages_unacknowledged: group.unacked,
                oldest_message_age_ms: since_ms.map(|since_ms| now_ms().saturating_sub(since_ms)),
            }
        });
        Ok(Json(Vec::from_iter(rendered)).into_response())
    })
    .await
}
