//! Routes for the cluster overview, the cluster name and the current user.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::Metadata;
use broker_core::VhostName;
use broker_core::metadata::MetadataChange;
use broker_core::permission::Operation;
use broker_core::policy_value::PolicyValue;
use broker_core::queue::QueueCounts;
use broker_core::refusal::{Permission, ResourceKind};
use management_api::{
    ClusterName, Context, ExchangeType, Listener, ObjectTotals, Overview, QueueTotals,
    SampleRetentionPolicies, WhoAmI,
};
use serde_json::{Map, Value, json};

use super::RouteTable;
use crate::access::{Caller, ClientFilter};
use crate::base::blocking::run_blocking;
use crate::cluster::peers::queries::{self, NodeSummary};
use crate::cluster::peers::{self, TrafficSelection};
use crate::cluster::traffic::{ClusterTraffic, Traffic};
use crate::error::{ApiError, Result};
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::options::ListenerInfo;
use crate::render::runtime_version::{CRYPTO_LIB_VERSION, RUNTIME_FULL_VERSION, RUNTIME_VERSION};
use crate::render::{self, stats};
use crate::state::Api;
use crate::statistics::{HISTORY_S, MESSAGES, READY, UNACKED};

const WHOAMI_QUERY: &[QueryParameter] = &[
    QueryParameter {
        name: "permissions",
        json_type: "boolean",
        description: "Also return the user's permissions on one object, or else those that it may have on any.",
    },
    QueryParameter {
        name: "vhost",
        json_type: "string",
        description: "The virtual host of that object.",
    },
    QueryParameter {
        name: "queue",
        json_type: "string",
        description: "Its name, if it is a queue. It need not exist.",
    },
    QueryParameter {
        name: "exchange",
        json_type: "string",
        description: "Its name, if it is an exchange. It need not exist.",
    },
];

const PERMISSIONS: [Permission; 3] = [Permission::Configure, Permission::Write, Permission::Read];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/overview",
            get(overview)
                .with_query(HISTORY_QUERY)
                .returns::<Overview>(),
        )
        .route(
            "/cluster-name",
            get(cluster_name)
                .returns::<ClusterName>()
                .put(set_cluster_name),
        )
        .route("/version", get(version))
        .route("/extensions", get(extensions))
        .route(
            "/whoami",
            get(whoami).with_query(WHOAMI_QUERY).returns::<WhoAmI>(),
        )
}

async fn overview(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let histories = HistoryRanges::of_node(&api, &query)?;
    let selection = TrafficSelection::Total(visible_vhosts(&caller, &api));
    let traffic = ClusterTraffic::gather(&api, selection, &query);
    let clients = caller.visible_clients();
    let summaries = peers::ask_all(&api, queries::Summary { clients });
    let (traffic, summaries) = futures::future::join(traffic, summaries).await;
    let traffic = traffic?;
    run_blocking(move || {
        let mut overview = render_overview(&caller, &api, traffic.total(), histories);
        for [summary] in summaries.partial() {
            add_clients(&mut overview.object_totals, &summary);
            // This node's listeners stay first, for programs that take the first of a protocol.
            if let Some(all) = &mut overview.listeners {
                all.extend(summary.listeners);
            }
        }
        Ok(query.respond_one(render::json(&overview)))
    })
    .await
}

/// Returns the vhosts whose traffic the caller may see; `None` for a monitoring user, who also sees
/// that of deleted vhosts.
fn visible_vhosts(caller: &Caller, api: &Api) -> Option<Vec<VhostName>> {
    if caller.is_monitor() {
        return None;
    }
    let metadata = api.broker().metadata();
    let names = metadata.vhosts().map(|vhost| vhost.name());
    let visible = names.filter(|name| caller.can_see_vhost(&metadata, name));
    Some(visible.cloned().collect())
}

