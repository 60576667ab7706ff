//! The route that gives a user interface its settings, vhosts and nodes in one response.

use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::{RouteTable, nodes, overview, vhosts};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::traffic::Traffic;
use crate::error::Result;
use crate::http::history_ranges::HistoryRanges;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::render;
use crate::state::Api;

/// The fields of the overview that are settings.
const SETTINGS: [&str; 10] = [
    "cluster_name",
    "rates_mode",
    "sample_retention_policies",
    "exchange_types",
    "cluster_tags",
    "node_tags",
    "disable_stats",
    "default_queue_type",
    "is_op_policy_updating_enabled",
    "enable_queue_totals",
];
/// The fields of the overview that describe the product.
const PRODUCT: [&str; 6] = [
    "product_name",
    "product_version",
    "rabbitmq_version",
    "management_version",
    "erlang_version",
    "erlang_full_version",
];

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/init", get(init))
}

// rabbitmq: 4.4; `nodes` is null without the tag `monitoring`
async fn init(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let vhosts = vhosts::all_json(&caller, &api, &query).await?;
    let nodes = if caller.is_monitor() {
        Some(nodes::all_json(&api, &query).await)
    } else {
        None
    };
    run_blocking(move || {
        let (traffic, histories) = (Traffic::default(), HistoryRanges::default());
        let overview = overview::render_overview(&caller, &api, &traffic, histories);
        let settings = settings_in(&render::json(&overview));
        Ok(query.respond_one(json!({"settings": settings, "vhosts": vhosts, "nodes": nodes})))
    })
    .await
}

fn settings_in(overview: &Value) -> Value {
    let fields = |names: &[&str]| -> Value {
        let pairs = names.iter().map(|name| (*name, overview[*name].clone()));
        pairs.collect()
    };
    let mut settings = fields(&SETTINGS);
    settings["product_info"] = fields(&PRODUCT);
    settings["definitions"] = fields(&["require_definition_json_extension"]);
    settings
}
