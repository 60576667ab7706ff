//! What is still on the source and cannot be moved: its clients, and messages that no link reaches.

use std::collections::{BTreeMap, BTreeSet};

use management_api::api_path;
use serde::Serialize;
use serde_json::Value;

use crate::failure::Result;
use crate::output::count_of;
use crate::untyped::string;

use super::brokers::Brokers;
use super::names::{CONSUMER_TAG, UPSTREAM};
use super::queues::{DELAYED, Exclusion, Queues};

/// A connection to the source that is not a link of the migration.
#[derive(Debug, Serialize)]
pub(super) struct SourceClient {
    pub(super) connection: String,
    /// The name that the client has given itself.
    pub(super) client: String,
    pub(super) user: String,
    pub(super) vhost: String,
    pub(super) protocol: String,
    /// The queues that it consumes from.
    pub(super) queues: Vec<String>,
    /// RabbitMQ without statistics lists no client names, so a link is known only by its user.
    #[serde(skip)]
    pub(super) may_be_link: bool,
}

impl SourceClient {
    pub(super) fn describe(&self) -> String {
        let name = [&self.client, &self.connection];
        let name = name.into_iter().find(|name| !name.is_empty());
        format!(
            "client '{}' of user '{}' is connected to vhost '{}'",
            name.map_or("", String::as_str),
            self.user,
            self.vhost
        )
    }
}

pub(super) fn of_source(brokers: &Brokers) -> Result<Vec<SourceClient>> {
    let source = &brokers.source;
    let connections = source.list("/api/connections")?;
    let mut clients = without_links(&connections, &source.consumers()?, &source.user);
    clients.retain(|client| brokers.covers(&client.vhost));
    Ok(clients)
}

fn without_links(connections: &[Value], consumers: &[Value], link_user: &str) -> Vec<SourceClient> {
    let mut links = BTreeSet::new();
    let mut consumed: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for consumer in consumers {
        let connection = string(&consumer["channel_details"], "connection_name");
        if consumer["consumer_tag"] == CONSUMER_TAG {
            links.insert(connection);
        } else {
            let queues = consumed.entry(connection).or_default();
            queues.insert(string(&consumer["queue"], "name"));
        }
    }
    let clients = connections.iter().filter_map(|connection| {
        let name = string(connection, "name");
        let properties = &connection["client_properties"];
        let client = string(properties, "connection_name");
        let has_link_user = connection["user"] == link_user;
        if links.contains(name) || (has_link_user && client.contains(UPSTREAM)) {
            return None;
        }
        let queues = consumed.get(name).into_iter().flatten();
        Some(SourceClient {
            connection: name.to_owned(),
            client: client.to_owned(),
            user: string(connection, "user").to_owned(),
            vhost: string(connection, "vhost").to_owned(),
            protocol: string(connection, "protocol").to_owned(),
            queues: queues.map(|queue| (*queue).to_owned()).collect(),
            may_be_link: has_link_user && properties.is_null(),
        })
    });
    clients.collect()
}

/// Describes the messages that would be left on the source. A stream keeps its messages in any
/// case, and those of an exclusive queue go with its client.
pub(super) fn stranded_messages(brokers: &Brokers, queues: &Queues) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for ((vhost, name), queue) in queues {
        if queue.excluded.is_none() && queue.delayed > 0 {
            let messages = count_of(queue.delayed, "delayed messages");
            found.push(format!(
                "queue '{name}' in vhost '{vhost}' has {messages}: {DELAYED}"
            ));
        }
        let reason = match queue.excluded {
            None | Some(Exclusion::Stream | Exclusion::Exclusive) => continue,
            Some(exclusion) => exclusion.explanation(),
        };
        let messages = match queue.messages {
            Some(0) => continue,
            Some(count) => count_of(count, "messages"),
            None => "an unknown number of messages".to_owned(),
        };
        found.push(format!(
            "queue '{name}' in vhost '{vhost}' has {messages}: {reason}"
        ));
    }
    let exchanges = "/api/exchanges?disable_stats=true&columns=vhost,name,type";
    for exchange in brokers.source.list(exchanges)? {
        let (vhost, name) = (string(&exchange, "vhost"), string(&exchange, "name"));
        if exchange["type"] != "x-delayed-message" || !brokers.covers(vhost) {
            continue;
        }
        let details = brokers.source.get(&api_path(["exchanges", vhost, name]))?;
        if let Some(count @ 1..) = details["messages_delayed"].as_u64() {
            found.push(format!(
                "exchange '{name}' in vhost '{vhost}' has {}, which can be moved only once they \
                 are due",
                count_of(count, "delayed messages")
            ));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_links_are_not_clients() {
        let named = |name: &str, client: &str| json!({"name": name, "user": "admin", "client_properties": {"connection_name": client}});
        let consumer = |connection: &str, tag: &str| {
            json!({"consumer_tag": tag, "queue": {"name": "q"},
                "channel_details": {"connection_name": connection}})
        };
        let connections = [
            named("1", "Shovel (migration) q"),
            named("2", ""),
            named("3", "worker"),
            json!({"name": "4", "user": "admin"}),
        ];
        let consumers = [consumer("2", CONSUMER_TAG), consumer("3", "ctag")];
        let clients = without_links(&connections, &consumers, "admin");
        let found: Vec<_> = clients
            .iter()
            .map(|client| {
                (
                    client.connection.as_str(),
                    client.queues.len(),
                    client.may_be_link,
                )
            })
            .collect();
        assert_eq!(found, [("3", 1, false), ("4", 0, true)]);
    }
}
