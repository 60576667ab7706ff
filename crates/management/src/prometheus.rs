//! The metrics listener: Prometheus metrics, and the liveness and readiness probes.
//!
//! Each scrape reads the broker's current state. Metric families and labels are RabbitMQ's, so that
//! its dashboards work unchanged. Metrics that only this broker has begin with `sluicemq_`.

mod audience;
mod channels;
mod consumers;
mod exchanges;
mod exposition;
mod extensions;
mod flow;
mod identity;
mod incidents;
mod links;
mod node;
mod problems;
mod queues;
mod reload;
mod removals;
mod scope;
mod storage;
mod streams;
mod table;
mod totals;
mod usage;
mod work_queues;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::middleware::{from_extractor_with_state, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;

use crate::access::Monitor;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::compression;
use crate::http::list::ListQuery;
use crate::http::methods::{Methods, get};
use crate::http::name_filter::NameFilter;
use crate::state::Api;
use audience::Audience;
use exposition::Exposition;
use scope::{Grouping, Scope};

/// Returns the routes of the metrics listener. They need no login unless the configuration requires
/// one.
pub(crate) fn paths(state: Api) -> Router {
    let mut metrics = Router::new()
        .route("/metrics", scrape_route(get(default_metrics)))
        .route("/metrics/per-object", scrape_route(get(per_object)))
        .route("/metrics/detailed", scrape_route(get(detailed)))
        .route(
            "/metrics/memory-breakdown",
            scrape_route(get(memory_breakdown)),
        );
    if state.options().metrics_need_login {
        metrics = metrics.route_layer(from_extractor_with_state::<Monitor, _>(state.clone()));
    }
    metrics
        .route_layer(from_fn_with_state(
            state.clone(),
            compression::compress_response,
        ))
        .merge(probe_paths())
        .fallback(async || ApiError::ObjectNotFound)
        .with_state(state)
}

/// Returns the routes of the probes, which the management listener serves too.
pub(crate) fn probe_paths() -> Router<Api> {
    Router::new()
        .route("/healthz/live", get(live).into_router())
        .route("/healthz/ready", get(ready).into_router())
}

// rabbitmq: HEAD is answered without collecting metrics
fn scrape_route(methods: Methods) -> MethodRouter<Api> {
    methods.head(async || StatusCode::NO_CONTENT).into_router()
}

/// Builds a scrape response on the blocking pool, because collecting takes one lock per queue.
async fn render_metrics(
    api: Api,
    audience: Audience,
    endpoint: &'static str,
    write: impl FnOnce(&Api, &mut Exposition) + Send + 'static,
) -> Result<Response> {
    let text = run_blocking(move || {
        let mut exposition = Exposition::new(audience);
        write(&api, &mut exposition);
        identity::write(&api, endpoint, &mut exposition);
        Ok(exposition.text())
    })
    .await?;
    let content_type = [(header::CONTENT_TYPE, exposition::CONTENT_TYPE)];
    Ok((content_type, text).into_response())
}

// rabbitmq: prometheus.return_per_object_metrics
async fn default_metrics(audience: Audience, state: State<Api>) -> Result<Response> {
    if state.options().metrics_per_object {
        per_object(audience, state).await
    } else {
        all_metrics(state.0, audience, "aggregated", Grouping::Aggregated).await
    }
}

async fn per_object(audience: Audience, State(api): State<Api>) -> Result<Response> {
    let grouping = match audience {
        Audience::Trusted => Grouping::PerObject,
        Audience::Public => Grouping::Aggregated,
    };
    all_metrics(api, audience, "per-object", grouping).await
}

async fn all_metrics(
    api: Api,
    audience: Audience,
    endpoint: &'static str,
    grouping: Grouping,
) -> Result<Response> {
    render_metrics(api, audience, endpoint, move |api, out| {
        let scope = Scope::everything(grouping);
        write_all_metrics(api, &scope, out);
    })
    .await
}

// The instruction counts find this function by its name.
#[inline(never)]
fn write_all_metrics(api: &Api, scope: &Scope, out: &mut Exposition) {
    totals::write(api, scope, out);
    node::write(api, out);
    reload::write(api, out);
    problems::write(api, scope, out);
    queues::write_all(api, scope, out);
    if !scope.is_aggregated() {
        queues::write_info(api, scope, out);
    }
    channels::write_all(api, scope, out);
    exchanges::write_all(api, scope, out);
    totals::write_global(api, scope, out);
    extensions::write_ages(api, scope, out);
    extensions::write_flow(api, out);
    storage::write(api, out);
    storage::write_logs(api, scope, out);
    streams::write(api, scope, out);
    streams::write_segments(api, scope, out);
    streams::write_consumer_lag(api, scope, out);
    incidents::write(api, scope, out);
    links::write(api, scope, out);
    consumers::write(api, scope, out);
    flow::write_queues(api, scope, out);
    flow::write_meters(api, out);
    usage::write(api, out);
}

/// Writes some metrics of the objects of a scope.
type WriteFn = fn(&Api, &Scope, &mut Exposition);

/// Maps the `family` parameters of `/metrics/detailed` to the functions that write them. Metrics
/// that several requested families share are written once, and unknown families are ignored.
// rabbitmq: GET /metrics/detailed
const DETAILED_FAMILIES: &[(&[&str], WriteFn)] = &[
    (&["queue_coarse_metrics"], queues::write_coarse),
    (&["queue_metrics"], queues::write_details),
    (
        &["queue_metrics", "queue_consumer_count"],
        queues::write_consumers,
    ),
    (
        &[
            "queue_coarse_metrics",
            "queue_metrics",
            "queue_consumer_count",
        ],
        queues::write_info,
    ),
    (&["queue_balance_metrics"], |api, scope, out| {
        removals::write_queues(queues::views(api, scope), out);
    }),
    (&["stream_metrics"], streams::write),
    (&["queue_metrics"], streams::write_segments),
    (&["stream_consumer_metrics"], streams::write_consumer_lag),
    (&["queue_flow_metrics"], flow::write_queues),
    (&["queue_consumer_metrics"], consumers::write),
    (&["queue_delivery_metrics"], queues::write_deliveries),
    (&["exchange_metrics"], exchanges::write_publishes),
    (&["queue_exchange_metrics"], exchanges::write_routed_traffic),
    (&["channel_metrics"], channels::write_channels),
    (
        &["channel_exchange_metrics"],
        channels::write_exchange_traffic,
    ),
    (&["channel_queue_metrics"], channels::write_queue_traffic),
    (
        &["channel_queue_exchange_metrics"],
        channels::write_routed_traffic,
    ),
    (
        &["connection_metrics", "connection_coarse_metrics"],
        channels::write_connections,
    ),
    (&["connection_churn_metrics"], |api, scope, out| {
        totals::write_churn(api, scope.prefix(), out);
    }),
    (&["node_coarse_metrics"], |api, scope, out| {
        node::write_coarse(api, scope.prefix(), out);
    }),
    (&["node_metrics"], |api, scope, out| {
        node::write_limits(api, scope.prefix(), out);
    }),
    (&["auth_attempt_metrics"], |api, scope, out| {
        node::write_logins(api, scope.prefix(), out);
    }),
    (&["ra_metrics"], storage::write_logs),
    (&["link_metrics"], links::write),
    (&["vhost_status"], totals::write_vhosts),
    (&["exchange_bindings"], totals::write_exchange_bindings),
    (&["exchange_names"], totals::write_exchange_names),
];

async fn detailed(
    audience: Audience,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let requested: Vec<String> = query.all("family").map(str::to_owned).collect();
    let (vhosts, queue) = match audience {
        Audience::Trusted => (
            Vec::from_iter(query.all("vhost").map(str::to_owned)),
            query.get("queue").map(NameFilter::new).transpose()?,
        ),
        // The effect of a filter, even on the response time, would show whether a name exists.
        Audience::Public => (Vec::new(), None),
    };
    render_metrics(api, audience, "detailed", move |api, out| {
        let scope = Scope::new(Grouping::Detailed, vhosts, queue);
        for (families, write) in DETAILED_FAMILIES {
            if families
                .iter()
                .any(|family| requested.iter().any(|one| one == family))
            {
                write(api, &scope, out);
            }
        }
    })
    .await
}

async fn memory_breakdown(audience: Audience, State(api): State<Api>) -> Result<Response> {
    render_metrics(api, audience, "memory-breakdown", |api, out| {
        node::write_memory(api, out)
    })
    .await
}

/// The liveness probe. It succeeds whenever the process responds.
async fn live() -> &'static str {
    "ok\n"
}

/// The readiness probe. It succeeds when the broker serves clients and a rolling update may proceed
/// to the next node.
async fn ready(State(api): State<Api>) -> Response {
    let serves = api.has_amqp_listener();
    let why = match api.broker().readiness() {
        Ok(()) if serves => return "ok\n".into_response(),
        Ok(()) => "no AMQP listener is open".to_owned(),
        Err(why) => why.to_string(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response()
}
