//! Commands that show and change the members and leaders of quorum queues.

use management_api::api_path;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::commands::list;
use crate::failure::{EX_DATAERR, EX_USAGE, Failure, Result, optional};
use crate::untyped::elements;

use super::command_line::CommandLine;
use super::rows;

pub(super) fn quorum_status(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [queue] = command_line.exact_arguments(["queue"])?;
    let vhost = command_line.vhost();
    let node = list::node_name(context)?;
    command_line.banner(&format!(
        "Status of quorum queue {queue} on node {node} ..."
    ));
    let path = group_path(command_line, queue, &["status"]);
    let Some(status) = optional(context.client()?.get(&path))? else {
        let what = format!("queue '{queue}' was not found in virtual host '{vhost}'");
        return Err(Failure::new(EX_DATAERR, what).next_step("list_queues name type"));
    };
    let Value::Array(members) = status else {
        return Ok(());
    };
    let names = [
        "Node Name",
        "Raft State",
        "Membership",
        "Last Log Index",
        "Last Written",
        "Last Applied",
        "Commit Index",
        "Snapshot Index",
        "Term",
        "Messages",
    ];
    rows::show(command_line, &members, &names.map(|name| (name, name)))
}

/// Returns the API path of an operation on a queue's replica group.
fn group_path(command_line: &CommandLine, queue: &str, action: &[&str]) -> String {
    let path = ["queues", "quorum", command_line.vhost(), queue];
    api_path(path.into_iter().chain(action.iter().copied()))
}

pub(super) fn add_member(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [queue, node] = command_line.exact_arguments(["queue", "node"])?;
    command_line.banner(&format!(
        "Adding a replica for queue {queue} on node {node}..."
    ));
    let path = group_path(command_line, queue, &["replicas", "add"]);
    context.client()?.post(&path, &json!({"node": node}))?;
    Ok(())
}

pub(super) fn delete_member(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [queue, node] = command_line.exact_arguments(["queue", "node"])?;
    command_line.banner(&format!(
        "Removing a replica of queue {queue} on node {node}..."
    ));
    let path = group_path(command_line, queue, &["replicas", "delete"]);
    context
        .client()?
        .delete_with(&path, &json!({"node": node}))?;
    Ok(())
}

pub(super) fn transfer_leadership(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [queue, node] = command_line.exact_arguments(["queue", "node"])?;
    command_line.banner(&format!(
        "Transferring leadership of queue {queue} to node {node}..."
    ));
    let path = group_path(command_line, queue, &["leader"]);
    context.client()?.post(&path, &json!({"node": node}))?;
    Ok(())
}

pub(super) fn grow(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [node, strategy] = command_line.exact_arguments(["node", "strategy"])?;
    if !matches!(strategy, "all" | "even") {
        let what = format!("unknown strategy '{strategy}'");
        return Err(Failure::new(EX_USAGE, what).next_step("grow NODE all|even"));
    }
    command_line.banner(&format!("Growing {strategy} quorum queues on {node}..."));
    let path = api_path(["queues", "quorum", "replicas", "on", node, "grow"]);
    let results = context
        .client()?
        .post(&path, &json!({"strategy": strategy}))?;
    show_results(command_line, &results)
}

pub(super) fn shrink(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [node] = command_line.exact_arguments(["node"])?;
    command_line.banner(&format!("Shrinking quorum queues on {node}..."));
    let path = api_path(["queues", "quorum", "replicas", "on", node, "shrink"]);
    let results = context.client()?.delete_with(&path, &json!({}))?;
    show_results(command_line, &results)
}

fn show_results(command_line: &CommandLine, results: &Value) -> Result<()> {
    let fields = ["vhost", "name", "size", "result"].map(|name| (name, name));
    let mut rows = elements(results).to_vec();
    if command_line.has("errors-only") {
        rows.retain(|row| row["result"] != "ok");
    }
    rows::show(command_line, &rows, &fields)
}

pub(super) fn rebalance(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    if !matches!(
        command_line.argument_strs().as_slice(),
        [] | ["all" | "quorum" | "stream"]
    ) {
        let what = "only the leaders of quorum queues and streams can be rebalanced";
        return Err(Failure::new(EX_USAGE, what).next_step("rebalance quorum"));
    }
    command_line.banner("Rebalancing queues ...");
    context
        .client()?
        .post("/api/rebalance/queues", &json!({}))?;
    Ok(())
}
