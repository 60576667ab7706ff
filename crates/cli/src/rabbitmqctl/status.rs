//! `status` and `memory_breakdown`: the state of one node.

use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::{EX_USAGE, Failure, Result};
use crate::output::cell;
use crate::terminal::print;
use crate::untyped::{elements, own_listeners, string};

use super::command_line::CommandLine;
use super::listeners::{listener_line, listeners_json};

/// The unit in which sizes are shown.
#[derive(Clone, Copy, Debug)]
struct Unit {
    name: &'static str,
    bytes: f64,
}

impl Unit {
    fn of(command_line: &CommandLine) -> Result<Self> {
        let unit = command_line
            .option("unit")
            .unwrap_or("gb")
            .to_ascii_lowercase();
        let (name, bytes) = match unit.as_str() {
            "bytes" => ("bytes", 1.0),
            "kb" | "kilobytes" => ("kb", 1e3),
            "mb" | "megabytes" => ("mb", 1e6),
            "gb" | "gigabytes" => ("gb", 1e9),
            "tb" | "terabytes" => ("tb", 1e12),
            _ => {
                let failure = Failure::new(EX_USAGE, format!("unknown unit '{unit}'"));
                return Err(failure.next_step("use --unit bytes, kb, mb, gb or tb"));
            }
        };
        Ok(Self { name, bytes })
    }

    fn show(self, bytes: &Value) -> String {
        let size = bytes.as_f64().unwrap_or_default() / self.bytes;
        let decimals: usize = if self.name == "bytes" { 0 } else { 4 };
        format!("{size:.decimals$} {}", self.name)
    }
}

pub(super) fn bullet_list(list: &Value) -> String {
    let line = |item| format!(" * {}\n", cell(Some(item)));
    match elements(list) {
        [] => "(none)\n".into(),
        list => list.iter().map(line).collect(),
    }
}

pub(super) fn status(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let client = context.client()?;
    let overview = client.get("/api/overview")?;
    let name = string(&overview, "node");
    let found = client.get(&management_api::api_path(["nodes", name]))?;
    let memory = client.get(&management_api::api_path(["nodes", name, "memory"]))?;
    let vhosts = client.get("/api/vhosts?columns=name")?;
    let vhosts = elements(&vhosts).len();
    if command_line.option("formatter") == Some("json") {
        let whole = status_json(&overview, &found, &memory["memory"], vhosts);
        print(&format!("{whole}\n"));
        return Ok(());
    }
    command_line.banner(&format!("Status of node {name} ..."));
    print(&status_text(
        &overview,
        &found,
        &memory["memory"],
        vhosts,
        Unit::of(command_line)?,
    ));
    Ok(())
}

fn status_json(overview: &Value, node: &Value, memory: &Value, vhosts: usize) -> Value {
    let alarms = [("mem_alarm", "memory"), ("disk_free_alarm", "disk")];
    let alarms = alarms.iter().filter(|(alarm, _)| node[*alarm] == true);
    let totals = &overview["object_totals"];
    json!({
        "pid": cell(node.get("os_pid")).parse::<u64>().ok(),
        "os": "Linux",
        "uptime": node["uptime"].as_u64().unwrap_or_default() / 1000,
        "is_under_maintenance": node["being_drained"],
        "rabbitmq_version": overview["rabbitmq_version"],
        "product_name": overview["product_name"],
        "product_version": overview["product_version"],
        "erlang_version": overview["erlang_full_version"],
        "crypto_lib_version": node["crypto_lib_version"],
        "processes": {"used": node["proc_used"], "limit": node["proc_total"]},
        "run_queue": node["run_queue"],
        "net_ticktime": node["net_ticktime"],
        "active_plugins": node["enabled_plugins"],
        "data_directory": node["db_dir"],
        "config_files": node["config_files"],
        "log_files": node["log_files"],
        "alarms": alarms.map(|(_, resource)| json!({"node": node["name"], "resource": resource})).collect::<Vec<_>>(),
        "tags": [],
        "memory": memory,
        "vm_memory_calculation_strategy": node["mem_calculation_strategy"],
        "vm_memory_high_watermark_limit": node["mem_limit"],
        "disk_free_limit": node["disk_free_limit"],
        "disk_free": node["disk_free"],
        "totals": {
            "connection_count": totals["connections"],
            "queue_count": totals["queues"],
            "virtual_host_count": vhosts,
        },
        "listeners": listeners_json(overview, &node["name"]),
    })
}

