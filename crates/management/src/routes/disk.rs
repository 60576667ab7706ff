//! Routes for disk usage: what takes up space, which messages pin it, and when the disk will be
//! full.

use axum::Json;
use axum::extract::State;
use broker_core::VhostName;
use management_api::{Disk, NodeDisk, QueueDisk};

use super::RouteTable;
use super::nodes::report_of;
use super::queues::find;
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::peers::queries;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

const QUEUES_DEFAULT: usize = 100;

const DISK_QUERY: &[QueryParameter] = &[QueryParameter {
    name: "limit",
    json_type: "integer",
    description: "List at most this many queues; 100 by default.",
}];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/disk", get(node_disk).returns::<Disk>())
        .route(
            "/nodes/{node}/disk",
            get(disk_of).with_query(DISK_QUERY).returns::<NodeDisk>(),
        )
        .route(
            "/queues/{vhost}/{queue}/disk",
            get(queue_disk).returns::<QueueDisk>(),
        )
}

async fn node_disk(State(api): State<Api>) -> Result<Json<Disk>> {
    // The report scans all live messages.
    let disk = run_blocking(move || Ok(render::disk(&api.broker().disk_report()))).await?;
    Ok(Json(disk))
}

async fn disk_of(
    Path(node): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Json<NodeDisk>> {
    let queues_max: usize = query.number("limit")?.unwrap_or(QUEUES_DEFAULT);
    let local = move |api: &Api| local_disk(api, queues_max);
    let disk = report_of(api, &node, queries::Disk { queues_max }, local).await?;
    Ok(Json(disk))
}

/// Returns this node's disk usage with its largest queues. It scans all live messages.
pub(crate) fn local_disk(api: &Api, queues_max: usize) -> NodeDisk {
    let mut disk = render::disk(&api.broker().disk_report());
    let queue_count = disk.queues.len();
    disk.queues.sort_by_key(|queue| {
        let in_segments = queue.live_bytes + queue.dead_bytes;
        std::cmp::Reverse(in_segments + queue.journal_bytes + queue.paged_bytes)
    });
    disk.queues.truncate(queues_max);
    NodeDisk {
        node: api.node().to_owned(),
        queue_count,
        disk,
    }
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
