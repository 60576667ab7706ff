//! Routes for disk usage: what takes up space, which messages pin it, and when the disk will be
//! full.

use axum::Json;
use axum::extract::State;
use broker_core::VhostName;
use management_api::{Disk, QueueDisk};

use super::RouteTable;
use super::queues::find;
use crate::access::{Caller, Monitor};
use crate::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::methods::get;
use crate::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/disk", get(node_disk).returns::<Disk>())
        .route(
            "/queues/{vhost}/{queue}/disk",
            get(queue_disk).returns::<QueueDisk>(),
        )
}

async fn node_disk(_: Monitor, State(api): State<Api>) -> Result<Json<Disk>> {
    // The report scans all live messages.
    let disk = run_blocking(move || Ok(render::disk(&api.broker().disk_report()))).await?;
    Ok(Json(disk))
}

async fn queue_disk(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueDisk>> {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    let disk = run_blocking(move || {
        let report = api.broker().disk_report_of(record.id);
        let report = report.ok_or(ApiError::ObjectNotFound)?;
        Ok(render::queue_disk(&report))
    })
    .await?;
    Ok(Json(disk))
}
