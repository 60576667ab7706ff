//! Routes for nodes: resource usage, alarm thresholds and maintenance mode.

use std::collections::BTreeMap;

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker::admin::ClusterNodeView;
use broker_core::audit::Action;
use broker_core::flow::effective_watermark;
use broker_core::policy_value::PolicyValue;
use management_api::{
    AlarmLimits, Application, ExchangeType, Memory, MemoryBreakdown, MemoryTree, Node, Rate,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::RouteTable;
use super::overview::{contexts, exchange_types};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::process::ProcessStats;
use crate::cluster::node_version;
use crate::cluster::peers::{self, NodeAction, Query, queries};
use crate::error::{ApiError, Result};
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{get, post, put};
use crate::http::path_params::Path;
use crate::http::raw_body::{DEFAULT_BYTES_MAX, RequestBody};
use crate::memory::breakdown::breakdown;
use crate::memory::tree::memory_tree;
use crate::options::REPORTED_PLUGINS;
use crate::render::runtime_version::{CRYPTO_LIB_VERSION, RUNTIME_FULL_VERSION, RUNTIME_VERSION};
use crate::render::{self, stats};
use crate::state::Api;
use crate::statistics::{Readings, churn_values};

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/nodes",
            get(list).with_query(HISTORY_QUERY).returns_pages::<Node>(),
        )
        .route(
            "/nodes/{node}",
            get(one).with_query(HISTORY_QUERY).returns::<Node>(),
        )
        .route("/nodes/{node}/memory", get(memory).returns::<Memory>())
        .route("/nodes/{node}/alarm-limits", put(set_alarm_limits))
        .route("/nodes/{node}/actions", post(run_action))
        .route("/nodes/{node}/memory/relative", get(relative_memory))
        .route(
            "/nodes/{node}/memory/tree",
            get(tree).returns::<MemoryTree>(),
        )
}

async fn list(query: ListQuery, State(api): State<Api>) -> Result<Response> {
    HistoryRanges::of_node(&api, &query)?;
    let nodes = all_json(&api, &query).await;
    Ok(query.respond_unpaged(nodes, Value::clone))
}

/// Renders all nodes, ordered by name.
pub(super) async fn all_json(api: &Api, query: &ListQuery) -> Vec<Value> {
    let replies = peers::ask_all(
        api,
        queries::Node {
            query: query.clone(),
        },
    )
    .await;
    let mut nodes: Vec<Value> = replies.partial().into_iter().flatten().collect();
    nodes.push(local_node_json(api, query));
    let is_there = |name: &str| nodes.iter().any(|node| node["name"] == name);
    let silent = api.broker().cluster_nodes().into_iter();
    let silent: Vec<Value> = silent
        .filter(|node| !is_there(&node.name))
        .map(|node| unresponsive_node(&node))
        .collect();
    nodes.extend(silent);
    nodes.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    nodes
}

/// Renders this node.
pub(crate) fn local_node_json(api: &Api, query: &ListQuery) -> Value {
    let histories = HistoryRanges::of_node(api, query).unwrap_or_default();
    let mut rendered = render::json(&node(api, histories));
    node_version::add_own(api, &mut rendered);
    let options = api.options();
    if let Ok(dir) = std::fs::metadata(&options.data_dir) {
        rendered["data_dir_mode"] = json!(format!("{:04o}", dir.permissions().mode() & 0o777));
        rendered["data_dir_owned"] = json!(dir.uid() == rustix::process::geteuid().as_raw());
        rendered["data_dir_sticky"] = json!(dir.permissions().mode() & 0o1000 != 0);
    }
    let findings = options.configuration_findings.iter();
    let findings = findings.map(|text| json!({"severity": "warning", "text": text}));
    rendered["configuration_findings"] = findings.collect();
    rendered
}

/// Renders the little that is known about a node that does not respond.
fn unresponsive_node(node: &ClusterNodeView) -> Value {
    json!({
        "name": node.name,
        "type": "disc",
        "running": node.is_up,
        "cluster_address": node.address,
    })
}

fn check_node(api: &Api, name: &str) -> Result<()> {
    if name == api.node() {
        Ok(())
    } else {
        Err(ApiError::ObjectNotFound)
    }
}

