//! Finds the HTTP API of the node that `--node` names.

use crate::arguments::GlobalOptions;
use crate::command_context::CommandContext;
use crate::commands::list::node_name;
use crate::failure::Result;
use crate::local_node;
use crate::untyped::elements;

use super::command_line::CommandLine;
use super::options::Scope;

/// Returns the context of a command. With `--node NAME@HOST` and no other address, requests go to
/// `HOST`, unless that is this machine or the local node can serve them.
pub(super) fn context(command_line: &CommandLine, scope: Scope) -> Result<CommandContext> {
    let mut global = command_line.global_options()?;
    if let Some(wanted) = command_line.option("node")
        && let Some((_, host)) = wanted.split_once('@')
        && !is_this_machine(host)
    {
        // A port alone does not say which machine is meant.
        let local = CommandContext::new(GlobalOptions {
            port: None,
            ..global.clone()
        })?;
        if local.named_url().is_none() && !local_node_serves(&local, wanted, scope) {
            global.host = Some(host.to_owned());
        }
    }
    CommandContext::new(global)
}

/// Returns whether a node on this machine is the wanted one or, for a command about the whole
/// cluster, is in its cluster. That node needs no login.
fn local_node_serves(local: &CommandContext, wanted: &str, scope: Scope) -> bool {
    if local_node::api_url().is_none() {
        return false;
    }
    if scope != Scope::Cluster {
        return node_name(local).is_ok_and(|name| name == wanted);
    }
    let nodes = local.client().ok();
    let nodes = nodes.and_then(|client| client.get("/api/nodes").ok());
    nodes.is_some_and(|nodes| elements(&nodes).iter().any(|node| node["name"] == wanted))
}

/// Returns whether `wanted` is a name of the node `serving`, which runs on this machine.
pub(super) fn is_same_node(wanted: &str, serving: &str) -> bool {
    let (name, host) = wanted.split_once('@').unwrap_or((wanted, "localhost"));
    wanted == serving || (is_this_machine(host) && serving.split('@').next() == Some(name))
}

fn is_this_machine(host: &str) -> bool {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    let short_name = name.split('.').next().unwrap_or_default();
    let names = ["localhost", "127.0.0.1", &*name, short_name];
    names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_local_node_may_be_left_out() {
        for wanted in ["rabbit@mq.invalid", "rabbit", "rabbit@localhost"] {
            assert!(is_same_node(wanted, "rabbit@mq.invalid"), "{wanted}");
        }
        for wanted in ["hare", "hare@localhost", "rabbit@other.invalid", ""] {
            assert!(!is_same_node(wanted, "rabbit@mq.invalid"), "{wanted}");
        }
    }
}
