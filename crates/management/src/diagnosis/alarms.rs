//! The alarms of this node and of the cluster.

use broker::admin::AlarmView;
use broker_core::flow::DiskLimit;
use management_api::Alarm;

use crate::state::Api;

/// Returns the alarms and the reached usage limits of all nodes.
pub(crate) fn cluster_alarms(api: &Api) -> Vec<Alarm> {
    let remote = api.broker().remote_alarms().into_iter();
    let remote = remote.flat_map(|(node, short)| active_alarms(&api.node_name(node), short));
    let limits = api.broker().remote_disk_limit_alarms().into_iter();
    let limits = limits.map(|(node, limit)| limit_alarm(&api.node_name(node), limit));
    let alarms = node_alarms(api).into_iter().chain(remote);
    alarms.chain(limits).collect()
}

/// Describes each alarm that blocks all publishers, as `low on memory`. In a cluster it names the
/// node.
pub(super) fn blocking_alarms(api: &Api) -> Vec<String> {
    let broker = api.broker();
    let own = broker.alarms();
    let Some(here) = broker.cluster_node() else {
        return own
            .alarmed_resources()
            .map(|what| format!("low on {what}"))
            .collect();
    };
    let mut nodes = broker.remote_alarms();
    nodes.push((here, (own.memory, own.disk)));
    nodes.sort_unstable();
    let mut texts = Vec::new();
    for (node, (memory, disk)) in nodes {
        let alarms = AlarmView {
            memory,
            disk,
            ..own
        };
        for what in alarms.alarmed_resources() {
            texts.push(format!("low on {what} on node {}", api.node_name(node)));
        }
    }
    texts
}

/// Returns the alarms and the reached usage limits of this node.
pub(crate) fn node_alarms(api: &Api) -> Vec<Alarm> {
    let found = api.broker().alarms();
    let mut alarms = active_alarms(api.node(), (found.memory, found.disk));
    let limits = api.broker().disk_limit_alarms().into_iter();
    alarms.extend(limits.map(|limit| limit_alarm(api.node(), limit)));
    alarms
}

fn limit_alarm(node: &str, limit: DiskLimit) -> Alarm {
    let resource = match limit {
        DiskLimit::Store => "store",
        DiskLimit::Temp => "temp",
        DiskLimit::Vhost => "disk",
    };
    Alarm {
        node: node.to_owned(),
        resource: resource.to_owned(),
    }
}

fn active_alarms(node: &str, (memory, disk): (bool, bool)) -> Vec<Alarm> {
    let raised = [(memory, "memory"), (disk, "disk")];
    let raised = raised.into_iter().filter(|(is_raised, _)| *is_raised);
    raised
        .map(|(_, resource)| Alarm {
            node: node.to_owned(),
            resource: resource.to_owned(),
        })
        .collect()
}
