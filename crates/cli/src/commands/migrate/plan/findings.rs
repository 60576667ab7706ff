//! Examines the source for what the preview of an import cannot show.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use broker_core::foreign_settings;
use broker_core::pattern::translate_pcre;
use broker_core::setting_table::{self, Section};
use fancy_regex::Regex;
use management_api::SettingHints;
use serde_json::Value;
use settings::BUILT_IN_PLUGINS;

use crate::failure::Result;
use crate::output::count_of;
use crate::untyped::{items, string};

use super::super::address::Address;
use super::super::brokers::Brokers;
use super::super::clients;
use super::super::import::{Import, item};
use super::super::names::UPSTREAM;
use super::super::policies::Policies;
use super::super::queues::{self, QueueId, Queues, id_of};
use super::Report;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

const MIRRORED: &str = "it is mirrored, and would be on one node here; to keep it replicated, \
                        use --queue-type quorum, or `sluicectl queue convert` after the \
                        migration";
const EXPIRATION: &str = "a message's own time to live starts again when it is moved, because the \
                          old broker does not tell how much of it is left";

/// The settings whose arguments RabbitMQ 4.4 obeys.
const RABBITMQ_ARGUMENTS: [&str; 18] = [
    "consumer-disconnected-timeout",
    "consumer-timeout",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
    "delivery-limit",
    "expires",
    "max-length",
    "max-length-bytes",
    "max-priority",
    "member-placement-tag",
    "message-ttl",
    "overflow",
    "queue-leader-locator",
    "queue-type",
    "quorum-initial-group-size",
    "single-active-consumer",
    "stream-initial-offset",
];
/// Those that it obeys only in quorum queues, while classic queues have them here too.
const RABBITMQ_QUORUM_ARGUMENTS: [&str; 3] = [
    "delayed-retry-max",
    "delayed-retry-min",
    "delayed-retry-type",
];

/// Returns whether an argument has an effect here, and none in RabbitMQ's queues of this type.
fn begins_to_act(argument: &str, kind: &str) -> bool {
    setting_table::find_argument(argument).is_some_and(|setting| {
        let acts_there = RABBITMQ_ARGUMENTS.contains(&setting.key)
            || kind == "quorum" && RABBITMQ_QUORUM_ARGUMENTS.contains(&setting.key);
        !acts_there && !matches!(setting.section, Section::WithoutEffect | Section::Streams)
    })
}

/// Reports the queues that are not moved, or that behave differently on the target.
pub(super) fn of_queues(
    brokers: &Brokers,
    definitions: &Value,
    queues: &Queues,
    is_quorum_here: impl Fn(&QueueId) -> bool,
    report: &mut Report,
) -> Result<()> {
    let hints: SettingHints = brokers.target.get_as("/api/setting-hints")?;
    let effective = hints.queue_arguments.iter().filter(|hint| hint.has_effect);
    let effective: BTreeSet<&str> = effective.map(|hint| hint.name.as_str()).collect();
    let ordinary = Policies::ordinary(definitions);
    let operator = Policies::of_operator(definitions);
    for (id, queue) in queues {
        let (vhost, name) = id;
        let mut differs =
            |reason: &str| report.differences.push(item("queue", vhost, name, reason));
        if let Some(exclusion) = queue.excluded {
            differs(exclusion.explanation());
            continue;
        }
        let policies = [
            ordinary.named(vhost, queue.policy.as_deref()),
            operator.matching(id, &queue.kind),
        ];
        let has_key = |key: &str| policies.iter().any(|keys| keys.get(key).is_some());
        let has_setting =
            |key: &str| has_key(key) || queue.arguments.get(format!("x-{key}")).is_some();
        let is_mirrored = queue.has_mirrors || has_key("ha-mode");
        if is_mirrored && queue.kind == "classic" && !is_quorum_here(id) {
            differs(MIRRORED);
        }
        if has_setting("message-ttl") {
            differs("the time to live of its messages starts again when they are moved");
        }
        if has_setting("expires") {
            differs("it expires here while it has no consumers; `migrate start` declares it again");
        }
        if has_setting("max-length") || has_setting("max-length-bytes") {
            differs("its length limit applies to the moved and the new messages together");
        }
        if queue.delayed > 0 {
            differs(queues::DELAYED);
        }
        for (key, _) in queue.arguments.as_object().into_iter().flatten() {
            if key.starts_with("x-") && !effective.contains(key.as_str()) {
                let advice = foreign_settings::advice([key.as_str()]);
                let reason = format!("its argument {key} has no effect here{advice}");
                report.unsupported.push(item("queue", vhost, name, reason));
            } else if !brokers.source.is_sluicemq() && begins_to_act(key, &queue.kind) {
                differs(&format!(
                    "its argument {key} takes effect here, while RabbitMQ itself ignores it; to \
                     avoid that, declare the queue here without it before `migrate start`"
                ));
            }
        }
    }
    if report.queues > 0 {
        let finding = item("property", "", "expiration", EXPIRATION);
        report.differences.push(finding);
    }
    Ok(())
}

