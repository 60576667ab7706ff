//! Refuses options that a command would otherwise ignore.

use serde_json::Value;

use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::{EX_USAGE, Failure, Result};
use crate::untyped::elements;

use super::command_line::CommandLine;

/// Options that every command accepts. The last two configure Erlang distribution in RabbitMQ's
/// tools and have no counterpart in HTTP.
const COMMON: [&str; 21] = [
    "context",
    "url",
    "host",
    "port",
    "user",
    "password",
    "access-token",
    "ca",
    "insecure",
    "tls-cert-file",
    "tls-key-file",
    "vhost",
    "node",
    "timeout",
    "formatter",
    "quiet",
    "silent",
    "table-headers",
    "no-table-headers",
    "longnames",
    "erlang-cookie",
];

/// What a command acts on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// It does not matter which node serves the request.
    Cluster,
    /// The result depends on the node that serves the request.
    ReadsNode,
    /// The command changes only the node that serves the request.
    ChangesNode,
}

/// Fails unless each option is a common one or one of the command's `own`.
pub(super) fn check(command_line: &CommandLine, own: &[&str], usage: &str) -> Result<()> {
    let verb = command_line.verb();
    let is_known = |option: &str| COMMON.contains(&option) || own.contains(&option);
    match command_line.option_names().find(|option| !is_known(option)) {
        None => Ok(()),
        Some(option) => Err(
            Failure::new(EX_USAGE, format!("{verb} does not support --{option}"))
                .next_step(format!("{verb} {usage}").trim_end()),
        ),
    }
}

/// Fails if the command is specific to one node and `--node` names a node other than the one that
/// serves the API.
pub(super) fn check_node(
    context: &CommandContext,
    command_line: &CommandLine,
    scope: Scope,
) -> Result<()> {
    let Some(wanted) = command_line.option("node") else {
        return Ok(());
    };
    if scope == Scope::Cluster {
        return Ok(());
    }
    // Health checks also run without a login, and before the node has started.
    let Ok(nodes) = context.client()?.get("/api/nodes") else {
        return Ok(());
    };
    let members = names(&nodes);
    let serving = node_name(context)?;
    if is_acceptable(wanted, &serving, &members, scope == Scope::ChangesNode) {
        return Ok(());
    }
    let verb = command_line.verb().replace('-', "_");
    Err(
        Failure::new(EX_USAGE, format!("cannot run {verb} on node {wanted}"))
            .why(format!("the HTTP API in use belongs to node {serving}"))
            .next_step("select the node with --url http://HOST:15672"),
    )
}

/// Returns the member that `--node` names, or else the node that serves the API.
pub(super) fn named_node(context: &CommandContext, command_line: &CommandLine) -> Result<String> {
    let serving = node_name(context)?;
    let Some(wanted) = command_line.option("node") else {
        return Ok(serving);
    };
    let nodes = context.client()?.get("/api/nodes")?;
    let members = names(&nodes);
    if members.contains(&wanted) {
        return Ok(wanted.to_owned());
    }
    if is_acceptable(wanted, &serving, &members, true) {
        Ok(serving)
    } else {
        Err(Failure::new(
            EX_USAGE,
            format!("node {wanted} is not a member of the cluster"),
        )
        .next_step("cluster_status"))
    }
}

fn names(nodes: &Value) -> Vec<&str> {
    let nodes = elements(nodes).iter();
    nodes.filter_map(|node| node["name"].as_str()).collect()
}

/// Returns whether a command for node `wanted` may run on node `serving`. Scripts written for
/// RabbitMQ use names that no member has. Such a name is taken to mean `serving`, unless that
/// could change the wrong node of a cluster.
fn is_acceptable(wanted: &str, serving: &str, members: &[&str], changes: bool) -> bool {
    let local_name = wanted.trim_suffix("@localhost");
    if members.contains(&wanted) {
        return wanted == serving;
    }
    !changes || members.len() <= 1 || serving.split('@').next() == Some(local_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_never_changes_another_node_than_the_named_one() {
        let members = ["rabbit@a", "rabbit@b"];
        let accepts = |wanted, changes| is_acceptable(wanted, "rabbit@a", &members, changes);
        for wanted in ["rabbit@a", "rabbit", "rabbit@localhost"] {
            assert!(accepts(wanted, true), "{wanted}");
        }
        assert!(!accepts("rabbit@b", true) && !accepts("rabbit@b", false));
        assert!(!accepts("rabbit@c", true) && accepts("rabbit@c", false));
        assert!(is_acceptable("rabbit@c", "rabbit@a", &["rabbit@a"], true));
    }
}