pub(super) fn render_overview(
    caller: &Caller,
    api: &Api,
    traffic: &Traffic,
    histories: HistoryRanges,
) -> Overview {
    let options = api.options();
    let sees_nodes = caller.is_monitor();
    let (object_totals, counts) = totals(caller, api);
    // Release the metadata lock before the calls below take it again. A nested read could deadlock.
    let default_queue_kind = api.broker().metadata().defaults().queue_kind;
    let tags = options.node_tags.iter();
    Overview {
        management_version: options.rabbitmq_version.clone(),
        rates_mode: "basic".into(),
        sample_retention_policies: SampleRetentionPolicies {
            global: vec![HISTORY_S],
            basic: vec![HISTORY_S],
            detailed: Vec::new(),
        },
        exchange_types: exchange_types(),
        product_name: options.product_name.clone(),
        product_version: options.product_version.clone(),
        rabbitmq_version: options.rabbitmq_version.clone(),
        cluster_name: api.cluster_name(),
        cluster_tags: cluster_tags(api),
        node_tags: Map::from_iter(tags.map(|(name, value)| (name.clone(), json!(value)))),
        erlang_version: RUNTIME_VERSION.into(),
        erlang_full_version: RUNTIME_FULL_VERSION.into(),
        crypto_lib_version: CRYPTO_LIB_VERSION.into(),
        disable_stats: false,
        default_queue_type: default_queue_kind.name().into(),
        is_op_policy_updating_enabled: true,
        enable_queue_totals: false,
        require_definition_json_extension: false,
        message_stats: stats::message_stats(&traffic.messages, histories.messages)
            .unwrap_or_default(),
        churn_rates: stats::churn(&traffic.churn, histories.messages),
        queue_totals: queue_totals(traffic, object_totals.queues, counts, histories),
        object_totals,
        statistics_db_event_queue: 0,
        node: sees_nodes.then(|| api.node().to_owned()),
        listeners: sees_nodes.then(|| listeners(api)),
        contexts: sees_nodes.then(|| contexts(api, true)),
    }
}

fn cluster_tags(api: &Api) -> Value {
    let metadata = api.broker().metadata();
    let stored = metadata
        .global_parameters()
        .find(|(name, _)| *name == "cluster_tags");
    match stored {
        Some((_, tags @ PolicyValue::Map(_))) => render::policy_value(tags),
        _ => json!({}),
    }
}

/// Returns this node's part of the overview, with the clients of one user or of all.
pub(crate) fn local_summary(api: &Api, clients: &ClientFilter) -> NodeSummary {
    let (connections, channels) = clients.count(api.broker());
    NodeSummary {
        connections,
        channels,
        listeners: listeners(api),
    }
}

/// Counts the objects and messages in the vhosts that the caller may see. Connections and channels
/// are those of this node only.
fn totals(caller: &Caller, api: &Api) -> (ObjectTotals, QueueCounts) {
    let mut counts = QueueCounts::default();
    let mut objects = ObjectTotals::default();
    {
        let metadata = api.broker().metadata();
        for vhost in metadata
            .vhosts()
            .filter(|vhost| caller.can_see_vhost(&metadata, vhost.name()))
        {
            objects.exchanges += vhost.exchange_count();
            objects.queues += vhost.queue_count();
            for queue in vhost
                .queues()
                .filter_map(|queue| api.broker().known_queue_counts(queue.id))
            {
                counts.ready += queue.ready;
                counts.unacked += queue.unacked;
                counts.delayed += queue.delayed;
                counts.dead_lettering += queue.dead_lettering;
                counts.consumers += queue.consumers;
            }
        }
    }
    objects.consumers = usize::try_from(counts.consumers).unwrap_or(usize::MAX);
    add_clients(&mut objects, &local_summary(api, &caller.visible_clients()));
    (objects, counts)
}

fn add_clients(objects: &mut ObjectTotals, summary: &NodeSummary) {
    objects.connections += summary.connections;
    objects.channels += summary.channels;
}

fn queue_totals(
    traffic: &Traffic,
    queues: usize,
    counts: QueueCounts,
    histories: HistoryRanges,
) -> QueueTotals {
    if queues == 0 {
        return QueueTotals::default();
    }
    let rate = |counter| Some(traffic.lengths.details(counter, histories.lengths));
    QueueTotals {
        messages: Some(counts.messages()),
        messages_details: rate(MESSAGES),
        messages_ready: Some(counts.ready),
        messages_ready_details: rate(READY),
        messages_unacknowledged: Some(counts.unacked),
        messages_unacknowledged_details: rate(UNACKED),
    }
}

/// Returns the exchange types that can be declared.
pub(super) fn exchange_types() -> Vec<ExchangeType> {
    let of = |name: &str, description: &str| ExchangeType {
        name: name.into(),
        description: description.into(),
        enabled: true,
    };
    vec![
        of(
            "direct",
            "Routes to queues whose binding key equals the routing key",
        ),
        of("fanout", "Routes to all bound queues"),
        of(
            "headers",
            "Routes to queues whose bindings match the message headers",
        ),
        of(
            "topic",
            "Routes to queues whose binding patterns match the routing key",
        ),
        of(
            "x-consistent-hash",
            "Routes to one queue, chosen by consistent hashing over weighted bindings",
        ),
        of(
            "x-delayed-message",
            "Holds a message for the milliseconds in its x-delay header, then routes it",
        ),
        of(
            "x-local-random",
            "Routes to one random queue on the local node",
        ),
        of(
            "x-modulus-hash",
            "Routes to one queue, chosen by a hash of the routing key",
        ),
        of("x-random", "Routes to one random queue"),
        of(
            "x-recent-history",
            "Routes to all bound queues; newly bound queues first receive recent messages",
        ),
    ]
}