/// Reports the queues that the links' user may not read. The permissions of a user who is not in
/// the definitions are unknown.
pub(super) fn of_permissions(
    user: &str,
    definitions: &Value,
    queues: &Queues,
    report: &mut Report,
) {
    let mut users = items(definitions, "users").iter();
    if !users.any(|found| found["name"] == user) {
        return;
    }
    let permissions = items(definitions, "permissions").iter();
    let patterns: BTreeMap<&str, Option<Regex>> = permissions
        .filter(|permission| permission["user"] == user)
        .map(|permission| {
            // rabbitmq: an empty pattern permits nothing
            let pattern = Some(string(permission, "read")).filter(|pattern| !pattern.is_empty());
            let regex = Regex::new(&translate_pcre(pattern.unwrap_or("^$"))).ok();
            (string(permission, "vhost"), regex)
        })
        .collect();
    for ((vhost, name), _) in queues::moved(queues) {
        let may_read = patterns.get(vhost.as_str()).is_some_and(|regex| {
            let regex = regex.as_ref();
            regex.is_none_or(|regex| regex.is_match(name.as_str()).unwrap_or(true))
        });
        if !may_read {
            let reason = format!("user '{user}' has no permission to read it on the old broker");
            report.blockers.push(item("queue", vhost, name, reason));
        }
    }
}

pub(super) fn of_plugins_and_protocols(brokers: &Brokers, report: &mut Report) -> Result<()> {
    let nodes = brokers.source.nodes.iter();
    let enabled = nodes.flat_map(|node| items(node, "enabled_plugins"));
    let enabled: BTreeSet<&str> = enabled.filter_map(Value::as_str).collect();
    for plugin in enabled {
        // The others are libraries that plugins depend on.
        let is_feature = plugin.starts_with("rabbitmq_")
            && !plugin.ends_with("_common")
            && !plugin.ends_with("_client");
        if is_feature && !BUILT_IN_PLUGINS.contains(&plugin) {
            let reason = "it is not built in, and plugins cannot be loaded";
            report.unsupported.push(item("plugin", "", plugin, reason));
        }
    }
    let mut connections: BTreeMap<String, usize> = BTreeMap::new();
    for client in clients::of_source(brokers)? {
        *connections.entry(client.protocol).or_default() += 1;
    }
    connections.retain(|protocol, _| !protocol.is_empty() && !protocol.ends_with("0-9-1"));
    for (protocol, count) in connections {
        let reason = format!(
            "it is in use by {}, and this broker serves only AMQP 0-9-1",
            count_of(count, "connections")
        );
        report
            .unsupported
            .push(item("protocol", "", &protocol, reason));
    }
    Ok(())
}

/// Reports an address that the links may fail to reach. Only the target can tell for certain.
pub(super) fn of_link_address(brokers: &Brokers, address: &Address, report: &mut Report) {
    let resolved = (address.bare_host(), address.amqp_port()).to_socket_addrs();
    let mut sockets = resolved.into_iter().flatten();
    let reason = if address.is_loopback() && !brokers.is_target_local() {
        "it is a loopback address, but the new broker is on another host; see --from-amqp"
    } else if !sockets.any(|socket| TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT).is_ok()) {
        "this machine cannot connect to it; if the new broker cannot either, use --from-amqp"
    } else {
        return;
    };
    let finding = item("address", "", &address.to_string(), reason);
    report.differences.push(finding);
}

/// Reports the shovels and the federation that the brokers have apart from the migration.
pub(super) fn of_links(brokers: &Brokers, import: &Import, target: &Value, report: &mut Report) {
    for shovel in import.shovels() {
        let reason = "it is copied and paused; move it like a client: delete it on the old \
                      broker, then run `sluicectl shovel resume` here";
        let (vhost, name) = id_of(shovel);
        report
            .differences
            .push(item("shovel", &vhost, &name, reason));
    }
    let imported = items(&import.definitions, "policies").iter();
    let imported = imported.map(|policy| (policy, true));
    let existing = items(target, "policies")
        .iter()
        .map(|policy| (policy, false));
    for (policy, is_imported) in imported.chain(existing) {
        let (vhost, name) = id_of(policy);
        let definition = &policy["definition"];
        let pattern = definition["federation-upstream-pattern"].as_str();
        let pattern = pattern.and_then(|pattern| Regex::new(&translate_pcre(pattern)).ok());
        let selects_migration = definition["federation-upstream-set"] == "all"
            || pattern.is_some_and(|pattern| pattern.is_match(UPSTREAM).unwrap_or(false));
        let mut keys = definition.as_object().into_iter().flatten();
        if selects_migration && brokers.covers(&vhost) {
            let reason = format!(
                "it would also federate from the upstream {UPSTREAM} and so duplicate messages; \
                 define it here with a pattern or a set that leaves that upstream out"
            );
            report.blockers.push(item("policy", &vhost, &name, reason));
        } else if is_imported && keys.any(|(key, _)| key.starts_with("federation-")) {
            let reason = "until you remove it on the old broker, both brokers receive what its \
                          exchanges federate; its queues federate here after `migrate finish`";
            report
                .differences
                .push(item("policy", &vhost, &name, reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arguments_that_rabbitmq_ignores_begin_to_act() {
        for argument in [
            "x-message-deduplication",
            "qpid.group_header_key",
            "x-capacity",
        ] {
            assert!(begins_to_act(argument, "quorum"), "{argument}");
        }
        for argument in [
            "x-max-length",
            "x-delayed-retry-min",
            "x-member-placement-tag",
            "x-queue-mode",
            "x-own",
        ] {
            assert!(!begins_to_act(argument, "quorum"), "{argument}");
        }
        assert!(begins_to_act("x-delayed-retry-min", "classic"));
        for key in RABBITMQ_ARGUMENTS {
            assert!(setting_table::find(key).is_some(), "{key}");
        }
    }
}
