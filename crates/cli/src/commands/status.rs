//! `sluicectl status` and `whoami`: an overview of the broker, and the current user.

use clap::Args;
use management_api::text::version;
use management_api::{NodeUsage, Problems, Usage};
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::output::{Table, bytes, cell, count_of, duration_ms};
use crate::problems;
use crate::queue_counts;
use crate::untyped::{elements, own_listeners};
use crate::usage;

use super::watch::WatchOption;

/// The number of problems that are shown. `doctor` shows more.
const PROBLEMS_MAX: usize = 10;

/// Show an overview of the broker and its current problems.
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    watch: WatchOption,
}

impl Status {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        self.watch.run(|| {
            let client = context.client()?;
            let overview = client.get("/api/overview")?;
            // Listing nodes needs the monitoring tag. Without it, show the rest.
            let nodes = client.get("/api/nodes").unwrap_or_else(|_| json!([]));
            let problems = problems::fetch(client, PROBLEMS_MAX);
            let unknown = queue_counts::unknown_queues(client, "/api/queues");
            let mut whole = json!({"overview": overview, "nodes": nodes, "problems": problems});
            whole["queues_unknown"] = json!(unknown);
            context.print_result(&whole, || {
                let problems = problems.as_ref().map(problems_text).unwrap_or_default();
                format!("{}{problems}", text(&overview, &nodes, unknown))
            })
        })
    }
}

fn problems_text(list: &Problems) -> String {
    let mut table = Table::without_header(2);
    for problem in &list.items {
        table.push([problem.severity.clone(), problems::description(problem)]);
        table.push([String::new(), problems::next_step(problem)]);
    }
    for (what, next) in problems::omissions(list) {
        table.push(["note".to_owned(), format!("{what}; {next}")]);
    }
    match list.total {
        0 => format!("\nno problems\n{table}"),
        total => format!("\n{}\n{table}", count_of(total, "problems")),
    }
}

fn text(overview: &Value, nodes: &Value, unknown_queues: Option<u64>) -> String {
    let mut table = Table::without_header(2);
    let mut line = |label: &str, value: String| table.push([label.to_owned(), value]);
    let field = |key: &str| cell(overview.get(key));
    line(
        "broker",
        format!("{} {}", field("product_name"), field("product_version")),
    );
    line(
        "compatible with",
        format!("RabbitMQ {}", field("rabbitmq_version")),
    );
    line("cluster", field("cluster_name"));
    let totals = &overview["object_totals"];
    let counts = [
        "queues",
        "exchanges",
        "connections",
        "channels",
        "consumers",
    ];
    let counts = counts.map(|key| count_of(cell(totals.get(key)), key));
    line("objects", counts.join(", "));
    let messages = &overview["queue_totals"];
    let count = |key: &str| messages[key].as_u64().unwrap_or_default();
    line(
        "messages",
        format!(
            "{} ready, {} unacked",
            count("messages_ready"),
            count("messages_unacknowledged")
        ),
    );
    if let Some(note) = unknown_queues.and_then(queue_counts::unknown_text) {
        line("", note);
    }
    let rate = |key: &str| {
        overview["message_stats"][key]["rate"]
            .as_f64()
            .unwrap_or_default()
    };
    line(
        "rates",
        format!(
            "{:.1}/s published, {:.1}/s delivered, {:.1}/s acked",
            rate("publish_details"),
            rate("deliver_get_details"),
            rate("ack_details")
        ),
    );
    for node in elements(nodes) {
        let name = cell(node.get("name"));
        line(&format!("node {name}"), node_summary(node));
        let shown = |key: &str| node.get(key).map(|value| cell(Some(value)));
        if let Some(number) = shown("sluicemq_version") {
            let commit = shown("sluicemq_commit");
            line("  version", version(&number, commit.as_deref()));
        }
        for (resource, used) in usage::of_node(node).iter().flat_map(usage_rows) {
            let mark = if used.reached { ", LIMIT REACHED" } else { "" };
            line(&format!("  {resource}"), usage::text(&used) + mark);
        }
    }
    for listener in own_listeners(overview) {
        let part = |key: &str| cell(listener.get(key));
        let (protocol, address, port) = (part("protocol"), part("ip_address"), part("port"));
        line("listener", format!("{protocol} on {address}:{port}"));
    }
    table.to_string()
}

