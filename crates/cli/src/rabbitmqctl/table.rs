//! The table of commands. A row has a command's name, handler, help, options and scope.

use crate::command_context::CommandContext;
use crate::failure::Result;

use super::command_line::CommandLine;
use super::options::Scope::{self, ChangesNode, ReadsNode};
use super::policies::{OPERATOR, POLICY};
use super::{
    alarm_limits, checks, cluster_status, eval, links, lists, node, objects, policies, replicas,
    status, stop, users, vhosts, wait,
};

/// The function that implements a command.
type Handler = fn(&CommandContext, &CommandLine) -> Result<()>;

/// A command of RabbitMQ's tools.
pub(super) struct Command {
    pub(super) name: &'static str,
    /// `None` for `help` and `version`, which need no broker.
    pub(super) handler: Option<Handler>,
    /// The arguments and options, as the help shows them.
    pub(super) usage: &'static str,
    pub(super) about: &'static str,
    /// The options that it accepts besides the common ones.
    pub(super) options: &'static [&'static str],
    pub(super) scope: Scope,
}

const fn command(
    name: &'static str,
    handler: Handler,
    usage: &'static str,
    about: &'static str,
) -> Command {
    Command {
        handler: Some(handler),
        ..without_broker(name, usage, about)
    }
}

const fn without_broker(name: &'static str, usage: &'static str, about: &'static str) -> Command {
    Command {
        name,
        handler: None,
        usage,
        about,
        options: &[],
        scope: Scope::Cluster,
    }
}

impl Command {
    const fn options(self, options: &'static [&'static str]) -> Self {
        Self { options, ..self }
    }

    const fn scope(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }
}

fn all() -> impl Iterator<Item = &'static Command> {
    TOPICS.iter().flat_map(|(_, commands)| *commands)
}

/// Returns the command with this name, in which hyphens can stand for underscores.
pub(super) fn find(verb: &str) -> Option<&'static Command> {
    let name = verb.replace('-', "_");
    all().find(|command| command.name == name)
}

