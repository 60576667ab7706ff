//! Metrics of the usage limits of the node and of each vhost.

use broker::admin::Usage;

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use crate::state::Api;

/// Writes the usage, the limit and the percentage of each resource.
pub(super) fn write(api: &Api, out: &mut Exposition) {
    let view = api.broker().usage();
    let of_node = [
        ("memory", view.memory),
        ("store", view.store),
        ("temp", view.temp),
    ];
    for (resource, usage) in of_node {
        write_one(out, "sluicemq_usage", &[("resource", resource)], usage);
    }
    for (name, vhost) in &view.vhosts {
        for (resource, usage) in [("memory", vhost.memory), ("disk", vhost.disk)] {
            let labels = [("vhost", name.as_str()), ("resource", resource)];
            write_one(out, "sluicemq_vhost_usage", &labels, usage);
        }
    }
}

fn write_one(out: &mut Exposition, prefix: &str, labels: &[(&str, &str)], usage: Usage) {
    let name = |suffix: &str| format!("{prefix}_{suffix}");
    let help = "Bytes of the resource in use on this node.";
    out.add(Gauge, &name("used_bytes"), help, labels, usage.used_bytes);
    let help = "1 while the resource's limit is reached and blocks publishers.";
    let reached = u64::from(usage.is_reached);
    out.add(Gauge, &name("limit_reached"), help, labels, reached);
    if let Some((limit, percent)) = usage.limit_bytes.zip(usage.percent()) {
        let help = "Bytes of the resource at which publishers are blocked.";
        out.add(Gauge, &name("limit_bytes"), help, labels, limit);
        let help = "Usage of the resource as a percentage of its limit.";
        out.add(Gauge, &name("percent"), help, labels, percent);
    }
}
