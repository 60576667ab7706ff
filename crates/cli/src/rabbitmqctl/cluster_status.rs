//! `cluster_status`: the state of all nodes.

use serde_json::{Map, Value, json};

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::output::cell;
use crate::terminal::print;
use crate::untyped::{elements, items, string};

use super::checks::{alarm_messages, node_alarms};
use super::command_line::CommandLine;
use super::listeners::{listener_line, listeners_json};
use super::status::bullet_list;

pub(super) fn cluster_status(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let client = context.client()?;
    let overview = client.get("/api/overview")?;
    let nodes = client.get("/api/nodes")?;
    let flags = client.get("/api/feature-flags")?;
    let alarms = node_alarms(context)?;
    if command_line.option("formatter") == Some("json") {
        let whole = cluster_json(&overview, &nodes, &flags, &alarms);
        print(&format!("{whole}\n"));
        return Ok(());
    }
    let name = string(&overview, "node");
    command_line.banner(&format!("Cluster status of node {name} ..."));
    print(&cluster_text(&overview, &nodes, &flags, &alarms));
    Ok(())
}

/// Returns the names of the nodes that a node cannot reach directly.
fn unreachable_from(node: &Value) -> Vec<String> {
    let names = items(node, "partitions").iter();
    names.map(|name| cell(Some(name))).collect()
}

fn cluster_json(
    overview: &Value,
    nodes: &Value,
    flags: &Value,
    alarms: &[(String, &'static str)],
) -> Value {
    let nodes = elements(nodes);
    let running = || nodes.iter().filter(|node| node["running"] == true);
    let by_node = |value_of: &dyn Fn(&Value) -> Value| -> Map<String, Value> {
        running()
            .map(|node| (cell(node.get("name")), value_of(node)))
            .collect()
    };
    let alarm = |(node, resource): &(String, &str)| json!({"node": node, "resource": resource});
    json!({
        "cluster_name": overview["cluster_name"],
        "cluster_tags": [],
        "disk_nodes": nodes.iter().map(|node| &node["name"]).collect::<Vec<_>>(),
        "running_nodes": running().map(|node| &node["name"]).collect::<Vec<_>>(),
        "alarms": alarms.iter().map(alarm).collect::<Vec<_>>(),
        "partitions": running()
            .filter(|node| !unreachable_from(node).is_empty())
            .map(|node| (cell(node.get("name")), node["partitions"].clone()))
            .collect::<Map<String, Value>>(),
        "listeners": by_node(&|node| json!(listeners_json(overview, &node["name"]))),
        "cpu_cores": by_node(&|node| node["processors"].clone()),
        "versions": by_node(&|node| json!({
            "rabbitmq_name": "RabbitMQ",
            "rabbitmq_version": node["rabbitmq_version"],
            "erlang_version": node["erlang_version"],
        })),
        "maintenance_status": by_node(&|node| if node["being_drained"] == true { json!("under maintenance") } else { json!("not under maintenance") }),
        "feature_flags": flags,
    })
}

fn cluster_text(
    overview: &Value,
    nodes: &Value,
    flags: &Value,
    alarms: &[(String, &'static str)],
) -> String {
    let nodes = elements(nodes);
    let lines = |line: &dyn Fn(&Value) -> Option<String>| -> String {
        let lines: Vec<_> = nodes.iter().filter_map(line).collect();
        lines.join("\n")
    };
    let name = |node: &Value| cell(node.get("name"));
    let cores: u64 = nodes
        .iter()
        .filter_map(|node| node["processors"].as_u64())
        .sum();
    let mut partitions = lines(&|node| {
        let others = unreachable_from(node).join(", ");
        (!others.is_empty())
            .then(|| format!("Node {} cannot communicate with {others}", name(node)))
    });
    if partitions.is_empty() {
        partitions.push_str("(none)");
    }
    let listeners = items(overview, "listeners").iter();
    let listeners: String = listeners
        .map(|open| {
            format!(
                "Node: {}, {}",
                cell(open.get("node")),
                listener_line(open).replacen('I', "i", 1)
            )
        })
        .collect();
    let flags: String = elements(flags)
        .iter()
        .map(|flag| {
            format!(
                "Flag: {}, state: {}\n",
                cell(flag.get("name")),
                cell(flag.get("state"))
            )
        })
        .collect();
    format!(
        "Basics\n\nCluster name: {}\nTotal CPU cores available cluster-wide: {cores}\n\n\
         Disk Nodes\n\n{}\n\nRunning Nodes\n\n{}\n\nVersions\n\n{}\n\nAlarms\n\n{}\n\
         Network Partitions\n\n{partitions}\n\nListeners\n\n{listeners}\nFeature flags\n\n{flags}",
        cell(overview.get("cluster_name")),
        lines(&|node| Some(name(node))),
        lines(&|node| (node["running"] == true).then(|| name(node))),
        lines(&|node| {
            let version = cell(node.get("rabbitmq_version"));
            (!version.is_empty()).then(|| format!("{}: RabbitMQ {version}", name(node)))
        }),
        bullet_list(&json!(alarm_messages(alarms))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_cannot_be_reached_are_listed_as_partitions() {
        let nodes = json!([
            {"name": "a", "running": true, "partitions": ["c"]},
            {"name": "b", "running": true, "partitions": []},
            {"name": "c", "running": true},
        ]);
        let none = Value::Null;
        let whole = cluster_json(&none, &nodes, &none, &[]);
        assert_eq!(whole["partitions"], json!({"a": ["c"]}));
        let text = cluster_text(&none, &nodes, &none, &[]);
        let section = "Network Partitions\n\nNode a cannot communicate with c\n\n";
        assert!(text.contains(section), "{text}");
    }
}