fn status_text(
    overview: &Value,
    node: &Value,
    memory: &Value,
    vhosts: usize,
    unit: Unit,
) -> String {
    let uptime_s = node["uptime"].as_u64().unwrap_or_default() / 1000;
    let field = |key: &str| cell(node.get(key));
    let alarms: Vec<Value> = [
        ("mem_alarm", "Memory"),
        ("disk_free_alarm", "Free disk space"),
    ]
    .iter()
    .filter(|(alarm, _)| node[*alarm] == true)
    .map(|(_, resource)| json!(format!("{resource} alarm on node {}", field("name"))))
    .collect();
    let mut text = format!(
        "Runtime\n\n\
         OS PID: {}\nUptime (seconds): {uptime_s}\nIs under maintenance?: {}\n\
         RabbitMQ version: {}\nProduct: {} {}\nNode name: {}\nCrypto library: {}\n\n",
        field("os_pid"),
        node["being_drained"],
        cell(overview.get("rabbitmq_version")),
        cell(overview.get("product_name")),
        cell(overview.get("product_version")),
        field("name"),
        field("crypto_lib_version"),
    );
    text.push_str(&format!(
        "Data directory\n\nNode data directory: {}\n\n",
        field("db_dir")
    ));
    text.push_str(&format!(
        "Config files\n\n{}\n",
        bullet_list(&node["config_files"])
    ));
    text.push_str(&format!("Alarms\n\n{}\n", bullet_list(&json!(alarms))));
    text.push_str(&format!(
        "Memory\n\nTotal memory used: {}\nCalculation strategy: {}\nMemory high watermark: {}\n\n{}\n",
        unit.show(&node["mem_used"]),
        field("mem_calculation_strategy"),
        unit.show(&node["mem_limit"]),
        breakdown(memory, unit),
    ));
    text.push_str(&format!(
        "Free Disk Space\n\nLow free disk space watermark: {}\nFree disk space: {}\n\n",
        unit.show(&node["disk_free_limit"]),
        unit.show(&node["disk_free"]),
    ));
    let totals = &overview["object_totals"];
    text.push_str(&format!(
        "Totals\n\nConnection count: {}\nQueue count: {}\nVirtual host count: {vhosts}\n\n",
        totals["connections"], totals["queues"],
    ));
    text.push_str("Listeners\n\n");
    for listener in own_listeners(overview) {
        text.push_str(&listener_line(listener));
    }
    text
}

/// Formats the memory categories, largest first.
fn breakdown(memory: &Value, unit: Unit) -> String {
    let mut parts: Vec<(&String, u64)> = memory
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(part, bytes)| Some((part, bytes.as_u64()?)))
        .collect();
    parts.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let total = parts.iter().map(|(_, bytes)| bytes).sum::<u64>().max(1) as f64;
    let line = |(part, bytes): &(&String, u64)| {
        let share = *bytes as f64 * 100.0 / total;
        format!("{part}: {} ({share:.2} %)\n", unit.show(&json!(bytes)))
    };
    parts.iter().map(line).collect()
}

pub(super) fn memory_breakdown(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let node = node_name(context)?;
    let memory = context
        .client()?
        .get(&management_api::api_path(["nodes", &node, "memory"]))?;
    if command_line.option("formatter") == Some("json") {
        print(&format!("{}\n", memory["memory"]));
        return Ok(());
    }
    command_line.banner(&format!("Reporting memory breakdown on node {node}..."));
    print(&breakdown(&memory["memory"], Unit::of(command_line)?));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_part_of_memory_comes_first() {
        let memory = json!({"binary": 25, "code": 75, "strategy": "rss", "total": {"rss": 100}});
        let unit = Unit::of(&CommandLine::default()).expect("the default unit");
        insta::assert_snapshot!(breakdown(&memory, unit), @r"
        code: 0.0000 gb (75.00 %)
        binary: 0.0000 gb (25.00 %)
        ");
    }
}
