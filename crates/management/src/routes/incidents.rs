//! Routes for incidents: the most recent ones of all nodes or of this one, and this node's count of each kind.

use axum::Json;
use axum::extract::State;
use axum::response::Response;

use broker_core::VhostName;
use management_api::{Incident, IncidentCount};

use super::RouteTable;
use crate::access::Caller;
use crate::diagnosis::incidents;
use crate::error::{ApiError, Result};
use crate::http::flags::boolean_of_text;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

const LIST_QUERY: &[QueryParameter] = &[QueryParameter {
    name: "all_nodes",
    json_type: "boolean",
    description: "True by default. With false, list only the incidents of the node that is asked.",
}];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/incidents",
            get(list).with_query(LIST_QUERY).returns_pages::<Incident>(),
        )
        .route(
            "/incidents/{vhost}",
            get(in_vhost)
                .with_query(LIST_QUERY)
                .returns_pages::<Incident>(),
        )
        .route(
            "/incidents/{vhost}/{queue}",
            get(in_queue)
                .with_query(LIST_QUERY)
                .returns_pages::<Incident>(),
        )
        .route(
            "/incident-counts",
            get(counts).returns_list::<IncidentCount>(),
        )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    list_response(&api, &query, |incident| {
        caller.can_see_vhost(&api.broker().metadata(), &VhostName::new(&incident.vhost))
    })
    .await
}

async fn in_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_visible(&api.broker().metadata(), &vhost)?;
    list_response(&api, &query, |incident| incident.vhost == vhost.as_str()).await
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
        incident.vhost == vhost.as_str() && incident.queue == queue
    })
    .await
}

/// Responds with the newest incidents first, because the list is long and those matter most.
async fn list_response(
    api: &Api,
    query: &ListQuery,
    is_wanted: impl Fn(&Incident) -> bool,
) -> Result<Response> {
    let of_all_nodes = query.get("all_nodes").map_or(Some(true), boolean_of_text);
    let of_all_nodes =
        of_all_nodes.ok_or_else(|| ApiError::bad_request("all_nodes must be true or false"))?;
    let mut found = if of_all_nodes {
        incidents::refresh(api).await;
        incidents::select(api, |_| true)
    } else {
        Vec::from_iter(incidents::own_incidents(api).into_iter().rev())
    };
    found.retain(|(_, own)| is_wanted(own));
    query.respond(
        found,
        |(_, own)| own.queue.as_str(),
        |(_, own)| render::json(own),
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
