//! The build and identity metrics of the node. Dashboards join every other metric with these two.

use super::exposition::{Exposition, MetricType};
use crate::render::runtime_version::RUNTIME_VERSION;
use crate::state::Api;

pub(super) fn write(api: &Api, endpoint: &str, out: &mut Exposition) {
    let options = api.options();
    let version = options.rabbitmq_version.as_str();
    out.add(
        MetricType::Untyped,
        "rabbitmq_build_info",
        "Versions.",
        &[
            ("rabbitmq_version", version),
            ("prometheus_plugin_version", version),
            ("prometheus_client_version", version),
            ("erlang_version", RUNTIME_VERSION),
            ("product_name", &options.product_name),
            ("product_version", &options.product_version),
        ],
        1_u64,
    );
    let cluster = api.cluster_name();
    let id = api.broker().cluster_id().unwrap_or_else(|| cluster.clone());
    out.add(
        MetricType::Untyped,
        "rabbitmq_identity_info",
        "Node and cluster identity.",
        &[
            ("rabbitmq_node", api.node()),
            ("rabbitmq_cluster", &cluster),
            ("rabbitmq_cluster_permanent_id", &id),
            ("rabbitmq_endpoint", endpoint),
        ],
        1_u64,
    );
}