/// Returns a report of the named node. This node computes it with `local` on the blocking pool, and
/// another node is asked the question.
pub(super) async fn report_of<T, Q>(
    api: Api,
    name: &str,
    question: Q,
    local: impl FnOnce(&Api) -> T + Send + 'static,
) -> Result<T>
where
    T: Serialize + DeserializeOwned + Send + 'static,
    Q: Query<Reply = [T; 1]>,
{
    if name == api.node() {
        return run_blocking(move || Ok(local(&api))).await;
    }
    let node = api.node_number(name).ok_or(ApiError::ObjectNotFound)?;
    let [report] = peers::ask(&api, node, question).await?;
    Ok(report)
}

async fn breakdown_of(api: Api, name: &str) -> Result<MemoryBreakdown> {
    report_of(api, name, queries::Memory {}, breakdown).await
}

/// Stops this node as `SIGTERM` does.
// rabbitmq: an administrator cannot stop a node, only the holder of its cookie
fn request_stop(api: &Api, caller: &Caller, name: &str) -> Result<StatusCode> {
    if !caller.is_operator || name != api.node() {
        return Err(ApiError::NotAuthorised(
            "Stopping a node needs its operator key",
        ));
    }
    let action = Action::named("node.stopped", None, api.node());
    api.broker().audit(action);
    api.stop_request().cancel();
    Ok(StatusCode::NO_CONTENT)
}

