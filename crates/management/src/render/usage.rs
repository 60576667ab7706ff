//! Renders the usage of the limits on memory and disk space.

use broker::admin::{self, UsageView};
use management_api::{NodeUsage, Usage, VhostUsage};

fn usage(usage: &admin::Usage) -> Usage {
    Usage {
        used_bytes: usage.used_bytes,
        limit_bytes: usage.limit_bytes,
        percent: usage.percent(),
        reached: usage.is_reached,
    }
}

pub(super) fn vhost_usage(vhost: &admin::VhostUsage) -> VhostUsage {
    VhostUsage {
        memory: usage(&vhost.memory),
        disk: usage(&vhost.disk),
    }
}

pub(crate) fn node_usage(view: &UsageView) -> NodeUsage {
    let limited = view.vhosts.iter().filter(|(_, vhost)| {
        vhost
            .memory
            .limit_bytes
            .or(vhost.disk.limit_bytes)
            .is_some()
    });
    NodeUsage {
        memory: usage(&view.memory),
        store: usage(&view.store),
        temp: usage(&view.temp),
        vhosts: limited
            .map(|(name, vhost)| (name.to_string(), vhost_usage(vhost)))
            .collect(),
    }
}
