//! Commands about nodes and the cluster that need no module of their own.

use management_api::api_path;
use serde_json::json;

use crate::command_context::CommandContext;
use crate::commands::cluster;
use crate::commands::list::node_name;
use crate::failure::{EX_SOFTWARE, EX_USAGE, Failure, Result};
use crate::output::cell;
use crate::terminal::print;
use crate::untyped::elements;

use super::cluster_status::cluster_status;
use super::command_line::CommandLine;
use super::status::status;

pub(super) fn forget_cluster_node(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [node] = command_line.exact_arguments(["node"])?;
    command_line.banner(&format!("Removing node {node} from the cluster"));
    let accept_loss = command_line.option("accept-loss") == Some("true");
    cluster::forget(context, node, accept_loss)
}

/// Always fails: a node joins through its configuration, not while it is running.
pub(super) fn join_cluster(_: &CommandContext, _: &CommandLine) -> Result<()> {
    let what = "join_cluster is not supported; nodes join through their configuration: set \
                cluster.node, cluster.nodes (this node and an existing member) and cluster.secret, \
                then start the node with an empty data directory";
    Err(Failure::new(EX_USAGE, what).next_step("sluicectl cluster nodes"))
}

pub(super) fn server_version(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let overview = context.client()?.get("/api/overview")?;
    let node = cell(overview.get("node"));
    command_line.banner(&format!("Asking node {node} for its RabbitMQ version..."));
    print(&format!("{}\n", cell(overview.get("rabbitmq_version"))));
    Ok(())
}

pub(super) fn set_cluster_name(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    command_line.banner(&format!("Setting cluster name to {name} ..."));
    context
        .client()?
        .put("/api/cluster-name", &json!({"name": name}))?;
    Ok(())
}

pub(super) fn enable_feature_flag(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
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

pub(super) fn environment(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.banner(&format!(
        "Application environment of node {} ...",
        node_name(context)?
    ));
    let settings = context.client()?.get("/api/config/effective")?;
    let text = serde_json::to_string_pretty(&settings)?;
    print(&format!("{text}\n"));
    Ok(())
}

pub(super) fn report(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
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
        let rows = elements(&list).iter();
        print(&format!(
            "\n{path}\n{}",
            rows.map(|row| format!("{row}\n")).collect::<String>()
        ));
    }
    Ok(())
}

/// Refuses the commands that stop, reset and start the broker inside a running process.
pub(super) fn refuse_lifecycle_command(
    _: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    Err(
        unsupported(command_line, "the broker starts and stops with its process")
            .next_step("stop it with rabbitmqctl stop or SIGTERM, and start it with sluicemq"),
    )
}

/// Runs `drain`, `revive`, `suspend_listeners` or `resume_listeners`.
pub(super) fn run_node_action(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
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
pub(super) fn nothing_to_do(_: &CommandContext, _: &CommandLine) -> Result<()> {
    Ok(())
}

pub(super) fn refuse_set_log_level(_: &CommandContext, command_line: &CommandLine) -> Result<()> {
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
