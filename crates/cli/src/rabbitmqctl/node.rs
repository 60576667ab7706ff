//! The table of commands about nodes and the cluster, and the commands that need no module of
//! their own.

use management_api::api_path;
use serde_json::json;

use crate::command_context::CommandContext;
use crate::commands::cluster;
use crate::commands::list::node_name;
use crate::failure::{EX_SOFTWARE, EX_USAGE, Failure, Result};
use crate::output::cell;
use crate::terminal::print;

use super::alarm_limits::{set_disk_free_limit, set_vm_memory_high_watermark};
use super::cluster_status::cluster_status;
use super::command_line::CommandLine;
use super::eval::eval;
use super::status::{memory_breakdown, status};
use super::wait::{await_online_nodes, await_startup, wait};
use super::{Handler, HandlerTable};

pub(super) const VERBS: HandlerTable = &[
    ("status", status as Handler),
    ("cluster_status", cluster_status),
    ("forget_cluster_node", forget_cluster_node),
    ("join_cluster", join_cluster),
    ("server_version", server_version),
    ("memory_breakdown", memory_breakdown),
    ("await_startup", await_startup),
    ("await_online_nodes", await_online_nodes),
    ("wait", wait),
    ("set_cluster_name", set_cluster_name),
    ("enable_feature_flag", enable_feature_flag),
    ("environment", environment),
    ("report", report),
    ("shutdown", refuse_lifecycle_command),
    ("stop", refuse_lifecycle_command),
    ("start_app", refuse_lifecycle_command),
    ("stop_app", refuse_lifecycle_command),
    ("reset", refuse_lifecycle_command),
    ("force_reset", refuse_lifecycle_command),
    ("eval", eval),
    ("drain", run_node_action),
    ("revive", run_node_action),
    ("suspend_listeners", run_node_action),
    ("resume_listeners", run_node_action),
    ("post_upgrade", nothing_to_do),
    ("await_online_synchronized_mirror", nothing_to_do),
    ("check_if_node_is_mirror_sync_critical", nothing_to_do),
    ("set_vm_memory_high_watermark", set_vm_memory_high_watermark),
    ("set_disk_free_limit", set_disk_free_limit),
    ("set_log_level", refuse_set_log_level),
];

fn forget_cluster_node(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [node] = command_line.exact_arguments(["node"])?;
    command_line.banner(&format!("Removing node {node} from the cluster"));
    let accept_loss = command_line.option("accept-loss") == Some("true");
    cluster::forget(context, node, accept_loss)
}

/// Always fails: a node joins through its configuration, not while it is running.
fn join_cluster(_: &CommandContext, _: &CommandLine) -> Result<()> {
    let what = "join_cluster is not supported; nodes join through their configuration: set \
                cluster.node, cluster.nodes (this node and an existing member) and cluster.secret, \
                then start the node with an empty data directory";
    Err(Failure::new(EX_USAGE, what).next_step("sluicectl cluster nodes"))
}

fn server_version(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let overview = context.client()?.get("/api/overview")?;
    let node = cell(overview.get("node"));
    command_line.banner(&format!("Asking node {node} for its RabbitMQ version..."));
    print(&format!("{}\n", cell(overview.get("rabbitmq_version"))));
    Ok(())
}

fn set_cluster_name(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    command_line.banner(&format!("Setting cluster name to {name} ..."));
    context
        .client()?
        .put("/api/cluster-name", &json!({"name": name}))?;
    Ok(())
}

fn enable_feature_flag(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [flag] = command_line.exact_arguments(["feature_flag"])?;
    if flag == "all" {
        // All feature flags are enabled from the start.
        command_line.banner("Enabling all feature flags ...");
        return Ok(());
    }
    command_line.banner(&format!("Enabling feature flag {flag} ..."));
    let path = management_api::api_path(["feature-flags", flag, "enable"]);
    context.client()?.put(&path, &json!({}))?;
    Ok(())
}

fn environment(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.banner(&format!(
        "Application environment of node {} ...",
        node_name(context)?
    ));
    let settings = context.client()?.get("/api/config/effective")?;
    let text = serde_json::to_string_pretty(&settings)?;
    print(&format!("{text}\n"));
    Ok(())
}

fn report(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.banner("Reporting server status ...");
    cluster_status(context, command_line)?;
    status(context, command_line)?;
    let client = context.client()?;
    for path in [
        "/api/vhosts",
        "/api/connections",
        "/api/queues",
        "/api/policies",
    ] {
        let list = client.get(path)?;
        let rows = list.as_array().into_iter().flatten();
        print(&format!(
            "\n{path}\n{}",
            rows.map(|row| format!("{row}\n")).collect::<String>()
        ));
    }
    Ok(())
}

/// Refuses the start, stop and reset commands. The process supervisor starts, stops and monitors
/// the broker.
fn refuse_lifecycle_command(_: &CommandContext, command_line: &CommandLine) -> Result<()> {
    Err(
        unsupported(command_line, "the broker starts and stops with its process").next_step(
            "stop it with SIGTERM (systemctl stop, docker stop) and start it with sluicemq",
        ),
    )
}

/// Runs `drain`, `revive`, `suspend_listeners` or `resume_listeners`.
fn run_node_action(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let node = node_name(context)?;
    let verb = command_line.verb().replace('-', "_");
    command_line.banner(&match verb.as_str() {
        "drain" => format!("Will put node {node} into maintenance mode. The node will no longer serve any client traffic!"),
        "revive" => format!("Will bring node {node} back from maintenance mode"),
        "suspend_listeners" => format!("Will suspend client connection listeners on node {node} ..."),
        _ => format!("Will resume client connection listeners on node {node} ..."),
    });
    let path = api_path(["nodes", &node, "actions"]);
    context.client()?.post(&path, &json!({"action": verb}))?;
    Ok(())
}

// rabbitmq: mirrored classic queues were removed in 4.0, but scripts still run these commands
fn nothing_to_do(_: &CommandContext, _: &CommandLine) -> Result<()> {
    Ok(())
}

fn refuse_set_log_level(_: &CommandContext, command_line: &CommandLine) -> Result<()> {
    Err(unsupported(
        command_line,
        "the log level is set by log.level in the broker's configuration",
    )
    .next_step(
        "edit the configuration file and send SIGHUP, or start the broker with --set \
         log.level=LEVEL",
    ))
}

pub(super) fn unsupported(command_line: &CommandLine, why: &str) -> Failure {
    Failure::new(
        EX_SOFTWARE,
        format!("{} is not supported by SluiceMQ", command_line.verb()),
    )
    .why(why)
}
