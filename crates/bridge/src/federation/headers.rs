//! The headers with which links record where a message has come from.

use amqp::{Properties, PropertiesBuilder, Table, Value};
use broker_core::exchange::hops::RECEIVED_FROM;

use crate::carbon_copy::disable_copy_keys;
use crate::message::{Message, Verdict};

const VISIT_COUNT: &str = "visit-count";

/// Lets `edit` change the headers of a message, and removes its `user_id` unless that is trusted.
/// Returns what `edit` has decided.
pub(super) fn rewrite(
    message: &mut Message,
    trusts_user_id: bool,
    edit: impl FnOnce(&mut Table, &Message) -> Verdict,
) -> Verdict {
    let properties = Properties::trusted(&message.properties);
    let mut headers = properties.headers().ok().flatten().unwrap_or_default();
    let verdict = edit(&mut headers, message);
    let mut builder = PropertiesBuilder::from(properties).headers(&headers);
    if !trusts_user_id {
        builder = builder.without_user_id();
    }
    let rewritten = builder.build();
    message.properties = rewritten;
    verdict
}

/// Forwards a message as it is, but removes its `user_id` unless that is trusted.
pub(super) fn keep(message: &mut Message, trusts_user_id: bool) -> Verdict {
    if !trusts_user_id {
        let properties = Properties::trusted(&message.properties);
        let rewritten = PropertiesBuilder::from(properties)
            .without_user_id()
            .build();
        message.properties = rewritten;
    }
    Verdict::Forward
}

/// Puts an entry in front of the array under `key`. Any other value of that key is replaced.
pub(super) fn prepend(table: &mut Table, key: &str, entry: Table) {
    let mut entries = match table.remove(key) {
        Some(Value::Array(entries)) => entries,
        _ => Vec::new(),
    };
    entries.insert(0, Value::Table(entry));
    table.push(key, entries);
}

/// The upstream end of an exchange's link.
pub(super) struct ExchangeOrigin {
    pub(super) uri: String,
    pub(super) exchange: String,
    pub(super) cluster_name: Option<String>,
    pub(super) vhost: String,
}

impl ExchangeOrigin {
    pub(super) fn record(&self, headers: &mut Table, message: &Message) {
        let mut entry = Table::new();
        entry.push("uri", self.uri.as_str());
        entry.push("exchange", self.exchange.as_str());
        entry.push("redelivered", message.redelivered);
        if let Some(name) = &self.cluster_name {
            entry.push("cluster-name", name.as_str());
        }
        entry.push("vhost", self.vhost.as_str());
        prepend(headers, RECEIVED_FROM, entry);
    }
}

/// The upstream end of a queue's link.
pub(super) struct QueueOrigin {
    /// The fields by which its entry is recognized.
    fields: Table,
}

impl QueueOrigin {
    pub(super) fn new(uri: &str, queue: &str) -> Self {
        Self {
            fields: [("uri", uri), ("queue", queue)].into_iter().collect(),
        }
    }

    /// A message can move between queues any number of times, so each upstream has one entry, which
    /// counts the visits.
    pub(super) fn record(&self, headers: &mut Table, message: &Message) {
        let mut visits = 0;
        if let Some(Value::Array(mut entries)) = headers.remove(RECEIVED_FROM) {
            for own in entries.extract_if(.., |entry| self.is_own(entry)) {
                let count = own.as_table().and_then(|own| own.get(VISIT_COUNT));
                visits = count.and_then(Value::as_i64).unwrap_or(0);
            }
            headers.push(RECEIVED_FROM, entries);
        } else {
            let key = Value::LongString(message.routing_key[..].into());
            headers.insert("x-original-exchange", &*message.exchange);
            headers.insert("x-original-routing-key", key);
        }
        disable_copy_keys(headers);
        let mut entry = self.fields.clone();
        entry.push("redelivered", message.redelivered);
        entry.push(VISIT_COUNT, i64::saturating_add(visits, 1));
        prepend(headers, RECEIVED_FROM, entry);
    }

    fn is_own(&self, entry: &Value) -> bool {
        entry.as_table().is_some_and(|entry| {
            let mut fields = self.fields.iter();
            fields.all(|(key, value)| entry.get(key.as_bytes()) == Some(value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_its_first_route_and_counts_its_visits() {
        let headers: Table = [("CC", vec![Value::from("other")])].into_iter().collect();
        let mut message = Message {
            exchange: "x".into(),
            routing_key: b"k"[..].into(),
            properties: PropertiesBuilder::new()
                .headers(&headers)
                .user_id("u")
                .build(),
            body: Vec::new(),
            redelivered: false,
            progress: broker::PublishProgress::default(),
        };
        for uri in ["amqp://a", "amqp://b", "amqp://a"] {
            rewrite(&mut message, false, |headers, message| {
                QueueOrigin::new(uri, "q").record(headers, message);
                Verdict::Forward
            });
            message.exchange = "".into();
        }
        let properties = Properties::parse(&message.properties).unwrap();
        assert_eq!(properties.user_id(), None);
        let headers = properties.headers().unwrap().unwrap();
        assert_eq!(headers.get("x-original-exchange"), Some(&Value::from("x")));
        assert!(headers.contains_key("x-original-cc") && !headers.contains_key("CC"));
        let entries = headers.get(RECEIVED_FROM).unwrap().as_array().unwrap();
        let visits = |entry: &Value| entry.as_table()?.get(VISIT_COUNT)?.as_i64();
        assert_eq!(
            entries.iter().filter_map(visits).collect::<Vec<_>>(),
            [2, 1]
        );
    }
}
