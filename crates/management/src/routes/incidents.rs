//! Routes for incidents: the most recent ones, and a count for each kind.

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use broker::admin::Incident;
use broker_core::VhostName;
use management_api::IncidentCount;

use super::RouteTable;
use crate::access::Caller;
use crate::error::Result;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/incidents",
            get(list).returns_pages::<management_api::Incident>(),
        )
        .route(
            "/incidents/{vhost}",
            get(in_vhost).returns_pages::<management_api::Incident>(),
        )
        .route(
            "/incidents/{vhost}/{queue}",
            get(in_queue).returns_pages::<management_api::Incident>(),
        )
        .route(
            "/incident-counts",
            get(counts).returns_list::<IncidentCount>(),
        )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    list_response(&api, &query, |incident| {
        caller.can_see_vhost(&api.broker().metadata(), &incident.vhost)
    })
}

async fn in_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_visible(&api.broker().metadata(), &vhost)?;
    list_response(&api, &query, |incident| incident.vhost == vhost)
}

/// Lists a queue's incidents, even if the queue has since been deleted.
async fn in_queue(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_visible(&api.broker().metadata(), &vhost)?;
    list_response(&api, &query, |incident| {
        incident.vhost == vhost && incident.queue.as_str() == queue
    })
}

/// Responds with the newest incidents first, because the list is long and those matter most.
fn list_response(
    api: &Api,
    query: &ListQuery,
    is_wanted: impl Fn(&Incident) -> bool,
) -> Result<Response> {
    let mut incidents = api.broker().recent_incidents();
    incidents.retain(is_wanted);
    incidents.reverse();
    query.respond(
        incidents,
        |incident| incident.queue.as_str(),
        |incident| render::json(&render::incident(incident)),
    )
}

async fn counts(State(api): State<Api>) -> Json<Vec<IncidentCount>> {
    let counts = api.broker().incident_counts().into_iter();
    let counts = counts.map(|(kind, count)| IncidentCount {
        kind: kind.to_owned(),
        count,
    });
    Json(counts.collect())
}
