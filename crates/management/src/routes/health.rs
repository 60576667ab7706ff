//! Routes for health checks. Each returns 200 with `ok`, or 503 with the reason.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use broker::admin::GroupView;
use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use management_api::{Alarm, Health};
use serde_json::{Value, json};

use super::RouteTable;
use crate::access::Caller;
use crate::base::time::{iso8601, wall_ms};
use crate::cluster::group_queues::queues_in_groups;
use crate::diagnosis::alarms::{cluster_alarms, node_alarms};
use crate::error::{ApiError, Result};
use crate::http::methods::get;
use crate::http::name_filter::NameFilter;
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/health/checks/alarms", get(alarms).returns::<Health>())
        .route(
            "/health/checks/local-alarms",
            get(local_alarms).returns::<Health>(),
        )
        .route("/health/checks/virtual-hosts", get(always_ok))
        .route("/health/checks/is-in-service", get(in_service))
        .route("/health/checks/below-node-connection-limit", get(always_ok))
        .route(
            "/health/checks/reached-target-cluster-size",
            get(cluster_size),
        )
        .route(
            "/health/checks/metadata-store/initialized",
            get(initialized),
        )
        .route(
            "/health/checks/metadata-store/initialized/with-data",
            get(with_data),
        )
        .route("/health/checks/ready-to-serve-clients", get(ready))
        .route(
            "/health/checks/node-is-quorum-critical",
            get(quorum_critical),
        )
        .route("/health/checks/port-listener/{port}", get(port_listener))
        .route(
            "/health/checks/protocol-listener/{protocols}",
            get(protocol_listener),
        )
        .route(
            "/health/checks/certificate-expiration/{within}/{unit}",
            get(certificate_expiration),
        )
        .route(
            "/health/checks/quorum-queues-without-elected-leaders/all-vhosts",
            get(leaders),
        )
        .route(
            "/health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}",
            get(leaders_everywhere_matching),
        )
        .route(
            "/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}",
            get(leaders_of_vhost),
        )
        .route(
            "/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}",
            get(leaders_matching),
        )
        .route("/healthchecks/node", get(node_check))
        .route("/healthchecks/node/{node}", get(node))
}

pub(super) fn health_response(health: Health) -> Response {
    let status = match health.status.as_str() {
        "ok" => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, Json(health)).into_response()
}

pub(super) const OUT_OF_SERVICE: &str = "the node has been cut off from its cluster for longer than \
     cluster.node_timeout; use another node, and check the links between the nodes";

/// Serves checks that pass whenever the broker responds: a vhost, or any other component, cannot be
/// down on its own.
async fn always_ok() -> Response {
    health_response(Health::ok())
}

async fn in_service(State(api): State<Api>) -> Response {
    health_response(if api.broker().is_drained() {
        Health::failed("the node is in maintenance mode")
    } else if api.broker().is_out_of_service() {
        Health::failed(OUT_OF_SERVICE)
    } else {
        Health::ok()
    })
}

// rabbitmq: the legacy node health check, with alarms formatted as Erlang terms
async fn node_check(State(api): State<Api>) -> Response {
    let alarms = node_alarms(&api).into_iter();
    let alarms: Vec<String> = alarms
        .map(|Alarm { node, resource }| format!("{{resource_limit,{resource},{node}}}"))
        .collect();
    health_response(if alarms.is_empty() {
        Health::ok()
    } else {
        Health::failed(format!(
            "resource alarm(s) in effect:[{}]",
            alarms.join(",")
        ))
    })
}

async fn alarms(State(api): State<Api>) -> Response {
    let alarms = cluster_alarms(&api);
    alarms_response(alarms, "There are alarms in effect in the cluster")
}

async fn local_alarms(State(api): State<Api>) -> Response {
    alarms_response(node_alarms(&api), "There are alarms in effect on the node")
}

fn alarms_response(alarms: Vec<Alarm>, reason: &str) -> Response {
    health_response(if alarms.is_empty() {
        Health::ok()
    } else {
        Health {
            alarms: Some(alarms),
            ..Health::failed(reason)
        }
    })
}

/// Checks that all nodes of the cluster are reachable, and that they are as many as intended.
async fn cluster_size(State(api): State<Api>) -> Response {
    let nodes = api.broker().cluster_nodes();
    let up = nodes.iter().filter(|node| node.is_up).count();
    // A standalone node lists no nodes.
    let (online, target) = (up.max(1), api.options().target_cluster_size);
    if online < target {
        return health_response(Health::failed(format!(
            "target cluster size not reached: {online} of {target} nodes are online"
        )));
    }
    health_response(if up == nodes.len() {
        Health::ok()
    } else {
        Health::failed(format!("reachable nodes: {up} of {}", nodes.len()))
    })
}

