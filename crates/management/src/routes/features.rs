//! Routes for feature flags and deprecated features, which tools check before they use a feature.
//!
//! Feature flags control nothing in this broker, so every flag is reported as enabled. The names
//! are those that clients look for.

use axum::http::StatusCode;
use axum::response::Response;
use management_api::{DeprecatedFeature, FeatureFlag};

use super::RouteTable;
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::{get, put};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/feature-flags", get(flags).returns_pages::<FeatureFlag>())
        .route("/feature-flags/{flag}/enable", put(enable))
        .route(
            "/deprecated-features",
            get(deprecated).returns_pages::<DeprecatedFeature>(),
        )
        .route("/deprecated-features/used", get(deprecated_in_use))
}

const COMPATIBILITY_ONLY: &str = "Listed for compatibility with RabbitMQ; has no effect";

/// The name and description of each flag, and whether it is required.
// rabbitmq: feature flags that clients ask for
const FLAGS: [(&str, &str, bool); 34] = [
    (
        "classic_queue_type_delivery_support",
        "Classic queues deliver through the queue type",
        true,
    ),
    ("detailed_queues_endpoint", "GET /api/queues/detailed", true),
    (
        "drop_unroutable_metric",
        "Unroutable messages that are dropped are counted",
        true,
    ),
    (
        "empty_basic_get_metric",
        "basic.get on empty queues is counted",
        true,
    ),
    ("khepri_db", "Metadata is stored in a replicated log", true),
    (
        "message_containers",
        "Messages keep their original properties",
        true,
    ),
    (
        "message_containers_deaths_v2",
        "Dead-letter cycles are detected",
        true,
    ),
    ("quorum_queue", "Queues of type quorum", true),
    (
        "rabbit_exchange_type_local_random",
        "Exchanges of type x-local-random",
        true,
    ),
    (
        "user_limits",
        "Per-user connection and channel limits",
        true,
    ),
    (
        "virtual_host_metadata",
        "Vhosts have a description, tags and a default queue type",
        true,
    ),
    // This broker does not use the following flags, but tools check that they are enabled.
    ("classic_mirrored_queue_version", COMPATIBILITY_ONLY, true),
    ("direct_exchange_routing_v2", COMPATIBILITY_ONLY, true),
    ("feature_flags_v2", COMPATIBILITY_ONLY, true),
    ("implicit_default_bindings", COMPATIBILITY_ONLY, true),
    ("listener_records_in_ets", COMPATIBILITY_ONLY, true),
    ("maintenance_mode_status", COMPATIBILITY_ONLY, true),
    ("quorum_queue_non_voters", COMPATIBILITY_ONLY, true),
    ("restart_streams", COMPATIBILITY_ONLY, true),
    ("stream_filtering", COMPATIBILITY_ONLY, true),
    ("stream_queue", COMPATIBILITY_ONLY, true),
    (
        "stream_sac_coordinator_unblock_group",
        COMPATIBILITY_ONLY,
        true,
    ),
    ("stream_single_active_consumer", COMPATIBILITY_ONLY, true),
    ("stream_update_config_command", COMPATIBILITY_ONLY, true),
    (
        "tie_binding_to_dest_with_keep_while_cond",
        COMPATIBILITY_ONLY,
        false,
    ),
    ("topic_binding_projection_v4", COMPATIBILITY_ONLY, false),
    ("topic_binding_projection_v5", COMPATIBILITY_ONLY, false),
    ("track_qq_members_uids", COMPATIBILITY_ONLY, false),
    ("tracking_records_in_ets", COMPATIBILITY_ONLY, true),
    ("rabbitmq_4.0.0", "Compatibility with RabbitMQ 4.0", true),
    ("rabbitmq_4.1.0", "Compatibility with RabbitMQ 4.1", true),
    ("rabbitmq_4.2.0", "Compatibility with RabbitMQ 4.2", true),
    ("rabbitmq_4.3.0", "Compatibility with RabbitMQ 4.3", false),
    ("rabbitmq_4.4.0", "Compatibility with RabbitMQ 4.4", false),
];

fn flag((name, desc, is_required): (&str, &str, bool)) -> FeatureFlag {
    FeatureFlag {
        name: name.into(),
        desc: desc.into(),
        doc_url: String::new(),
        state: "enabled".into(),
        stability: if is_required { "required" } else { "stable" }.into(),
        require_level: if is_required { "hard" } else { "none" }.into(),
        experiment_level: "supported".into(),
        callbacks: Vec::new(),
        provided_by: "rabbit".into(),
    }
}

async fn flags(query: ListQuery) -> Response {
    query.respond_unpaged(FLAGS.map(flag).to_vec(), render::json)
}

async fn enable(Path(name): Path<String>) -> Result<StatusCode> {
    if FLAGS.iter().any(|(known, _, _)| *known == name) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::bad_request("unsupported"))
    }
}

/// The name, deprecation phase and description of each deprecated feature.
// rabbitmq: deprecated features
const DEPRECATED: [(&str, &str, &str); 6] = [
    (
        "classic_queue_mirroring",
        "removed",
        "Classic queue mirroring; use quorum queues instead",
    ),
    (
        "global_qos",
        "denied_by_default",
        "Global (per-channel) prefetch; the limit applies per consumer instead",
    ),
    (
        "management_metrics_collection",
        "permitted_by_default",
        "Metrics over the HTTP API",
    ),
    (
        "queue_master_locator",
        "denied_by_default",
        "Use queue-leader-locator",
    ),
    (
        "ram_node_type",
        "removed",
        "Nodes that keep their metadata in memory only",
    ),
    (
        "transient_nonexcl_queues",
        "permitted_by_default",
        "Transient queues that are not exclusive",
    ),
];

fn deprecated_feature((name, phase, desc): (&str, &str, &str)) -> DeprecatedFeature {
    DeprecatedFeature {
        name: name.into(),
        state: if phase == "permitted_by_default" {
            "permitted"
        } else {
            "denied"
        }
        .into(),
        desc: desc.into(),
        deprecation_phase: phase.into(),
        doc_url: String::new(),
        provided_by: "rabbit".into(),
    }
}

async fn deprecated(query: ListQuery) -> Response {
    query.respond_unpaged(DEPRECATED.map(deprecated_feature).to_vec(), render::json)
}

async fn deprecated_in_use(
    query: ListQuery,
    axum::extract::State(api): axum::extract::State<Api>,
) -> Response {
    let has_transient = api
        .broker()
        .metadata()
        .queues()
        .any(|record| !record.durable && record.exclusive_owner.is_none());
    let used = DEPRECATED
        .into_iter()
        .filter(|(name, _, _)| has_transient && *name == "transient_nonexcl_queues");
    query.respond_unpaged(used.map(deprecated_feature).collect(), render::json)
}