/// Drains, revives or stops the node, or suspends or resumes only its listeners.
async fn run_action(
    caller: Caller,
    Path(name): Path<String>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    if body.get("action").is_some_and(|action| action == "stop") {
        return request_stop(&api, &caller, &name);
    }
    if name == api.node() {
        let action = NodeAction::parse(&body.required_text("action")?)?;
        run_local_action(&api, action).await;
        return Ok(StatusCode::NO_CONTENT);
    }
    let node = api.node_number(&name).ok_or(ApiError::ObjectNotFound)?;
    let action = NodeAction::parse(&body.required_text("action")?)?;
    // A paused node must not get the action, which it would run long after the request has failed.
    peers::ask(&api, node, queries::Node::default()).await?;
    peers::ask(&api, node, queries::RunAction { action }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Runs an action on this node.
pub(crate) async fn run_local_action(api: &Api, action: NodeAction) {
    let broker = api.broker();
    let audit = |event: &'static str| broker.audit(Action::named(event, None, api.node()));
    match action {
        NodeAction::Drain => {
            audit("node.drained");
            broker.drain().await;
        }
        NodeAction::Revive => {
            audit("node.revived");
            broker.revive();
        }
        NodeAction::SuspendListeners => {
            audit("node.listeners.suspended");
            broker.set_accepting(false);
        }
        NodeAction::ResumeListeners => {
            audit("node.listeners.resumed");
            broker.set_accepting(true);
        }
    }
}

async fn one(
    Path(name): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    HistoryRanges::of_node(&api, &query)?;
    let mut rendered = if name == api.node() {
        local_node_json(&api, &query)
    } else {
        let mut nodes = api.broker().cluster_nodes().into_iter();
        let node = nodes.find(|node| node.name == name);
        let node = node.ok_or(ApiError::ObjectNotFound)?;
        let reply = peers::ask(
            &api,
            node.node,
            queries::Node {
                query: query.clone(),
            },
        )
        .await;
        let Ok([rendered]) = reply else {
            return Ok(query.respond_one(unresponsive_node(&node)));
        };
        rendered
    };
    // A node that does not send its memory in time is shown without it.
    if query.is_true("memory")
        && let Ok(memory) = breakdown_of(api, &name).await
    {
        rendered["memory"] = render::json(&memory);
    }
    Ok(query.respond_one(rendered))
}

/// The reported `net_ticktime`: seconds after which an unresponsive node counts as down.
const NET_TICK_S: u64 = 60;

fn node(api: &Api, histories: HistoryRanges) -> Node {
    let options = api.options();
    let process = ProcessStats::read(&options.data_dir);
    let churn_counts = churn_values(&api.broker().churn());
    let syncs = api.broker().journal().sync_times.syncs.iter().sum();
    let partitions = partitioned_nodes(api);
    let usage = render::node_usage(&api.broker().usage());
    let statistics = api.statistics().lock();
    let resources = Readings::of(Some(statistics.process()), histories.node);
    let churn = Readings::of(Some(statistics.churn()), histories.node).with_values(&churn_counts);
    drop(statistics);
    let rate = |counter| resources.details(counter, histories.node);
    let application = |name: &str, description: &str, version: &str| Application {
        name: name.into(),
        description: description.into(),
        version: version.into(),
    };
    let alarms = api.broker().alarms();
    Node {
        name: api.node().to_owned(),
        kind: "disc".into(),
        running: true,
        being_drained: api.broker().is_drained(),
        os_pid: std::process::id().to_string(),
        uptime: api.uptime_ms(),
        run_queue: tokio::runtime::Handle::try_current()
            .map_or(0, |runtime| runtime.metrics().global_queue_depth() as u64),
        processors: std::thread::available_parallelism().map_or(1, usize::from),
        rates_mode: "basic".into(),
        mem_used: process.resident_bytes,
        mem_used_details: rate(0),
        mem_limit: alarms.memory_limit.unwrap_or(process.memory_total_bytes),
        mem_alarm: alarms.memory,
        mem_calculation_strategy: "rss".into(),
        disk_free: process.disk_free_bytes,
        disk_free_details: rate(1),
        disk_free_limit: alarms.disk_free_limit,
        disk_reserve: alarms.disk_reserve,
        disk_free_alarm: alarms.disk,
        usage,
        fd_used: process.open_files,
        fd_used_details: rate(2),
        fd_total: process.open_files_max,
        sockets_used: 0,
        sockets_used_details: Rate::default(),
        sockets_total: 0,
        proc_used: process.threads,
        proc_used_details: rate(3),
        proc_total: process.threads_max,
        partitions,
        net_ticktime: NET_TICK_S,
        db_dir: options.data_dir.display().to_string(),
        config_files: options
            .config_files
            .iter()
            .map(|file| file.display().to_string())
            .collect(),
        log_files: vec!["<stderr>".into()],
        enabled_plugins: REPORTED_PLUGINS.map(str::to_owned).to_vec(),
        exchange_types: exchange_types(),
        auth_mechanisms: options
            .auth_mechanisms
            .iter()
            .map(|name| ExchangeType {
                name: name.clone(),
                description: "SASL mechanism".into(),
                enabled: true,
            })
            .collect(),
        applications: vec![
            application("rabbit", &options.product_name, &options.rabbitmq_version),
            application("rabbitmq_management", "HTTP API", &options.rabbitmq_version),
        ],
        contexts: contexts(api, false),
        cluster_links: Vec::new(),
        metrics_gc_queue_length: BTreeMap::new(),
        ra_open_file_metrics: BTreeMap::new(),
        rabbitmq_version: options.rabbitmq_version.clone(),
        erlang_version: RUNTIME_VERSION.into(),
        erlang_full_version: RUNTIME_FULL_VERSION.into(),
        crypto_lib_version: CRYPTO_LIB_VERSION.into(),
        churn: stats::churn(&churn, histories.node),
        counters: counters(syncs, &rate(4)),
    }
}

/// Returns the names of the running nodes that this node cannot reach directly. A node that no
/// other node reaches either may have been stopped, and is left out.
// rabbitmq: a stopped node is not a partition
fn partitioned_nodes(api: &Api) -> Vec<String> {
    let nodes = api.broker().cluster_nodes().into_iter();
    nodes
        .filter(|node| node.is_relayed)
        .map(|node| node.name)
        .collect()
}

/// Erlang runtime and file I/O counters that do not apply to this broker. They are reported as 0,
/// because tools that decode strictly require them.
const ZERO_COUNTERS: [&str; 15] = [
    "context_switches",
    "gc_bytes_reclaimed",
    "gc_num",
    "io_read_bytes",
    "io_read_count",
    "io_reopen_count",
    "io_seek_count",
    "io_write_bytes",
    "io_write_count",
    "mnesia_disk_tx_count",
    "mnesia_ram_tx_count",
    "msg_store_read_count",
    "msg_store_write_count",
    "queue_index_read_count",
    "queue_index_write_count",
];
const ZERO_TIMINGS: [&str; 4] = [
    "io_read_avg_time",
    "io_seek_avg_time",
    "io_sync_avg_time",
    "io_write_avg_time",
];

/// Returns the journal's syncs with their rate, and the counters that are always 0.
fn counters(syncs: u64, sync_rate: &Rate) -> BTreeMap<String, Value> {
    let counts = ZERO_COUNTERS.iter().map(|name| (*name, json!(0)));
    let times = ZERO_TIMINGS.iter().map(|name| (*name, json!(0.0)));
    let still = json!({"rate": 0.0});
    counts
        .chain(times)
        .flat_map(|(name, value)| {
            [
                (name.to_owned(), value),
                (format!("{name}_details"), still.clone()),
            ]
        })
        .chain([
            ("io_sync_count".to_owned(), json!(syncs)),
            ("io_sync_count_details".to_owned(), render::json(sync_rate)),
        ])
        .collect()
}

async fn memory(Path(name): Path<String>, State(api): State<Api>) -> Result<Json<Memory>> {
    let memory = breakdown_of(api, &name).await?;
    Ok(Json(Memory { memory }))
}

async fn tree(Path(name): Path<String>, State(api): State<Api>) -> Result<Json<MemoryTree>> {
    let tree = report_of(api, &name, queries::MemoryTree {}, memory_tree).await?;
    Ok(Json(tree))
}

/// Overrides the alarm thresholds. As in RabbitMQ, the change does not survive a restart.
// rabbitmqctl: set_vm_memory_high_watermark, set_disk_free_limit
async fn set_alarm_limits(
    caller: Caller,
    Path(name): Path<String>,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<StatusCode> {
    check_node(&api, &name)?;
    let body = body.read(DEFAULT_BYTES_MAX).await?;
    let limits: AlarmLimits =
        serde_json::from_slice(&body).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let memory = limit_of(limits.memory_bytes, limits.memory_share)?;
    let disk_free = limit_of(limits.disk_free_bytes, limits.disk_free_memory_share)?;
    tracing::info!(user = %caller.user, ?limits, "alarm thresholds changed through the HTTP API");
    let rendered = serde_json::from_slice(&body).unwrap_or(PolicyValue::Null);
    let action = Action::named("node.alarm_limits.set", None, &name).value("limits", &rendered);
    api.broker().audit(action);
    if let Some(wanted_bytes) = memory {
        let watermark_bytes = broker::memory_limit_bytes().map_or(wanted_bytes, |total| {
            effective_watermark(wanted_bytes, total)
        });
        if watermark_bytes != wanted_bytes {
            tracing::warn!(
                wanted_bytes,
                watermark_bytes,
                "the requested watermark is above 90 % of the available memory, so 60 % applies"
            );
        }
        api.broker().set_memory_limit(Some(watermark_bytes));
    }
    if let Some(bytes) = disk_free {
        api.broker().set_disk_free_limit(bytes);
    }
    if limits.memory_alarm.is_some() || limits.disk_alarm.is_some() {
        api.broker()
            .simulate_alarms(limits.memory_alarm, limits.disk_alarm);
    }
    Ok(StatusCode::NO_CONTENT)
}

fn limit_of(bytes: Option<u64>, share: Option<f64>) -> Result<Option<u64>> {
    let Some(share) = share else { return Ok(bytes) };
    if bytes.is_some() || !share.is_finite() || share < 0.0 {
        return Err(ApiError::bad_request(
            "specify a limit either in bytes or as a non-negative share of memory, not both",
        ));
    }
    let total = broker::memory_limit_bytes().ok_or_else(|| {
        ApiError::bad_request(
            "cannot determine the node's total memory; specify the limit in bytes",
        )
    })?;
    Ok(Some((total as f64 * share) as u64))
}

/// Returns the memory breakdown in percent, rounded up.
async fn relative_memory(Path(name): Path<String>, State(api): State<Api>) -> Result<Json<Value>> {
    let breakdown = breakdown_of(api, &name).await?;
    let total = breakdown.total.rss.max(1);
    let percent = |bytes: &u64| bytes.saturating_mul(100).div_ceil(total);
    let mut parts: BTreeMap<&str, u64> = breakdown
        .parts
        .iter()
        .map(|(name, bytes)| (name.as_str(), percent(bytes)))
        .collect();
    parts.insert("total", 100);
    Ok(Json(json!({"memory": parts})))
}
