//! The table of commands. A row has a command's names, its usage and its handler.
// rabbitmq: rabbitmqadmin 2.35

use crate::aliases::verb_index;
use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::object_kinds::ObjectKind;

use super::command_line::CommandLine;
use super::forward::forward;
use super::{checks, lists, objects, policies};

/// The function that implements a command.
type Handler = fn(&CommandContext, &CommandLine) -> Result<()>;

/// A command of `rabbitmqadmin`.
pub(super) struct Command {
    /// The names, separated by `|`.
    names: &'static str,
    /// The options, as the help shows them. `command_line` reads its grammar from this text.
    pub(super) usage: &'static str,
    pub(super) handler: Handler,
}

const fn command(names: &'static str, usage: &'static str, handler: Handler) -> Command {
    Command {
        names,
        usage,
        handler,
    }
}

/// Returns every name with its command.
pub(super) fn all() -> impl Iterator<Item = (&'static Command, &'static str)> {
    let commands = COMMANDS.iter();
    commands.flat_map(|command| command.names.split('|').map(move |name| (command, name)))
}

/// Returns the command of a line without global flags, and the name that the line uses.
pub(super) fn find(words: &[String]) -> Option<(&'static Command, &'static str)> {
    let at = verb_index(words)?;
    [2, 1].into_iter().find_map(|count| {
        let wanted = words.get(at..at + count)?.join(" ");
        all().find(|(_, name)| *name == wanted)
    })
}

const NAME: &str = "--name NAME";
const DELETION: &str = "--name NAME [--idempotently]";
const LIST: &str = "[--columns COLUMN,...]";
const PAGED: &str = "[--page N] [--page-size N] [--columns COLUMN,...]";
const EXPORT: &str = "[--file FILE] [--stdout]";

