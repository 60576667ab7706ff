//! The checks for a broker that does not list its problems, such as release 0.1.0. They find what
//! its lists of nodes and queues show.

use management_api::text::shell_quoted;
use serde_json::Value;

use super::{Severity, items};
use crate::output::bytes;

pub(super) fn check(nodes: &Value, queues: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    for node in items(nodes) {
        check_node(node, add);
        check_partitions(node, nodes, add);
    }
    for queue in items(queues) {
        check_queue(queue, add);
    }
}

fn check_node(node: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    if node["running"] == false {
        let what = format!("node {name} is down");
        add(Severity::Now, what, "check the node's log, then start it");
    }
    let size = |key: &str| bytes(node[key].as_u64().unwrap_or_default());
    if node["mem_alarm"] == true {
        let used = size("mem_used");
        let what = format!("node {name} is blocking publishers: memory alarm ({used} used)");
        add(Severity::Now, what, "sluicectl top --by bytes");
    }
    if node["disk_free_alarm"] == true {
        let free = size("disk_free");
        let what = format!("node {name} is blocking publishers: disk alarm ({free} free)");
        let next = "sluicectl top --by bytes; sluicectl queue disk NAME";
        add(Severity::Now, what, next);
    }
}

/// Reports the running nodes that a node cannot reach. Nodes that are down have their own finding.
fn check_partitions(node: &Value, nodes: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let name = node["name"].as_str().unwrap_or_default();
    for other in items(&node["partitions"]).filter_map(Value::as_str) {
        if items(nodes).any(|listed| listed["name"] == other && listed["running"] == true) {
            add(
                Severity::Now,
                format!("node {name} cannot reach node {other}"),
                "check the network between the two nodes",
            );
        }
    }
}

fn check_queue(queue: &Value, add: &mut impl FnMut(Severity, String, &str)) {
    let state = queue["state"].as_str().unwrap_or_default();
    if !matches!(state, "down" | "crashed" | "minority" | "stopped" | "flow") {
        return;
    }
    let name = queue["name"].as_str().unwrap_or_default();
    let vhost = queue["vhost"].as_str().unwrap_or_default();
    let what = format!("queue '{name}' in vhost '{vhost}' is in state \"{state}\"");
    let (name, vhost) = (shell_quoted(name), shell_quoted(vhost));
    let next = format!("sluicectl queue why {name} --vhost {vhost}");
    add(Severity::Now, what, &next);
}