pub(super) fn listeners(api: &Api) -> Vec<Listener> {
    let rendered = |listener: &ListenerInfo| Listener {
        node: api.node().to_owned(),
        protocol: listener.protocol.to_owned(),
        ip_address: listener.address.ip().to_string(),
        port: listener.address.port(),
        socket_opts: json!({"nodelay": true}),
        tls: matches!(listener.protocol, "amqp/ssl" | "https" | "clustering"),
    };
    api.listeners().iter().map(rendered).collect()
}

/// Returns the HTTP listeners. `with_node` adds the node name, for responses that can cover several
/// nodes.
pub(super) fn contexts(api: &Api, with_node: bool) -> Vec<Context> {
    let http = api
        .listeners()
        .iter()
        .filter(|listener| listener.protocol.starts_with("http"));
    http.map(|listener| Context {
        node: with_node.then(|| api.node().to_owned()),
        description: match listener.protocol {
            "http/prometheus" => "Metrics".into(),
            _ => "HTTP API".into(),
        },
        path: "/".into(),
        ip: listener.address.ip().to_string(),
        port: listener.address.port().to_string(),
    })
    .collect()
}

async fn cluster_name(State(api): State<Api>) -> Json<ClusterName> {
    Json(ClusterName {
        name: api.cluster_name(),
    })
}

async fn set_cluster_name(State(api): State<Api>, body: Body) -> Result<StatusCode> {
    body.require(&["name"])?;
    let value = PolicyValue::text(body.required_text("name")?);
    api.apply(MetadataChange::SetGlobalParameter {
        name: Metadata::CLUSTER_NAME.into(),
        value,
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

// rabbitmq: answered without a login
async fn version(State(api): State<Api>) -> Json<String> {
    Json(api.options().rabbitmq_version.clone())
}

/// Returns an empty list for compatibility. The web UI has no extensions.
async fn extensions() -> Json<Vec<BTreeMap<String, String>>> {
    Json(Vec::new())
}

async fn whoami(
    mut caller: Caller,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Json<WhoAmI>> {
    let object = (
        query.get("vhost"),
        query.get("queue"),
        query.get("exchange"),
    );
    let permissions = match object {
        _ if !query.is_on("permissions") => None,
        (None, None, None) => Some(possible_permissions(&api, &caller)),
        (Some(vhost), Some(name), None) => {
            Some(permissions_on(&api, &mut caller, vhost, ResourceKind::Queue, name).await)
        }
        (Some(vhost), None, Some(name)) => {
            Some(permissions_on(&api, &mut caller, vhost, ResourceKind::Exchange, name).await)
        }
        _ => {
            return Err(ApiError::bad_request(
                "give 'vhost' with either 'queue' or 'exchange', or none of them",
            ));
        }
    };
    Ok(Json(WhoAmI {
        name: caller.user.to_string(),
        tags: render::strings(&caller.tags),
        is_internal_user: caller.is_internal(),
        permissions: permissions.map(|found| found.iter().map(ToString::to_string).collect()),
    }))
}

/// Returns the caller's permissions on one object. A vhost that does not exist looks like a foreign one.
async fn permissions_on(
    api: &Api,
    caller: &mut Caller,
    vhost: &str,
    kind: ResourceKind,
    name: &str,
) -> Vec<Permission> {
    caller.fetch_vhosts(api, Some(vhost)).await;
    let (vhost, mut found) = (VhostName::new(vhost), Vec::new());
    for permission in PERMISSIONS {
        let operation = Operation::Single {
            permission,
            kind,
            name,
        };
        if caller.authorize(api, &vhost, &operation).await.is_ok() {
            found.push(permission);
        }
    }
    found
}

/// Returns the permissions that the caller may have on some name. Only stored patterns can rule one out.
fn possible_permissions(api: &Api, caller: &Caller) -> Vec<Permission> {
    let Some(user) = caller.stored_user().filter(|_| !caller.is_operator) else {
        return PERMISSIONS.to_vec();
    };
    let metadata = api.broker().metadata();
    let is_possible = |permission: &Permission| {
        let vhosts = metadata.vhosts();
        let mut records = vhosts.filter_map(|vhost| metadata.permission(user, vhost.name()));
        records.any(|record| {
            let pattern = match permission {
                Permission::Configure => &record.configure,
                Permission::Write => &record.write,
                Permission::Read => &record.read,
            };
            !matches!(pattern.as_str(), "" | "^$")
        })
    };
    PERMISSIONS.into_iter().filter(is_possible).collect()
}
