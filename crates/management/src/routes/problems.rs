//! The route for the list of current problems.

use axum::Json;
use axum::extract::State;
use broker_core::VhostName;
use management_api::Problems;

use super::RouteTable;
use crate::access::Caller;
use crate::cluster::peers::ProblemFilter;
use crate::diagnosis::problems::{LISTED_MAX, cluster_list};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::state::Api;

const LISTED_DEFAULT: usize = 100;

const QUERY: &[QueryParameter] = &[
    QueryParameter {
        name: "limit",
        json_type: "integer",
        description: "Number of problems to list: 100 by default, at most 500.",
    },
    QueryParameter {
        name: "vhost",
        json_type: "string",
        description: "Leave out other virtual hosts and their queues.",
    },
    QueryParameter {
        name: "queue",
        json_type: "string",
        description: "Return only the problems of queues with this name.",
    },
];

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        "/problems",
        get(list).with_query(QUERY).returns::<Problems>(),
    )
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Json<Problems>> {
    let limit = query.get("limit").map_or(Ok(LISTED_DEFAULT), parse_limit)?;
    if let Some(vhost) = query.get("vhost") {
        caller.check_vhost_visible(&api.broker().metadata(), &VhostName::new(vhost))?;
    }
    let filter = ProblemFilter {
        caller,
        vhost: query.get("vhost").map(str::to_owned),
        queue: query.get("queue").map(str::to_owned),
    };
    cluster_list(&api, filter, limit).await.map(Json)
}

fn parse_limit(text: &str) -> Result<usize> {
    match text.parse::<usize>() {
        Ok(limit) if limit <= LISTED_MAX => Ok(limit),
        _ => Err(ApiError::bad_request(format!(
            "limit must be a number from 0 to {LISTED_MAX}"
        ))),
    }
}