async fn initialized(State(api): State<Api>) -> Response {
    let group = api.broker().metadata_group();
    health_response(match group.and_then(|group| group.unavailable_reason()) {
        None => Health::ok(),
        Some(why) => Health::failed(format!("the metadata store is not available: {why}")),
    })
}

async fn with_data(State(api): State<Api>) -> Response {
    let has_vhost = api.broker().metadata().vhosts().next().is_some();
    health_response(if has_vhost {
        Health::ok()
    } else {
        Health::failed("the metadata store has no data")
    })
}

async fn ready(State(api): State<Api>) -> Response {
    let serves = api.has_amqp_listener();
    let lets_in = *api.broker().watch_accepting().borrow();
    health_response(if api.broker().is_out_of_service() {
        Health::failed(OUT_OF_SERVICE)
    } else if serves && lets_in {
        Health::ok()
    } else {
        Health::failed("no active listeners for AMQP/AMQPS")
    })
}

/// Fails if quorum queues or the metadata store would lose their majority if this node stopped.
async fn quorum_critical(caller: Caller, State(api): State<Api>) -> Response {
    let Some(here) = api.broker().cluster_node() else {
        return health_response(Health {
            reason: Some("single node cluster".into()),
            ..Health::ok()
        });
    };
    let mut critical = Vec::new();
    for (group, record) in super::quorum::one_queue_per_group(&api) {
        let members = api.broker().members_of(record.id).await;
        // A member that is still catching up does not vote.
        let others = members.iter().filter(|member| {
            member.node != here && member.replica.is_some_and(|copy| copy.is_voter)
        });
        if members.iter().any(|member| member.node == here) && others.count() * 2 <= members.len() {
            critical.push(group);
        }
    }
    let queues = quorum_queues(&api, |_| true, |view| critical.contains(&view.group));
    let is_metadata_critical = api.broker().metadata_group().is_some_and(|group| {
        let others = group.online.iter().filter(|node| **node != here).count();
        let members = &group.members;
        // With fewer than three members every node is always needed, and waiting would not help.
        members.len() > 2 && members.contains(&here) && others * 2 <= members.len()
    });
    health_response(match queues.is_empty() {
        true if is_metadata_critical => Health {
            queues: Some(queues),
            ..Health::failed(
                "The metadata store would lose its quorum if the target node is shut down",
            )
        },
        true => Health::ok(),
        false => Health {
            queues: Some(visible_queues(&api, &caller, queues)),
            ..Health::failed(
                "There are quorum queues that would lose their quorum if the target node is shut down",
            )
        },
    })
}

/// Returns the quorum queues and streams that match `wanted` and whose replica group matches
/// `group_is`.
fn quorum_queues(
    api: &Api,
    wanted: impl Fn(&QueueRecord) -> bool,
    group_is: impl Fn(&GroupView) -> bool,
) -> Vec<Value> {
    let mut found = queues_in_groups(api, group_is);
    found.retain(|queue| wanted(queue));
    found
        .iter()
        .map(|queue| {
            let (name, vhost, kind) = (&queue.name, &queue.vhost, queue.kind);
            json!({
                "name": name.as_str(),
                "readable_name": format!("queue '{name}' in vhost '{vhost}'"),
                "virtual_host": vhost.as_str(),
                "type": kind.module_name(),
            })
        })
        .collect()
}

/// Leaves out the queues of vhosts that the caller may not see. They still fail the check.
fn visible_queues(api: &Api, caller: &Caller, mut queues: Vec<Value>) -> Vec<Value> {
    let metadata = api.broker().metadata();
    queues.retain(|queue| {
        let vhost = queue["virtual_host"].as_str();
        vhost.is_some_and(|vhost| caller.can_see_vhost(&metadata, &VhostName::new(vhost)))
    });
    queues
}

async fn port_listener(Path(port): Path<String>, State(api): State<Api>) -> Result<Response> {
    let port: u16 = port
        .parse()
        .map_err(|_| ApiError::bad_request("Invalid port"))?;
    let ports: Vec<u16> = api
        .listeners()
        .iter()
        .map(|listener| listener.address.port())
        .collect();
    Ok(health_response(if ports.contains(&port) {
        Health {
            port: Some(port),
            ..Health::ok()
        }
    } else {
        Health {
            missing: Some(json!(port)),
            ports: Some(ports),
            ..Health::failed("No active listener")
        }
    }))
}