#[rustfmt::skip]
const COMMANDS: &[Command] = &[
    command("queues list|list queues|streams list", PAGED,
        |context, line| lists::in_vhost(context, line, ObjectKind::Queues)),
    command("queues show|streams show", "--name NAME [--columns COLUMN,...]", lists::queue),
    command("queues declare|declare queue",
        "--name NAME [--type TYPE] [--durable BOOL] [--auto-delete BOOL] [--arguments JSON]",
        objects::declare_queue),
    command("streams declare|declare stream",
        "--name NAME --expiration AGE [--max-length-bytes N] [--stream-max-segment-size-bytes N] \
         [--arguments JSON]",
        |context, line| forward(context, line, "declare queue --type=stream")),
    command("queues delete|delete queue|streams delete|delete stream", DELETION,
        |context, line| forward(context, line, "delete queue")),
    command("queues purge|purge queue", NAME, |context, line| forward(context, line, "purge")),
    command("queues rebalance|rebalance queues", "", objects::rebalance),

    command("exchanges list|list exchanges", PAGED,
        |context, line| lists::in_vhost(context, line, ObjectKind::Exchanges)),
    command("exchanges declare|declare exchange",
        "--name NAME [--type TYPE] [--durable BOOL] [--auto-delete BOOL] [--arguments JSON]",
        |context, line| forward(context, line, "declare exchange")),
    command("exchanges delete|delete exchange", DELETION,
        |context, line| forward(context, line, "delete exchange")),

    command("bindings list|list bindings", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::Bindings)),
    command("bindings declare|declare binding|exchanges bind",
        "--source EXCHANGE --destination-type queue|exchange --destination NAME \
         --routing-key KEY [--arguments JSON]",
        |context, line| forward(context, line, "bind")),
    command("bindings delete|delete binding|exchanges unbind",
        "--source EXCHANGE --destination-type queue|exchange --destination NAME \
         --routing-key KEY [--arguments JSON] [--idempotently]",
        objects::delete_binding),

    command("publish message",
        "[--routing-key|-k KEY] [--exchange|-e NAME] [--payload|-m TEXT] [--payload-file|-f FILE] \
         [--properties|-p JSON]",
        objects::publish),
    command("get messages", "--queue|-q NAME [--count|-c N] [--ack-mode|-a MODE]", objects::get),

    command("vhosts list|list vhosts", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::Vhosts)),
    command("vhosts declare|declare vhost",
        "--name NAME [--default-queue-type TYPE] [--description TEXT] [--tracing]",
        |context, line| forward(context, line, "declare vhost")),
    command("vhosts delete|delete vhost", DELETION,
        |context, line| forward(context, line, "delete vhost")),
    command("vhosts enable_deletion_protection", NAME,
        |context, line| objects::set_protection(context, line, "POST")),
    command("vhosts disable_deletion_protection", NAME,
        |context, line| objects::set_protection(context, line, "DELETE")),

    command("vhost_limits list|list vhost_limits", LIST,
        |context, line| lists::in_vhost(context, line, ObjectKind::VhostLimits)),
    command("vhost_limits declare|declare vhost_limit", "--name NAME --value N",
        |context, line| forward(context, line, "declare vhost-limit <name> <value>")),
    command("vhost_limits delete|delete vhost_limit", NAME,
        |context, line| forward(context, line, "delete vhost-limit <name>")),

    command("users list|list users", PAGED,
        |context, line| lists::of_kind(context, line, ObjectKind::Users)),
    command("users declare|declare user",
        "--name NAME [--password|-p PASSWORD] [--password-hash HASH] \
         [--hashing-algorithm SHA256|SHA512] [--tags TAG,...]",
        objects::declare_user),
    command("users delete|delete user", DELETION,
        |context, line| forward(context, line, "delete user")),

    command("permissions list|list permissions|users permissions", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::Permissions)),
    command("permissions declare|declare permissions|declare permission",
        "--username|--user USER --configure REGEX --write REGEX --read REGEX",
        |context, line| forward(context, line, "declare permissions <username>")),
    command("permissions delete|delete permissions|delete permission",
        "--username|--user USER [--idempotently]",
        objects::delete_permissions),

    command("user_limits list|list user_limits|users limits",
        "[--username|--user USER] [--columns COLUMN,...]",
        lists::user_limits),
    command("user_limits declare|declare user_limit",
        "--username|--user USER --name NAME --value N",
        |context, line| forward(context, line, "declare user-limit <username> <name> <value>")),
    command("user_limits delete|delete user_limit", "--username|--user USER --name NAME",
        |context, line| forward(context, line, "delete user-limit <username> <name>")),

    command("policies list|list policies|operator_policies list|list operator_policies", LIST,
        |context, line| lists::of_kind(context, line, policies::kind(line))),
    command("policies list_in|operator_policies list_in",
        "[--apply-to|--applies-to KIND] [--columns COLUMN,...]",
        policies::list_in),
    command("policies list_matching_object|operator_policies list_matching_object",
        "--name NAME --type KIND [--columns COLUMN,...]",
        policies::list_in),
    command("policies declare|policies set|policies update|declare policy|\
             operator_policies declare|operator_policies set|operator_policies update|\
             declare operator_policy",
        "--name NAME [--pattern REGEX] [--apply-to|--applies-to KIND] [--priority N] \
         --definition JSON",
        policies::declare),
    command("policies declare_override", "--name NAME [--override-name NAME] --definition JSON",
        policies::declare_override),
    command("policies declare_blanket", "--name NAME --apply-to|--applies-to KIND --definition JSON",
        policies::declare_blanket),
    command("policies patch|operator_policies patch", "--name NAME --definition JSON",
        policies::patch),
    command("policies update_definition|operator_policies update_definition",
        "--name NAME --definition-key KEY --new-value JSON",
        policies::update_key),
    command("policies update_definitions_of_all_in|operator_policies update_definitions_of_all_in",
        "--definition-key KEY --new-value JSON",
        policies::update_key),
    command("policies delete_definition_keys|operator_policies delete_definition_keys",
        "--name NAME --definition-keys KEY,...",
        policies::delete_keys),
    command("policies delete_definition_keys_from_all_in|\
             operator_policies delete_definition_keys_from_all_in",
        "--definition-keys KEY,...",
        policies::delete_keys),
    command("policies delete|delete policy|operator_policies delete|delete operator_policy",
        DELETION,
        policies::delete),

    command("parameters list|list parameters|parameters list_in",
        "[--component NAME] [--columns COLUMN,...]",
        lists::parameters),
    command("parameters list_all", LIST,
        |context, line| lists::everywhere(context, line, ObjectKind::Parameters)),
    command("parameters set|parameters declare|declare parameter",
        "--name NAME --component NAME --value JSON",
        |context, line| forward(context, line, "declare parameter <component> <name> <value>")),
    command("parameters clear|parameters delete|delete parameter",
        "--name NAME --component NAME [--idempotently]",
        objects::delete_parameter),

    command("global_parameters list", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::GlobalParameters)),
    command("global_parameters set|global_parameters declare", "--name NAME --value JSON",
        |context, line| forward(context, line, "declare global-parameter <name> <value>")),
    command("global_parameters clear|global_parameters delete", DELETION,
        |context, line| forward(context, line, "delete global-parameter")),

    command("definitions export|export definitions", EXPORT,
        |context, line| objects::export(context, line, None)),
    command("definitions export_from_vhost", EXPORT,
        |context, line| objects::export(context, line, Some(context.vhost()))),
    command("definitions import|import definitions|import", "[--file FILE] [--stdin] [FILE]",
        |context, line| objects::import(context, line, None)),
    command("definitions import_into_vhost", "[--file FILE] [--stdin]",
        |context, line| objects::import(context, line, Some(context.vhost()))),

    command("connections list|list connections", PAGED,
        |context, line| lists::of_kind(context, line, ObjectKind::Connections)),
    command("connections list_of_user|list user_connections|users connections",
        "--username|-u USER [--columns COLUMN,...]",
        lists::user_connections),
    command("connections close|close connection", DELETION, objects::close),
    command("connections close_of_user|close user_connections",
        "--username|-u USER [--idempotently]",
        objects::close),
    command("channels list|list channels", PAGED,
        |context, line| lists::of_kind(context, line, ObjectKind::Channels)),
    command("list consumers", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::Consumers)),

    command("shovels list", LIST,
        |context, line| lists::in_vhost(context, line, ObjectKind::Shovels)),
    command("shovels list_all", LIST,
        |context, line| lists::everywhere(context, line, ObjectKind::Shovels)),
    command("shovels declare_amqp091",
        "--name|-n NAME --source-uri URI --destination-uri URI [--source-queue NAME] \
         [--source-exchange NAME] [--source-exchange-routing-key KEY] [--destination-queue NAME] \
         [--destination-exchange NAME] [--destination-exchange-routing-key KEY] \
         [--predeclared-source] [--predeclared-destination] [--ack-mode MODE] \
         [--reconnect-delay SECONDS] [--publish-properties JSON]",
        |context, line| forward(context, line, "declare shovel")),
    command("shovels delete|delete shovel", DELETION,
        |context, line| forward(context, line, "delete shovel")),

    command("federation list_all_upstreams", LIST,
        |context, line| lists::everywhere(context, line, ObjectKind::FederationUpstreams)),
    command("federation list_all_links", LIST,
        |context, line| lists::everywhere(context, line, ObjectKind::FederationLinks)),
    command("federation declare_upstream|federation declare_upstream_for_queues|\
             federation declare_upstream_for_exchanges",
        "--name NAME --uri URI [--reconnect-delay SECONDS] [--trust-user-id BOOL] \
         [--prefetch-count N] [--ack-mode MODE] [--queue-name NAME] [--consumer-tag TAG] \
         [--exchange-name NAME] [--queue-type TYPE] [--max-hops N] [--bind-using-nowait BOOL] \
         [--resource-cleanup-mode MODE] [--channel-use-mode MODE] [--ttl MS] [--message-ttl MS]",
        |context, line| forward(context, line, "declare federation-upstream")),
    command("federation delete_upstream", DELETION,
        |context, line| forward(context, line, "delete federation-upstream")),

    command("nodes list|list nodes", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::Nodes)),
    command("feature_flags list|list feature_flags", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::FeatureFlags)),
    command("feature_flags enable", NAME, objects::enable_feature_flag),
    command("feature_flags enable_all", "", objects::enable_stable_feature_flags),
    command("deprecated_features list|list deprecated_features", LIST,
        |context, line| lists::of_kind(context, line, ObjectKind::DeprecatedFeatures)),
    command("deprecated_features list_used|list deprecated_features_in_use", LIST,
        lists::deprecated_features_in_use),

    command("health_check local_alarms", "",
        |context, line| checks::run(context, line, &["local-alarms"])),
    command("health_check cluster_wide_alarms", "",
        |context, line| checks::run(context, line, &["alarms"])),
    command("health_check node_is_quorum_critical", "",
        |context, line| checks::run(context, line, &["node-is-quorum-critical"])),
    command("health_check port_listener", "--port PORT",
        |context, line| checks::run(context, line, &["port-listener", line.text("port")])),
    command("health_check protocol_listener", "--protocol PROTOCOL",
        |context, line| checks::run(context, line, &["protocol-listener", line.text("protocol")])),
    command("health_check deprecated_features_in_use", "", checks::deprecated_features),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn command_names_are_unique() {
        let names: BTreeSet<&str> = all().map(|(_, name)| name).collect();
        assert_eq!(names.len(), all().count());
    }
}
