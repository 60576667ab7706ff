//! Checks that both brokers have capacity for the links' connections and channels.
//!
//! On each node of the target, the links of a virtual host share connections to the source. In the
//! target itself, each link counts as one connection with one channel.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::federation::LINKS_PER_CONNECTION;
use management_api::ImportItem;
use serde_json::Value;

use crate::failure::Result;
use crate::output::count_of;
use crate::untyped::string;

use super::super::address::Address;
use super::super::brokers::Brokers;
use super::super::clients;
use super::super::import::item;
use super::super::queues::{self, Queues};
use super::Report;

/// The default of both brokers.
const CHANNEL_MAX_DEFAULT: u64 = 2_047;
/// A link consumes on one channel, and has a second while it looks up its queue.
const CHANNELS_PER_LINK: u64 = 2;

/// What a virtual host or a user has open, or what the links need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    connections: u64,
    channels: u64,
}

impl Usage {
    /// Returns the most that this many links need on the source, however they are spread over the nodes.
    fn of_links(links: u64, nodes: u64, channel_max: u64) -> Self {
        let used_nodes = nodes.max(1).min(links);
        let shared_by = (channel_max / CHANNELS_PER_LINK).clamp(1, LINKS_PER_CONNECTION.into());
        Self {
            connections: used_nodes + (links - used_nodes) / shared_by,
            channels: links * CHANNELS_PER_LINK,
        }
    }

    fn of_connections(connections: &[Value], field: &str, name: &str) -> Self {
        let mut usage = Self::default();
        for connection in connections {
            if string(connection, field) == name {
                usage.connections += 1;
                usage.channels += connection["channels"].as_u64().unwrap_or(0);
            }
        }
        usage
    }
}

/// Reports each limit of a virtual host, or of the links' user, that the links would use up.
pub(super) fn check(
    brokers: &Brokers,
    queues: &Queues,
    address: &Address,
    report: &mut Report,
) -> Result<()> {
    let source = &brokers.source;
    let mut connections = source.list("/api/connections")?;
    let channel_max = channel_max(&connections, address);
    // The links of an earlier `start` are among those that are needed.
    let clients = clients::of_source(brokers)?.into_iter();
    let clients: BTreeSet<String> = clients.map(|client| client.connection).collect();
    connections.retain(|connection| {
        !brokers.covers(string(connection, "vhost")) || clients.contains(string(connection, "name"))
    });
    let nodes: Vec<Value> = brokers.target.get_as("/api/nodes")?;
    let mut links: BTreeMap<&str, u64> = BTreeMap::new();
    for ((vhost, _), _) in queues::moved(queues) {
        *links.entry(vhost.as_str()).or_default() += 1;
    }

    let vhost_limits = source.list("/api/vhost-limits")?;
    let target_limits: Vec<Value> = brokers.target.get_as("/api/vhost-limits")?;
    let target_connections: Vec<Value> = brokers.target.get_as("/api/connections")?;
    let mut total = Usage::default();
    for (vhost, count) in links {
        let needed = Usage::of_links(count, nodes.len() as u64, channel_max);
        total.connections += needed.connections;
        total.channels += needed.channels;
        let open = Usage::of_connections(&connections, "vhost", vhost);
        let theirs = limits_of(&vhost_limits, "vhost", vhost);
        let found = exceeded(theirs, ("vhost", vhost, "old"), open, needed);
        report.blockers.extend(found);

        // A virtual host without limits gets those of the source.
        let ours = limits_of(&target_limits, "vhost", vhost).or(theirs);
        let open = Usage::of_connections(&target_connections, "vhost", vhost);
        let needed = Usage {
            connections: count,
            channels: count,
        };
        let found = exceeded(ours, ("vhost", vhost, "new"), open, needed);
        report.blockers.extend(found);
    }
    let (user, user_limits) = (source.user.as_str(), source.list("/api/user-limits")?);
    let open = Usage::of_connections(&connections, "user", user);
    let limits = limits_of(&user_limits, "user", user);
    let found = exceeded(limits, ("user", user, "old"), open, total);
    report.blockers.extend(found);
    Ok(())
}

