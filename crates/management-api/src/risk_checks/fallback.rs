//! Finds problems in the lists of nodes and queues, in case the broker's own list lacks them.
//! RabbitMQ has no such list, and a node may fail to report its part.

use serde_json::Value;

use super::command_text::queue_command;
use super::number;
use super::problem_text::is_listed;
use crate::text::bytes;
use crate::{Problems, Risk};

pub(super) fn check_node(
    node: &Value,
    problems: Option<&Problems>,
    add: &mut impl FnMut(&str, String, &str),
) {
    let name = node["name"].as_str().unwrap_or_default();
    let is_missing = |kind: &str| !is_listed(problems, kind, name);
    if node["running"] == false && is_missing("node-unreachable") {
        let what = format!("node {name} is down");
        add(Risk::NOW, what, "check the node's log, then start it");
    }
    if node["being_drained"] == true && is_missing("node-drained") {
        let next = "when the maintenance is done, run `sluicectl revive` on that node";
        add(Risk::SOON, format!("node {name} is drained"), next);
    }
    let size = |key: &str| bytes(node[key].as_u64().unwrap_or_default());
    if node["mem_alarm"] == true && is_missing("memory-alarm") {
        let used = size("mem_used");
        let what = format!("node {name} is blocking publishers: memory alarm ({used} used)");
        add(Risk::NOW, what, "sluicectl top --once --by bytes");
    }
    if node["running"] != false
        && node["disk_free_alarm"] != true
        && number(node, "disk_free") < number(node, "disk_free_limit") * 2.0
        && is_missing("disk-filling")
    {
        let free = size("disk_free");
        let what = format!("node {name} is close to its free disk space limit: {free} free");
        add(Risk::SOON, what, "sluicectl top --once --by bytes");
    }
    if node["disk_free_alarm"] == true && is_missing("disk-alarm") {
        let free = size("disk_free");
        let what = format!("node {name} is blocking publishers: disk alarm ({free} free)");
        let next = "sluicectl top --once --by bytes";
        add(Risk::NOW, what, next);
    }
}

pub(super) fn check_queue(queue: &Value, add: &mut impl FnMut(&str, String, &str)) {
    let state = queue["state"].as_str().unwrap_or_default();
    if !matches!(state, "down" | "crashed" | "minority" | "stopped" | "flow") {
        return;
    }
    let name = queue["name"].as_str().unwrap_or_default();
    let vhost = queue["vhost"].as_str().unwrap_or_default();
    let what = format!("queue '{name}' in vhost '{vhost}' is in state \"{state}\"");
    let next = queue_command("sluicectl queue why", name, vhost);
    add(Risk::NOW, what, &next);
}