/// Checks a comma-separated list of protocols. Names are case-insensitive.
async fn protocol_listener(Path(wanted): Path<String>, State(api): State<Api>) -> Response {
    let mut protocols: Vec<String> = api
        .listeners()
        .iter()
        .map(|listener| listener.protocol.to_owned())
        .collect();
    protocols.dedup();
    let is_open = |wanted: &&str| {
        protocols
            .iter()
            .any(|open| open.eq_ignore_ascii_case(wanted))
    };
    let missing: Vec<&str> = wanted
        .split(',')
        .map(canonical_protocol)
        .filter(|protocol| !is_open(protocol))
        .collect();
    health_response(if missing.is_empty() {
        Health {
            protocols: Some(protocols),
            ..Health::ok()
        }
    } else {
        Health {
            missing: Some(json!(missing)),
            protocols: Some(protocols),
            ..Health::failed("No active listener")
        }
    })
}

/// Maps a protocol's aliases to the name under which its listeners are listed.
fn canonical_protocol(protocol: &str) -> &str {
    match protocol.to_ascii_lowercase().as_str() {
        "amqp091" | "amqp0.9.1" | "amqp0-9-1" => "amqp",
        "amqps" | "amqp091s" => "amqp/ssl",
        "management" => "http",
        "prometheus" => "http/prometheus",
        _ => protocol,
    }
}

async fn certificate_expiration(
    Path((within, unit)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Response> {
    let days = match unit.as_str() {
        "days" => 1,
        "weeks" => 7,
        "months" => 30,
        "years" => 365,
        _ => {
            return Err(ApiError::bad_request(
                "Time unit not recognised. Supported units: days, weeks, months, years.",
            ));
        }
    };
    let within: u64 = within
        .parse::<u32>()
        .map_err(|_| ApiError::bad_request("Invalid expiration value."))?
        .into();
    let end_s = wall_ms() / 1_000 + within * days * DAY_S;
    let Some(expires_at_s) = api.certificate_expires_at_s().filter(|at| *at < end_s) else {
        return Ok(health_response(Health::ok()));
    };
    let over_tls = api.listeners().iter();
    let over_tls = over_tls.filter(|open| matches!(open.protocol, "amqp/ssl" | "https"));
    let expired = over_tls.map(|open| {
        json!({
            "node": api.node(),
            "interface": open.address.ip().to_string(),
            "port": open.address.port(),
            "protocol": open.protocol,
            "certfile_expires_on": [iso8601(expires_at_s * 1_000)],
        })
    });
    Ok(health_response(Health {
        expired: Some(expired.collect()),
        ..Health::failed("Certificates expiring")
    }))
}

const DAY_S: u64 = 24 * 60 * 60;

async fn leaders(caller: Caller, State(api): State<Api>) -> Response {
    check_leaders(&api, &caller, |_| true)
}

async fn leaders_everywhere_matching(
    caller: Caller,
    Path(pattern): Path<String>,
    State(api): State<Api>,
) -> Result<Response> {
    let pattern = NameFilter::new(&pattern)?;
    Ok(check_leaders(&api, &caller, |queue| {
        pattern.matches(queue.name.as_str())
    }))
}

async fn leaders_of_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    State(api): State<Api>,
) -> Result<Response> {
    leaders_in(&api, &caller, &vhost, |_| true)
}

async fn leaders_matching(
    caller: Caller,
    Path((vhost, pattern)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Response> {
    let pattern = NameFilter::new(&pattern)?;
    leaders_in(&api, &caller, &vhost, |queue| {
        pattern.matches(queue.name.as_str())
    })
}

fn leaders_in(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    wanted: impl Fn(&QueueRecord) -> bool,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    if api.broker().metadata().vhost(&vhost).is_err() {
        return Err(ApiError::ObjectNotFound);
    }
    Ok(check_leaders(api, caller, |queue| {
        queue.vhost == vhost && wanted(queue)
    }))
}

/// Checks that each selected quorum queue has a leader.
fn check_leaders(api: &Api, caller: &Caller, wanted: impl Fn(&QueueRecord) -> bool) -> Response {
    let queues = quorum_queues(api, wanted, |group| group.unavailable_reason().is_some());
    health_response(if queues.is_empty() {
        Health::ok()
    } else {
        Health {
            queues: Some(visible_queues(api, caller, queues)),
            ..Health::failed("Detected quorum queues without an elected leader")
        }
    })
}

async fn node(Path(node): Path<String>, State(api): State<Api>) -> Result<Response> {
    if node != api.node() {
        return Err(ApiError::ObjectNotFound);
    }
    Ok(node_check(State(api)).await)
}