/// Returns the channels that a link's connection can have. RabbitMQ does not report its limit, but
/// that is at least what any open connection has negotiated.
fn channel_max(connections: &[Value], address: &Address) -> u64 {
    let negotiated = connections
        .iter()
        .filter_map(|connection| connection["channel_max"].as_u64());
    let offered = negotiated.filter(|limit| *limit > 0).max();
    let offered = offered.unwrap_or(CHANNEL_MAX_DEFAULT);
    let mut options = address.query.split(['?', '&']);
    let chosen = options.find_map(|pair| pair.strip_prefix("channel_max=")?.parse::<u64>().ok());
    chosen
        .filter(|limit| *limit > 0)
        .map_or(offered, |limit| limit.min(offered))
}

/// Returns the entry of a list of limits that belongs to this virtual host or user.
fn limits_of<'a>(list: &'a [Value], kind: &str, name: &str) -> Option<&'a Value> {
    let found = list.iter().find(|entry| string(entry, kind) == name);
    found.map(|entry| &entry["value"])
}

/// Returns a finding for each limit of this virtual host or user that would leave no capacity for one
/// more client. A user without clients needs none.
fn exceeded(
    limits: Option<&Value>,
    (kind, name, broker): (&str, &str, &str),
    open: Usage,
    needed: Usage,
) -> Vec<ImportItem> {
    let spare = u64::from(kind == "vhost" || open.connections > 0);
    let mut found = Vec::new();
    for (what, open, needed) in [
        ("connections", open.connections, needed.connections),
        ("channels", open.channels, needed.channels),
    ] {
        let key = format!("max-{what}");
        let least = open + needed + spare;
        // A negative limit means none.
        if let Some(limit) = limits.and_then(|limits| limits[key.as_str()].as_u64())
            && needed > 0
            && limit < least
        {
            let reason = format!(
                "on the {broker} broker, {key} would be {limit}, with {open} in use and up to {} \
                 for the links; set it to at least {least} there",
                count_of(needed, what)
            );
            found.push(item(kind, "", name, reason));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn links_share_a_connection_on_each_node_up_to_the_channel_limit() {
        let connections = |links, nodes| Usage::of_links(links, nodes, 20).connections;
        assert_eq!(Usage::of_links(101, 1, 2_047).connections, 2);
        assert_eq!([1, 10, 11].map(|links| connections(links, 1)), [1, 1, 2]);
        assert_eq!([2, 12, 13].map(|links| connections(links, 3)), [2, 3, 4]);
    }

    #[test]
    fn the_channel_limit_is_that_of_the_source_or_a_lower_one_of_the_address() {
        let address = |uri: &str| Address::parse(uri, ["amqp", "amqps"]).unwrap().0;
        let open = [json!({"channel_max": 5}), json!({"channel_max": 64})];
        assert_eq!(channel_max(&[], &address("amqp://mq")), 2_047);
        assert_eq!(channel_max(&open, &address("amqp://mq")), 64);
        assert_eq!(channel_max(&open, &address("amqp://mq?channel_max=8")), 8);
    }

    #[test]
    fn vhost_limit_needs_a_spare_connection_but_idle_user_limit_does_not() {
        let limits = json!({"max-connections": 3, "max-channels": -1});
        let usage = |connections| Usage {
            connections,
            channels: 100,
        };
        let findings = |kind: &str, open, needed| {
            exceeded(
                Some(&limits),
                (kind, "a", "old"),
                usage(open),
                usage(needed),
            )
            .len()
        };
        assert_eq!([findings("vhost", 1, 1), findings("vhost", 0, 3)], [0, 1]);
        assert_eq!([findings("user", 0, 3), findings("user", 1, 2)], [0, 1]);
    }
}