/// Returns the node's three resources, and each limit of a virtual host, with their usage.
fn usage_rows(node: &NodeUsage) -> Vec<(String, Usage)> {
    let mut rows = vec![
        ("memory".to_owned(), node.memory),
        ("store".to_owned(), node.store),
        ("temp".to_owned(), node.temp),
    ];
    for (name, vhost) in &node.vhosts {
        for (resource, used) in [("memory", vhost.memory), ("disk", vhost.disk)] {
            if used.limit_bytes.is_some() {
                rows.push((format!("vhost {name} {resource}"), used));
            }
        }
    }
    rows
}

fn node_summary(node: &Value) -> String {
    if node["running"] == false {
        return "down".into();
    }
    let number = |key: &str| node[key].as_u64().unwrap_or_default();
    let mut text = format!(
        "up {}, memory {} of {}, disk free {}",
        duration_ms(number("uptime")),
        bytes(number("mem_used")),
        bytes(number("mem_limit")),
        bytes(number("disk_free")),
    );
    if node["being_drained"] == true {
        text.push_str(", DRAINED");
    }
    for (alarm, word) in [("mem_alarm", "memory"), ("disk_free_alarm", "disk")] {
        if node[alarm] == true {
            text.push_str(&format!(", {} ALARM", word.to_uppercase()));
        }
    }
    text
}

/// Prints the current user's name and tags.
pub(crate) fn whoami(context: &CommandContext) -> Result<()> {
    let me = context.client()?.get("/api/whoami")?;
    context.print_result(&me, || {
        let tags = cell(me.get("tags"));
        format!("{} ({tags})\n", cell(me.get("name")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_totals_nodes_and_listeners() {
        let overview = json!({
            "product_name": "SluiceMQ", "product_version": "0.3.0", "rabbitmq_version": "4.3.6",
            "cluster_name": "rabbit@here",
            "object_totals": {"queues": 3, "exchanges": 7, "connections": 2, "channels": 4, "consumers": 1},
            "queue_totals": {"messages_ready": 10, "messages_unacknowledged": 2},
            "message_stats": {"publish_details": {"rate": 12.25}},
            "listeners": [{"protocol": "amqp", "ip_address": "::", "port": 5672}],
        });
        let used = |limit: Option<u64>, percent: Option<f64>| {
            let reached = percent == Some(100.0);
            json!({"used_bytes": 1 << 20, "limit_bytes": limit, "percent": percent,
                   "reached": reached})
        };
        let unlimited = used(None, None);
        let usage = json!({
            "memory": used(Some(1 << 30), Some(0.1)), "store": used(Some(1 << 20), Some(100.0)),
            "temp": unlimited,
            "vhosts": {"/": {"memory": unlimited, "disk": used(Some(4 << 20), Some(25.0))}},
        });
        let nodes = json!([
            {"name": "rabbit@here", "running": true, "uptime": 61_000, "mem_used": 1 << 20,
             "mem_limit": 1 << 30, "mem_alarm": true, "disk_free": 5_u64 << 30, "usage": usage,
             "sluicemq_version": "0.3.0", "sluicemq_commit": "0123abcd"},
            {"name": "rabbit@there", "running": false},
        ]);
        insta::assert_snapshot!(text(&overview, &nodes, Some(1)), @r"
        broker             SluiceMQ 0.3.0
        compatible with    RabbitMQ 4.3.6
        cluster            rabbit@here
        objects            3 queues, 7 exchanges, 2 connections, 4 channels, 1 consumer
        messages           10 ready, 2 unacked
                           the counts of 1 queue are unknown
        rates              12.2/s published, 0.0/s delivered, 0.0/s acked
        node rabbit@here   up 1 min 1 s, memory 1.0 MiB of 1.0 GiB, disk free 5.0 GiB, MEMORY ALARM
          version          0.3.0 (0123abcd)
          memory           1.0 MiB of 1.0 GiB (0.1%)
          store            1.0 MiB of 1.0 MiB (100.0%), LIMIT REACHED
          temp             1.0 MiB, no limit
          vhost / disk     1.0 MiB of 4.0 MiB (25.0%)
        node rabbit@there  down
        listener           amqp on :::5672
        ");
    }
}