/// Every command by topic, in the order of the help.
#[rustfmt::skip]
pub(super) const TOPICS: &[(&str, &[Command])] = &[
    ("Queues and other objects", &[
        command("list_queues", lists::list_queues,
            "[-p VHOST] [--online|--offline] [--local] [COLUMN...]",
            "List queues.")
            .options(&["online", "offline", "local"]),
        command("list_unresponsive_queues", lists::list_unresponsive_queues,
            "[-p VHOST] [--local] [COLUMN...]",
            "List queues that are down or have crashed.")
            .options(&["local"]),
        command("list_exchanges", lists::list_exchanges, "[-p VHOST] [COLUMN...]",
            "List exchanges."),
        command("list_bindings", lists::list_bindings, "[-p VHOST] [COLUMN...]",
            "List bindings."),
        command("list_consumers", lists::list_consumers, "[-p VHOST] [COLUMN...]",
            "List consumers."),
        command("delete_queue", objects::delete_queue,
            "[-p VHOST] [--if-empty] [--if-unused] QUEUE",
            "Delete a queue.")
            .options(&["if-empty", "if-unused"]),
        command("purge_queue", objects::purge_queue, "[-p VHOST] QUEUE",
            "Remove all ready messages from a queue."),
        command("export_definitions", objects::export_definitions,
            "[-p VHOST] [--format json] [FILE]",
            "Export definitions to a file or standard output.")
            .options(&["format"]),
        command("import_definitions", objects::import_definitions,
            "[-p VHOST] [--format json] [FILE]",
            "Import definitions from a file or standard input.")
            .options(&["format"]),
    ]),
    ("Connections", &[
        command("list_connections", lists::list_connections, "[COLUMN...]",
            "List connections."),
        command("list_channels", lists::list_channels, "[COLUMN...]",
            "List channels."),
        command("close_connection", objects::close_connection, "CONNECTION [REASON]",
            "Close a connection."),
        command("close_all_connections", objects::close_all_connections,
            "[-p VHOST|--global] [--limit N] [--per-connection-delay MS] [REASON]",
            "Close all connections, or those of one virtual host or node (--global).")
            .options(&["global", "limit", "per-connection-delay"]),
        command("close_all_user_connections", objects::close_all_user_connections, "USER [REASON]",
            "Close all connections of a user."),
    ]),
    ("Quorum queues", &[
        command("quorum_status", replicas::quorum_status, "[-p VHOST] QUEUE",
            "Show the Raft state of a quorum queue's replicas."),
        command("add_member", replicas::add_member, "[-p VHOST] QUEUE NODE",
            "Add a replica of a quorum queue on a node."),
        command("delete_member", replicas::delete_member, "[-p VHOST] QUEUE NODE",
            "Remove a quorum queue's replica from a node."),
        command("transfer_leadership", replicas::transfer_leadership, "[-p VHOST] QUEUE NODE",
            "Move a quorum queue's leader to a node."),
        command("grow", replicas::grow, "NODE all|even [--errors-only]",
            "Add replicas on a node, for all quorum queues or those with an even replica count.")
            .options(&["errors-only"]),
        command("shrink", replicas::shrink, "NODE [--errors-only]",
            "Remove all quorum queue replicas from a node.")
            .options(&["errors-only"]),
        command("rebalance", replicas::rebalance, "[all|quorum|stream]",
            "Spread queue leaders evenly across the nodes."),
    ]),
    ("Users and permissions", &[
        command("add_user", users::add_user, "USER [PASSWORD] [--pre-hashed-password]",
            "Create a user. The password defaults to standard input.")
            .options(&["pre-hashed-password"]),
        command("delete_user", users::delete_user, "USER",
            "Delete a user."),
        command("change_password", users::change_password, "USER [PASSWORD]",
            "Change a user's password. The password defaults to standard input."),
        command("clear_password", users::clear_password, "USER",
            "Remove a user's password, which disables password login."),
        command("set_user_tags", users::set_user_tags, "USER [TAG...]",
            "Replace a user's tags."),
        command("authenticate_user", users::authenticate_user, "USER [PASSWORD]",
            "Check a user's password. The password defaults to standard input."),
        command("clear_auth_backend_cache", users::clear_auth_backend_cache, "",
            "Forget the cached answers of the LDAP and HTTP back ends on all nodes."),
        command("hash_password", users::hash_password, "PASSWORD",
            "Print the hash of a password."),
        command("list_users", users::list_users, "",
            "List users and their tags."),
        command("set_permissions", users::set_permissions, "[-p VHOST] USER CONFIGURE WRITE READ",
            "Set a user's permissions, as three regular expressions."),
        command("set_permissions_globally", users::set_permissions_globally,
            "USER CONFIGURE WRITE READ",
            "Set a user's permissions in every virtual host that exists."),
        command("clear_permissions", users::clear_permissions, "[-p VHOST] USER",
            "Revoke a user's permissions in a virtual host."),
        command("list_permissions", users::list_permissions, "[-p VHOST]",
            "List the permissions in a virtual host."),
        command("list_user_permissions", users::list_user_permissions, "USER",
            "List a user's permissions."),
        command("set_topic_permissions", users::set_topic_permissions,
            "[-p VHOST] USER EXCHANGE WRITE READ",
            "Set a user's topic permissions for an exchange."),
        command("clear_topic_permissions", users::clear_topic_permissions,
            "[-p VHOST] USER [EXCHANGE]",
            "Clear a user's topic permissions."),
        command("list_topic_permissions", users::list_topic_permissions, "[-p VHOST]",
            "List the topic permissions in a virtual host."),
        command("list_user_topic_permissions", users::list_user_topic_permissions, "USER",
            "List a user's topic permissions."),
        command("set_user_limits", users::set_user_limits, "USER JSON",
            "Set a user's limits."),
        command("clear_user_limits", users::clear_user_limits, "USER LIMIT|all",
            "Clear one or all of a user's limits."),
        command("list_user_limits", users::list_user_limits, "[--user USER|--global]",
            "List the limits of one user or all users.")
            .options(&["user", "global"]),
    ]),
    ("Virtual hosts", &[
        command("add_vhost", vhosts::add_vhost,
            "VHOST [--description TEXT] [--tags TAGS] [--default-queue-type TYPE]",
            "Create a virtual host.")
            .options(&["description", "tags", "default-queue-type"]),
        command("delete_vhost", vhosts::delete_vhost, "VHOST",
            "Delete a virtual host and everything in it."),
        command("list_vhosts", vhosts::list_vhosts, "[COLUMN...]",
            "List virtual hosts."),
        command("update_vhost_metadata", vhosts::update_vhost_metadata,
            "VHOST [--description TEXT] [--tags TAGS] [--default-queue-type TYPE]",
            "Update a virtual host's metadata.")
            .options(&["description", "tags", "default-queue-type"]),
        command("set_vhost_tags", vhosts::set_vhost_tags, "VHOST [TAG...]",
            "Replace a virtual host's tags."),
        command("enable_vhost_deletion_protection", vhosts::protect, "VHOST",
            "Protect a virtual host from deletion."),
        command("disable_vhost_deletion_protection", vhosts::unprotect, "VHOST",
            "Allow a virtual host to be deleted."),
        command("restart_vhost", vhosts::restart_vhost, "[-p VHOST]",
            "Check that a virtual host exists; nothing is restarted."),
        command("trace_on", vhosts::trace_on, "[-p VHOST]",
            "Enable the firehose tracer."),
        command("trace_off", vhosts::trace_off, "[-p VHOST]",
            "Disable the firehose tracer."),
        command("set_vhost_limits", vhosts::set_vhost_limits, "[-p VHOST] JSON",
            "Set a virtual host's limits."),
        command("clear_vhost_limits", vhosts::clear_vhost_limits, "[-p VHOST]",
            "Clear a virtual host's limits."),
        command("list_vhost_limits", vhosts::list_vhost_limits, "[-p VHOST|--global]",
            "List the limits of one virtual host or all of them.")
            .options(&["global"]),
    ]),
    ("Policies and parameters", &[
        command("set_policy", |context, line| policies::set(context, line, POLICY),
            "[-p VHOST] [--priority N] [--apply-to KIND] NAME PATTERN JSON",
            "Create or update a policy.")
            .options(&["priority", "apply-to"]),
        command("clear_policy", |context, line| policies::clear(context, line, POLICY),
            "[-p VHOST] NAME",
            "Delete a policy."),
        command("list_policies", |context, line| policies::list(context, line, POLICY),
            "[-p VHOST]",
            "List policies."),
        command("list_policies_that_match",
            |context, line| policies::matching(context, line, POLICY),
            "[-p VHOST] [--object-type queue|exchange] NAME",
            "List the policies that match a queue or exchange.")
            .options(&["object-type"]),
        command("set_operator_policy", |context, line| policies::set(context, line, OPERATOR),
            "[-p VHOST] [--priority N] [--apply-to KIND] NAME PATTERN JSON",
            "Create or update an operator policy.")
            .options(&["priority", "apply-to"]),
        command("clear_operator_policy", |context, line| policies::clear(context, line, OPERATOR),
            "[-p VHOST] NAME",
            "Delete an operator policy."),
        command("list_operator_policies", |context, line| policies::list(context, line, OPERATOR),
            "[-p VHOST]",
            "List operator policies."),
        command("list_operator_policies_that_match",
            |context, line| policies::matching(context, line, OPERATOR),
            "[-p VHOST] [--object-type queue|exchange] NAME",
            "List the operator policies that match a queue or exchange.")
            .options(&["object-type"]),
        command("set_parameter", policies::set_parameter, "[-p VHOST] COMPONENT NAME JSON",
            "Set a runtime parameter."),
        command("clear_parameter", policies::clear_parameter, "[-p VHOST] COMPONENT NAME",
            "Clear a runtime parameter."),
        command("list_parameters", policies::list_parameters, "[-p VHOST]",
            "List runtime parameters."),
        command("set_global_parameter", policies::set_global_parameter, "NAME JSON",
            "Set a global runtime parameter."),
        command("clear_global_parameter", policies::clear_global_parameter, "NAME",
            "Clear a global runtime parameter."),
        command("list_global_parameters", policies::list_global_parameters, "",
            "List global runtime parameters."),
    ]),
    ("Shovels and federation", &[
        command("shovel_status", links::shovel_status, "[-p VHOST]",
            "List shovels and their state."),
        command("restart_shovel", links::restart_shovel, "[-p VHOST] NAME",
            "Restart a shovel."),
        command("delete_shovel", links::delete_shovel, "[-p VHOST] NAME",
            "Delete a shovel."),
        command("federation_status", links::federation_status, "[-p VHOST] [--only-down]",
            "List federation links and their state.")
            .options(&["only-down"]),
        command("restart_federation_link", links::restart_federation_link, "[-p VHOST] LINK_ID",
            "Restart a federation link."),
    ]),
    ("Health checks", &[
        command("ping", checks::ping, "",
            "Check that the node responds.")
            .scope(ReadsNode),
        command("check_running", checks::check_running, "",
            "Check that the node is fully booted and running.")
            .scope(ReadsNode),
        command("is_running", checks::check_running, "",
            "Same as check_running.")
            .scope(ReadsNode),
        command("is_booting", checks::is_booting, "",
            "Show the node's boot status.")
            .scope(ReadsNode),
        command("alarms", checks::alarms, "",
            "List resource alarms."),
        command("check_alarms", checks::check_alarms, "",
            "Fail if any node has a resource alarm."),
        command("check_local_alarms", checks::check_local_alarms, "",
            "Fail if this node has a resource alarm.")
            .scope(ReadsNode),
        command("listeners", checks::list_listeners, "",
            "List listeners.")
            .scope(ReadsNode),
        command("check_port_listener", checks::check_port_listener, "PORT",
            "Check that there is a listener on a port.")
            .scope(ReadsNode),
        command("check_protocol_listener", checks::check_protocol_listener, "PROTOCOL",
            "Check that there is a listener for a protocol.")
            .scope(ReadsNode),
        command("check_port_connectivity", checks::check_port_connectivity, "[--address HOST]",
            "Check that every listener accepts TCP connections.")
            .options(&["address"])
            .scope(ReadsNode),
        command("check_virtual_hosts", checks::check_virtual_hosts, "",
            "Check that all virtual hosts are running."),
        command("check_certificate_expiration", checks::check_certificate_expiration,
            "[--within N] [--unit UNIT]",
            "Fail if a TLS certificate expires soon (default: within 4 weeks).")
            .options(&["within", "unit"])
            .scope(ReadsNode),
        command("check_if_node_is_quorum_critical", checks::check_if_node_is_quorum_critical, "",
            "Fail if stopping the node would leave a queue without a quorum.")
            .scope(ReadsNode),
        command("check_for_quorum_queues_without_an_elected_leader",
            checks::check_for_quorum_queues_without_an_elected_leader,
            "[-p VHOST|--all|--across-all-vhosts] [PATTERN]",
            "Fail if a matching quorum queue has no leader.")
            .options(&["all", "across-all-vhosts"]),
        command("check_if_metadata_store_is_initialized", checks::check_metadata_store, "",
            "Check that the metadata store is initialized."),
        command("check_if_metadata_store_is_initialized_with_data", checks::check_metadata_store,
            "",
            "Check that the metadata store contains a virtual host."),
        command("check_if_any_deprecated_features_are_used", checks::check_deprecated, "",
            "Fail if a deprecated feature is in use."),
        command("has_reached_target_cluster_size", checks::has_reached_target_cluster_size, "",
            "Check that the cluster has reached its target size."),
    ]),
    ("Nodes and cluster", &[
        command("status", status::status, "[--unit UNIT]",
            "Show the node's status.")
            .options(&["unit"])
            .scope(ReadsNode),
        command("cluster_status", cluster_status::cluster_status, "",
            "Show the cluster's nodes, alarms, listeners and feature flags."),
        command("report", node::report, "",
            "Print a status report of the node, the cluster and their objects.")
            .scope(ReadsNode),
        command("environment", node::environment, "",
            "Show the node's effective configuration.")
            .scope(ReadsNode),
        command("memory_breakdown", status::memory_breakdown, "[--unit UNIT]",
            "Show the node's memory use by category.")
            .options(&["unit"])
            .scope(ReadsNode),
        command("server_version", node::server_version, "",
            "Show the RabbitMQ version that the broker reports.")
            .scope(ReadsNode),
        without_broker("version", "",
            "Show the RabbitMQ version that this tool is compatible with."),
        without_broker("help", "[COMMAND]",
            "List the commands, or show the help of one."),
        command("await_startup", wait::await_startup, "",
            "Wait until the node is ready to serve clients.")
            .scope(ReadsNode),
        command("wait", wait::wait, "[PID_FILE|--pid PID]",
            "Wait until the node is ready; fail if process PID ends first. PID_FILE is not read.")
            .options(&["pid"])
            .scope(ReadsNode),
        command("await_online_nodes", wait::await_online_nodes, "COUNT",
            "Wait until at least COUNT nodes are running."),
        command("await_online_quorum_plus_one", checks::await_online_quorum_plus_one, "",
            "Wait until the node can stop without any queue losing its quorum.")
            .scope(ReadsNode),
        command("stop", stop::stop, "[--idempotent] [PID_FILE]",
            "Stop the node on this machine, and wait until it has stopped. PID_FILE is not read.")
            .options(&["idempotent"])
            .scope(ChangesNode),
        command("shutdown", stop::shutdown, "[--wait|--no-wait]",
            "Stop the node on this machine and, by default, wait until it has stopped.")
            .options(&["wait", "no-wait"])
            .scope(ChangesNode),
        command("drain", node::run_node_action, "",
            "Put the node into maintenance mode, in which it serves no clients.")
            .scope(ChangesNode),
        command("revive", node::run_node_action, "",
            "Take the node out of maintenance mode.")
            .scope(ChangesNode),
        command("suspend_listeners", node::run_node_action, "",
            "Stop accepting new client connections.")
            .scope(ChangesNode),
        command("resume_listeners", node::run_node_action, "",
            "Accept new client connections again.")
            .scope(ChangesNode),
        command("forget_cluster_node", node::forget_cluster_node, "NODE [--accept-loss]",
            "Permanently remove a stopped node. This deletes its classic queues.")
            .options(&["accept-loss"]),
        command("set_cluster_name", node::set_cluster_name, "NAME",
            "Set the cluster name."),
        command("set_vm_memory_high_watermark", alarm_limits::set_vm_memory_high_watermark,
            "(FRACTION | absolute SIZE)",
            "Set the memory alarm threshold until the next restart.")
            .scope(ChangesNode),
        command("set_disk_free_limit", alarm_limits::set_disk_free_limit,
            "(SIZE | mem_relative FRACTION)",
            "Set the disk alarm threshold until the next restart.")
            .scope(ChangesNode),
        command("list_feature_flags", lists::list_feature_flags, "[COLUMN...]",
            "List feature flags."),
        command("enable_feature_flag", node::enable_feature_flag,
            "FLAG|all [--opt-in|--experimental]",
            "Enable a feature flag.")
            .options(&["opt-in", "experimental"]),
        command("list_deprecated_features", lists::list_deprecated_features, "[--used] [COLUMN...]",
            "List deprecated features.")
            .options(&["used"]),
        command("eval", eval::eval, "EXPRESSION",
            "Evaluate node(), rabbit:is_running, rabbit:is_booted, rabbit:is_serving, \
             rabbit_nodes:reached_target_cluster_size, the script of docker-library/healthcheck, \
             rabbit_alarm:set_alarm, rabbit_alarm:clear_alarm or \
             rabbit_access_control:check_user_pass_login. Other Erlang expressions are not \
             supported.")
            .scope(ChangesNode),
    ]),
    ("Accepted, but without effect", &[
        command("node_health_check", checks::node_health_check, "",
            "Deprecated; always succeeds. Use check_running and check_alarms."),
        command("post_upgrade", node::nothing_to_do, "",
            "Does nothing; accepted for existing scripts."),
        command("await_online_synchronized_mirror", node::nothing_to_do, "",
            "Does nothing: there are no mirrored queues."),
        command("check_if_node_is_mirror_sync_critical", node::nothing_to_do, "",
            "Does nothing: there are no mirrored queues."),
    ]),
    ("Not supported", &[
        command("join_cluster", node::join_cluster, "",
            "Not supported. Set cluster.node, cluster.nodes and cluster.secret instead."),
        command("set_log_level", node::refuse_set_log_level, "",
            "Not supported. Set log.level in the configuration and send SIGHUP."),
        command("stop_app", node::refuse_lifecycle_command, "",
            "Not supported. Use stop, or drain to keep the process running."),
        command("start_app", node::refuse_lifecycle_command, "",
            "Not supported. Start the broker with sluicemq."),
        command("reset", node::refuse_lifecycle_command, "",
            "Not supported. To erase a node, stop it and empty its data directory."),
        command("force_reset", node::refuse_lifecycle_command, "",
            "Not supported. To erase a node, stop it and empty its data directory."),
    ]),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn command_names_are_unique() {
        let names: BTreeSet<&str> = all().map(|command| command.name).collect();
        assert_eq!(names.len(), all().count());
    }

    #[test]
    fn usage_shows_exactly_the_options_of_its_command() {
        for command in all() {
            let words = command.usage.split([' ', '[', ']', '|']);
            let shown: Vec<&str> = words.filter_map(|word| word.strip_prefix("--")).collect();
            assert_eq!(shown, command.options, "{}", command.name);
        }
    }
}
