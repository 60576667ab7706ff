//! Routes for the consumers of all nodes.
//!
//! The node that a client is connected to knows its consumer's settings, and the queue's leader
//! knows the consumer's activity. Each node reports what it knows, and the reports are merged by
//! consumer id.

use std::collections::HashMap;

use axum::extract::State;
use axum::response::Response;
use broker::observe::ConsumerSight;
use broker_core::VhostName;
use management_api::Consumer;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Paths;
use crate::access::Caller;
use crate::blocking::apart;
use crate::error::Result;
use crate::list::ListQuery;
use crate::methods::get;
use crate::path_params::Path;
use crate::peers::{self, Question, Which};
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> Paths {
    Paths::new()
        .route("/consumers", get(consumers).returns_list::<Consumer>())
        .route(
            "/consumers/{vhost}",
            get(consumers_of_vhost).returns_list::<Consumer>(),
        )
}

/// What one node knows about a consumer.
#[derive(Serialize, Deserialize)]
struct Part {
    id: u64,
    /// Set by the client's node. The activity in it is a placeholder unless that node also leads
    /// the queue.
    consumer: Option<Consumer>,
    /// Set by the queue's leader: whether the consumer is active, and its activity status.
    activity: Option<(bool, String)>,
}

impl Part {
    fn of(sight: &ConsumerSight, node: &str) -> Self {
        let standing = sight.standing.as_ref();
        Self {
            id: sight.id,
            consumer: render::consumer(sight, node),
            activity: standing.map(|standing| render::activity(standing.state)),
        }
    }
}

/// Returns this node's reports on the consumers of the selected queues, for a peer's query.
pub(crate) fn own_parts(api: &Api, which: &Which) -> Vec<Value> {
    let parts = parts(api, which);
    parts.iter().map(render::json).collect()
}

fn parts(api: &Api, which: &Which) -> Vec<Part> {
    let seen = api.broker().consumers_of(&which.records(api));
    seen.iter()
        .map(|sight| Part::of(sight, api.node()))
        .collect()
}

/// Returns the consumers of the selected queues, from all nodes.
pub(super) async fn all(api: &Api, which: Which) -> Result<Vec<Consumer>> {
    let numbered = numbered(api, which).await?.into_iter();
    Ok(numbered.map(|(_, consumer)| consumer).collect())
}

/// Like [`all`], with each consumer's id.
pub(super) async fn numbered(api: &Api, which: Which) -> Result<Vec<(u64, Consumer)>> {
    let question = Question::Consumers(which.clone());
    let elsewhere = peers::ask_all(api, question, None, &ListQuery::default()).await;
    let (api, mut told) = (api.clone(), Vec::new());
    let own = apart(move || Ok(parts(&api, &which))).await?;
    told.extend(own);
    // Peers serialize the same type, so these rows are expected to parse.
    let elsewhere = elsewhere.into_iter();
    told.extend(elsewhere.filter_map(|part| serde_json::from_value::<Part>(part).ok()));
    Ok(joined(told))
}

/// Merges the reports of the client's node and the queue's leader for each consumer.
fn joined(told: Vec<Part>) -> Vec<(u64, Consumer)> {
    let doing = told
        .iter()
        .filter_map(|part| Some((part.id, part.activity.clone()?)));
    let mut doing: HashMap<u64, (bool, String)> = doing.collect();
    let known = told.into_iter().filter_map(|part| {
        let mut consumer = part.consumer?;
        if let Some(activity) = doing.remove(&part.id) {
            (consumer.active, consumer.activity_status) = activity;
        }
        Some((part.id, consumer))
    });
    known.collect()
}

async fn consumers(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let mut rows = all(&api, Which::default()).await?;
    apart(move || {
        let metadata = api.broker().metadata();
        rows.retain(|row| caller.sees(&metadata, &VhostName::new(row.queue.vhost.clone())));
        Ok(query.answer_whole(rows, render::json))
    })
    .await
}

async fn consumers_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = VhostName::new(vhost);
    caller.look_into(&api.broker().metadata(), &name)?;
    let which = Which {
        vhost: Some(name.to_string()),
        queue: None,
    };
    let rows = all(&api, which).await?;
    apart(move || Ok(query.answer_whole(rows, render::json))).await
}
